//! `weir man`: generates man pages from the `--help` text.

use std::io::{IsTerminal, Write};
use std::process::{ExitCode, Stdio};

use clap::{Args, Command};
use clap_mangen::Man;

use crate::cli::output::Stdout;

const EXAMPLES: &str = "\
Examples:
  weir man solve
  weir man serve > ~/.local/share/man/man1/weir-serve.1";

/// Show the man page of weir or of one command
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ManArguments {
    /// Command to describe, such as solve [default: weir itself]
    command: Option<String>,
}

/// Displays `page` with `man`. Returns `false` if standard output is not a terminal or `man` fails.
fn show_in_pager(page: &[u8]) -> bool {
    if !std::io::stdout().is_terminal() {
        return false;
    }
    let mut viewer = std::process::Command::new("man");
    let Ok(mut viewer) = viewer.args(["-l", "-"]).stdin(Stdio::piped()).spawn() else {
        return false;
    };
    viewer.stdin.take().map(|mut input| input.write_all(page));
    viewer.wait().is_ok_and(|status| status.success())
}

/// Prints the man page of `weir` or of one command. Exits with code 2 if the command is unknown.
pub(crate) fn run(arguments: &ManArguments, mut weir: Command) -> ExitCode {
    weir.build();
    let page = match &arguments.command {
        None => weir,
        Some(name) => match weir.find_subcommand(name) {
            Some(command) => command.clone(),
            None => {
                let names: Vec<&str> = weir.get_subcommands().map(Command::get_name).collect();
                errln!("error: unknown command `{name}`; expected one of {}", names.join(", "));
                return ExitCode::from(2);
            }
        },
    };
    // Render into a buffer, so that a broken pipe is not reported as an error.
    let mut text = Vec::new();
    if let Err(error) = Man::new(page).render(&mut text) {
        errln!("error: cannot render the man page: {error}; use --help instead");
        return ExitCode::FAILURE;
    }
    if !show_in_pager(&text) {
        Stdout::print(&text);
    }
    ExitCode::SUCCESS
}

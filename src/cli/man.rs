//! `weir man`: the manual pages, made from the same text as `--help`.

use std::io::{IsTerminal, Write};
use std::process::{ExitCode, Stdio};

use clap::{Args, Command};
use clap_mangen::Man;

const EXAMPLES: &str = "\
Examples:
  weir man solve
  weir man serve > ~/.local/share/man/man1/weir-serve.1";

/// Print the manual, or that of one command
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ManArguments {
    /// The command, such as solve [default: weir as a whole]
    command: Option<String>,
}

/// Shows a page on a terminal as `man` does, if there are both.
fn show_in_pager(page: &[u8]) -> bool {
    if !std::io::stdout().is_terminal() {
        return false;
    }
    let mut viewer = std::process::Command::new("man");
    let Ok(mut viewer) = viewer.args(["-l", "-"]).stdin(Stdio::piped()).spawn() else {
        return false;
    };
    // Who leaves before the end of the page has seen enough.
    viewer.stdin.take().map(|mut input| input.write_all(page));
    viewer.wait().is_ok_and(|status| status.success())
}

/// Prints the page of `weir` or of one of its commands. Exit code 2 where there is no such command.
pub fn run(arguments: &ManArguments, mut weir: Command) -> ExitCode {
    weir.build();
    let page = match &arguments.command {
        None => weir,
        Some(name) => match weir.find_subcommand(name) {
            Some(command) => command.clone(),
            None => {
                let names: Vec<&str> = weir.get_subcommands().map(Command::get_name).collect();
                errln!("error: there is no command `{name}`; there are {}", names.join(", "));
                return ExitCode::from(2);
            }
        },
    };
    // Into memory first: a reader that has seen enough is no error.
    let mut text = Vec::new();
    if let Err(error) = Man::new(page).render(&mut text) {
        errln!("error: the page cannot be made: {error}");
        return ExitCode::FAILURE;
    }
    if !show_in_pager(&text) {
        let _ = std::io::stdout().write_all(&text);
    }
    ExitCode::SUCCESS
}

//! `weir completions`: prints a shell completion script.

use std::process::ExitCode;

use clap::{Args, Command};
use clap_complete::Shell;

use crate::cli::output::Stdout;

const EXAMPLES: &str = "\
Examples:
  weir completions bash > ~/.local/share/bash-completion/completions/weir
  weir completions zsh  > ~/.zfunc/_weir        (with ~/.zfunc in fpath)
  weir completions fish > ~/.config/fish/completions/weir.fish";

/// Print shell completions
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CompletionsArguments {
    /// Shell to generate completions for
    shell: Shell,
}

/// Prints the shell completion script for the subcommands and flags of `command`.
pub(crate) fn run(arguments: &CompletionsArguments, mut command: Command) -> ExitCode {
    // Buffer the script, because `clap_complete` panics on a broken pipe.
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut command, "weir", &mut script);
    Stdout::print(&script);
    ExitCode::SUCCESS
}

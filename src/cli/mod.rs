//! The command-line interface, with one module per command. No other layer reads flags or
//! environment variables.

/// Like `println!`, but escapes control characters, and leaves write errors to [`main`] instead of
/// panicking.
macro_rules! outln {
    ($($text:tt)*) => {
        crate::cli::output::Stdout::print_text(&(format!($($text)*) + "\n"))
    };
}

/// Like `eprintln!`, but escapes control characters, and ignores write errors instead of panicking.
macro_rules! errln {
    ($($text:tt)*) => {
        crate::cli::output::print_error(&format!($($text)*))
    };
}

mod address;
mod analyze;
mod api_client;
mod backup;
mod cluster;
mod completions;
mod demo;
mod duration;
mod generate;
mod health;
mod help;
mod key;
mod key_variable;
mod keygen;
mod man;
mod mcp;
mod memory;
mod network_files;
mod output;
mod replay;
mod report;
mod secret_url;
mod serve;
mod show;
mod simulate;
mod solve;
mod sparsity_plot;
mod status;
mod text;
mod verify_certificate;
mod what_if;
mod workflow;

use std::ffi::OsString;
use std::fmt::Display;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
pub use help::{COMMAND_GROUPS, CommandGroup};

/// Tells the user of a debug build, whose server is not optimized, how to get a faster one.
fn note_debug_build() {
    if cfg!(debug_assertions) {
        outln!("This is a debug build. With `cargo run --release`, the server is much faster.");
    }
}

/// A streaming solver that keeps a sparse A x = b solved while it changes
#[derive(Debug, Parser)]
#[command(name = "weir", version, propagate_version = true, arg_required_else_help = true)]
#[command(long_about = help::INTRODUCTION)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Demo(demo::DemoArguments),
    Solve(Box<solve::SolveArguments>),
    WhatIf(what_if::WhatIfArguments),
    Analyze(analyze::AnalyzeArguments),
    Generate(generate::GenerateArguments),
    Serve(Box<serve::ServeArguments>),
    Cluster(cluster::ClusterArguments),
    Mcp(mcp::McpArguments),
    Workflow(workflow::WorkflowArguments),
    Status(status::StatusArguments),
    Show(show::ShowArguments),
    Health(health::HealthArguments),
    Report(report::ReportArguments),
    Backup(backup::BackupArguments),
    Restore(backup::RestoreArguments),
    Key(key::KeyArguments),
    Keygen(keygen::KeygenArguments),
    VerifyCertificate(verify_certificate::VerifyArguments),
    Simulate(simulate::SimulateArguments),
    Replay(replay::ReplayArguments),
    Man(man::ManArguments),
    Completions(completions::CompletionsArguments),
}

/// Parses the command line and runs the command.
pub fn main() -> ExitCode {
    let code = run_command();
    let Some(error) = output::Stdout::error() else { return code };
    fail(
        OutputFormat::Text,
        &format!("cannot write to standard output: {error}; redirect it to a writable file"),
    )
}

fn run_command() -> ExitCode {
    let matches = help::with_layout(Cli::command()).try_get_matches();
    let cli = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(error) => return handle_parse_error(&error),
    };
    match cli.command {
        Command::Serve(arguments) => serve::run(*arguments),
        Command::Workflow(arguments) => workflow::run(&arguments, &serve::command()),
        Command::Health(arguments) => health::run(&arguments),
        Command::Cluster(arguments) => cluster::run(&arguments),
        Command::Status(arguments) => status::run(&arguments),
        Command::Show(arguments) => show::run(&arguments),
        Command::Backup(arguments) => backup::run_backup(&arguments),
        Command::Restore(arguments) => backup::run_restore(&arguments),
        Command::Mcp(arguments) => mcp::run(&arguments),
        Command::Key(arguments) => key::run(&arguments),
        Command::Keygen(arguments) => keygen::run(&arguments),
        Command::VerifyCertificate(arguments) => verify_certificate::run(&arguments),
        Command::Solve(arguments) => solve::run(&arguments),
        Command::WhatIf(arguments) => what_if::run(&arguments),
        Command::Simulate(arguments) => simulate::run(&arguments),
        Command::Replay(arguments) => replay::run(&arguments),
        Command::Report(arguments) => report::run(&arguments),
        Command::Analyze(arguments) => analyze::run(&arguments),
        Command::Generate(arguments) => generate::run(&arguments),
        Command::Demo(arguments) => demo::run(&arguments),
        Command::Completions(arguments) => completions::run(&arguments, Cli::command()),
        Command::Man(arguments) => man::run(&arguments, Cli::command()),
    }
}

/// Prints a usage error (as JSON with `--json`), or the output of `--help` or `--version`.
fn handle_parse_error(error: &clap::Error) -> ExitCode {
    let wants_json = std::env::args_os().any(|argument| argument == "--json");
    if error.use_stderr() && wants_json {
        return fail(
            OutputFormat::Json,
            &error.render().to_string().trim_start_matches("error: ").trim(),
        );
    }
    // The error quotes arguments, which can be the names of files, and clap does not escape them.
    let has_control = |argument: OsString| argument.to_string_lossy().contains(char::is_control);
    if error.use_stderr() && std::env::args_os().any(has_control) {
        errln!("{}", error.render().to_string().trim_end());
    } else if error.print().is_err_and(|failure| failure.kind() != std::io::ErrorKind::BrokenPipe) {
        return ExitCode::from(2);
    }
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2))
}

/// Whether a command prints text for people or JSON for programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OutputFormat {
    Text,
    /// One JSON document on standard output, even for errors.
    Json,
}

impl OutputFormat {
    fn from_json_flag(json: bool) -> Self {
        if json { Self::Json } else { Self::Text }
    }
}

/// Reports invalid input and returns exit code 2.
fn fail(format: OutputFormat, error: &dyn Display) -> ExitCode {
    match format {
        OutputFormat::Text => errln!("error: {error}"),
        OutputFormat::Json => outln!("{}", serde_json::json!({ "error": error.to_string() })),
    }
    ExitCode::from(2)
}

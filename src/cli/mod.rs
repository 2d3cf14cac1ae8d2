//! The command line: the only reader of flags and environment. One file for each command.

/// Prints a line. A reader that has gone, such as `head`, is no error: `println!` would panic.
macro_rules! outln {
    ($($text:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($text)*);
    }};
}

/// The same on standard error.
macro_rules! errln {
    ($($text:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stderr(), $($text)*);
    }};
}

mod address;
mod analyze;
mod bytes;
mod cluster;
mod completions;
mod demo;
mod duration;
mod generate;
mod key;
mod keygen;
mod man;
mod replay;
mod report;
mod serve;
mod simulate;
mod solve;
mod sparsity_plot;
mod text;
mod verify_certificate;

use std::fmt::Display;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

/// Keeps large sparse linear systems solved while their numbers change
#[derive(Debug, Parser)]
#[command(name = "weir", version, propagate_version = true, arg_required_else_help = true)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Serve(Box<serve::ServeArguments>),
    Cluster(cluster::ClusterArguments),
    Key(key::KeyArguments),
    Keygen(keygen::KeygenArguments),
    VerifyCertificate(verify_certificate::VerifyArguments),
    Solve(Box<solve::SolveArguments>),
    Simulate(simulate::SimulateArguments),
    Replay(replay::ReplayArguments),
    Report(report::ReportArguments),
    Analyze(analyze::AnalyzeArguments),
    Generate(generate::GenerateArguments),
    Demo(demo::DemoArguments),
    Completions(completions::CompletionsArguments),
    Man(man::ManArguments),
}

/// Reads the command line and does what it says.
pub fn main() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => return handle_parse_error(&error),
    };
    match cli.command {
        Command::Serve(arguments) => serve::run(&arguments),
        Command::Cluster(arguments) => cluster::run(&arguments),
        Command::Key(arguments) => key::run(&arguments),
        Command::Keygen(arguments) => keygen::run(&arguments),
        Command::VerifyCertificate(arguments) => verify_certificate::run(&arguments),
        Command::Solve(arguments) => solve::run(&arguments),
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

/// Answers what cannot be parsed, and `--help`.
fn handle_parse_error(error: &clap::Error) -> ExitCode {
    let wants_json = std::env::args_os().any(|argument| argument == "--json");
    if error.use_stderr() && wants_json {
        return fail(
            OutputFormat::Json,
            &error.render().to_string().trim_start_matches("error: ").trim(),
        );
    }
    // Where nobody reads any more, nobody misses it.
    let _ = error.print();
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2))
}

/// How a command tells what it has to tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OutputFormat {
    Text,
    /// One document on standard output, also where something is wrong.
    Json,
}

impl OutputFormat {
    fn from_json_flag(json: bool) -> Self {
        if json { Self::Json } else { Self::Text }
    }
}

/// Says that the input is at fault, which is exit code 2.
fn fail(format: OutputFormat, error: &dyn Display) -> ExitCode {
    match format {
        OutputFormat::Text => errln!("error: {error}"),
        OutputFormat::Json => outln!("{}", serde_json::json!({ "error": error.to_string() })),
    }
    ExitCode::from(2)
}

//! `weir solve`: reads a system from files, drives an engine over it and reports. Exit code 0 when
//! converged, 1 when not, 2 when the input or an option is at fault.

mod driver;
mod entries;
mod input;
mod output;
mod progress;
mod report;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use signal_hook::flag;
use weir_formats::edge_table::EdgeTableError;
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::entries::EntrySolveError;
use weir_solver::advanced::{Mode, OptionError, SolverExt};
use weir_solver::{ErrorKind, MethodName, Options, PreconditionerName, Solver, Sweep};

use crate::cli::duration::parse_duration;
use crate::cli::{OutputFormat, fail};
use crate::runtime::clock::Clock;
use crate::runtime::system_files::{FileError, read_vector};

use driver::{Limits, drive};
use input::{Input, NetworkArguments};
use output::{check_writable, write_solution};
use progress::ProgressDisplay;
use report::{Report, Timing};

const EXIT_CODES: &str = "\
Exit codes:
  0  converged: the true residual, recomputed at the end, meets the tolerance,
     or is at the rounding floor of double precision, which the summary then reports
  1  not converged; the summary says why and what would work instead
  2  a file, an option or the output path is at fault

Examples:
  weir solve scenarios/systems/case9241pegase.mtx
  weir solve A.mtx b.mtx --method gmres --preconditioner ilu --restart 80 -o x.mtx
  weir solve A.npz b.npy -o x.npy
  weir solve edges.csv --ground 0 --inject battery=1
  weir solve A.mtx --time-budget 500ms --json | jq .relative_residual
  curl -s https://example.org/A.mtx.gz | weir solve -
  weir solve A.mtx --entries 3,70 --accuracy 1e-4 --confidence 0.99";

/// Solve A x = b from files
///
/// Reads A and b from files, gzipped or not, finds out what the matrix is like, chooses a method (or uses
/// the one you name), solves, and checks the residual b − A x of what it returns. On a terminal a bar
/// shows the decades of residual that are done; piped, only the summary is printed. Ctrl-C ends the solve and
/// keeps what it has come to; a second one ends weir at once.
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub struct SolveArguments {
    /// The matrix A, square: Matrix Market, Harwell-Boeing, or what SciPy and NumPy save (.npz, .npy); - is
    /// standard input. Or a table of the edges of a network (.csv)
    #[arg(value_name = "A.mtx")]
    matrix: PathBuf,
    /// The right-hand side: Matrix Market, .npy or one number a line [default: A_b.mtx beside A.mtx (A_b.npy beside
    /// A.npz), else what A.mtx holds, else ones]
    #[arg(value_name = "b.mtx")]
    rhs: Option<PathBuf>,
    /// Write the solution: as .npy, as a table (.csv), else as a Matrix Market array; - is standard output
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Report as one JSON document
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    entries: EntriesArguments,
    #[command(flatten)]
    network: NetworkArguments,
    #[command(flatten)]
    options: OptionArguments,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Solve options")]
struct OptionArguments {
    /// How to solve; hybrid chooses from the analysis, says why, and changes its mind when stuck
    #[arg(short, long, value_name = "NAME", default_value = "hybrid", ignore_case = true, value_parser = name_parser(MethodName::ALL.map(MethodName::as_str)).try_map(|name| name.parse::<MethodName>()))]
    method: MethodName,
    /// Preconditioner [default: what suits the method and the system]
    #[arg(short, long, value_name = "NAME", ignore_case = true, value_parser = name_parser(PreconditionerName::ALL.map(PreconditionerName::as_str)).try_map(|name| name.parse::<PreconditionerName>()))]
    preconditioner: Option<PreconditionerName>,
    /// Relative: how small the residual must be, as a whole and in every row
    #[arg(short, long, value_name = "NUMBER", default_value = "1e-8")]
    tolerance: f64,
    /// Stop after this many iterations
    #[arg(long, value_name = "COUNT", default_value_t = Options::default().max_iterations)]
    max_iterations: u64,
    /// Stop after this long, such as 500ms, 2s, 1m; looked at between steps [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    time_budget: Option<Duration>,
    /// Weight of a jacobi or gauss_seidel correction, between 0 and 2
    #[arg(long, value_name = "NUMBER", default_value_t = Options::default().damping)]
    damping: f64,
    /// Order in which gauss_seidel visits the rows
    #[arg(long, value_name = "NAME", default_value = "forward", ignore_case = true, value_parser = name_parser(Sweep::ALL.map(Sweep::as_str)).try_map(|name| name.parse::<Sweep>()))]
    sweep: Sweep,
    /// Basis length of gmres between restarts, 1 to 1000
    #[arg(long, value_name = "COUNT", default_value_t = Options::default().restart)]
    restart: usize,
    /// Refuse a method whose factors, basis and vectors would need more memory than this, in MiB
    #[arg(long, value_name = "MIB", default_value_t = Options::default().max_memory_bytes >> 20)]
    memory_limit: u64,
    /// Start from this vector instead of zero
    #[arg(long, value_name = "x0.mtx")]
    initial_guess: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Single entries, without a solve where that is cheaper")]
struct EntriesArguments {
    /// Tell only these entries of x, counted from 0: by pushes and walks around them or by a solve, with a bound
    #[arg(long, value_name = "I,J,…", value_delimiter = ',', conflicts_with_all = ["method", "preconditioner", "tolerance", "max_iterations", "damping", "sweep", "restart", "output", "initial_guess"])]
    entries: Vec<usize>,
    /// Each entry's bound shall be at most this part of the entry
    #[arg(long, value_name = "NUMBER", default_value = "1e-3", requires = "entries", value_parser = entries::parse_relative_accuracy)]
    accuracy: f64,
    /// Each entry's bound shall be at most this, whatever the entry is
    #[arg(long, value_name = "NUMBER", requires = "entries", conflicts_with = "accuracy", value_parser = entries::parse_absolute_accuracy)]
    absolute_accuracy: Option<f64>,
    /// Let bounds hold with this probability, such as 0.99, where that is cheaper [default: proven]
    #[arg(long, value_name = "NUMBER", requires = "entries", value_parser = entries::parse_confidence)]
    confidence: Option<f64>,
    /// Of the draws behind a confidence
    #[arg(long, value_name = "NUMBER", default_value_t = 0, requires = "entries")]
    seed: u64,
    /// Stop after this many matrix and factor entries were read or written
    #[arg(long, value_name = "COUNT", requires = "entries")]
    max_touched_entries: Option<u64>,
}

/// Names in any case.
fn name_parser<const N: usize>(all: [&'static str; N]) -> impl TypedValueParser<Value = String> {
    PossibleValuesParser::new(all).map(|name| name.to_ascii_lowercase())
}

impl OptionArguments {
    fn solve_options(&self) -> Options {
        Options {
            // Who names a method here wants to see what becomes of it.
            auto_correction: false,
            method: self.method,
            preconditioner: self.preconditioner,
            tolerance: self.tolerance,
            max_iterations: self.max_iterations,
            damping: self.damping,
            sweep: self.sweep,
            restart: self.restart,
            max_memory_bytes: self.memory_limit.saturating_mul(1 << 20),
            ..Options::default()
        }
    }
}

/// What the person who started weir has to mend.
#[derive(Debug, thiserror::Error)]
enum InputError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{}", format_option_errors(.0))]
    Options(Vec<OptionError>),
    #[error("{0}")]
    InitialGuess(weir_solver::Error),
    #[error("{}: {source}", path.display())]
    Network { path: PathBuf, source: EdgeTableError },
    #[error("--ground and --inject are for a table of edges (.csv), and {} is none", path.display())]
    NotANetwork { path: PathBuf },
    #[error("the currents of a network are named with --inject, not in a file")]
    RhsWithNetwork,
    #[error(
        "nothing is fed into the network; name a node and a current, such as --inject battery=1"
    )]
    NoInjection,
    #[error("--entries is for matrices; a network is solved for all its nodes")]
    EntriesWithNetwork,
    #[error("cannot write {}: {source}", path.display())]
    Output { path: PathBuf, source: std::io::Error },
    #[error("--entries {entry}: the system has {order} unknowns, counted from 0")]
    NoSuchEntry { entry: usize, order: usize },
    #[error("--entries takes at most {max} entries, found {found}; solve the system instead")]
    TooManyEntries { max: usize, found: usize },
    #[error("{0}")]
    EntryQuery(EntrySolveError),
    #[error(
        "standard input can be read once; name a file for all but one of A, b and --initial-guess"
    )]
    StdinConflict,
    #[error("--json and --output - both want standard output; give --output a file")]
    StdoutConflict,
}

/// The members' names as flags.
fn format_option_errors(errors: &[OptionError]) -> String {
    let messages = errors.iter().map(|error| {
        let flag = match error.field {
            "max_memory_bytes" => "memory-limit".to_owned(),
            field => field.replace('_', "-"),
        };
        format!("--{flag} must be {}, found {}", error.expected, error.found)
    });
    messages.collect::<Vec<_>>().join("; ")
}

impl SolveArguments {
    /// At most one of the files that are read is `-`.
    fn check_stdin(&self) -> Result<(), InputError> {
        let inputs = [Some(&self.matrix), self.rhs.as_ref(), self.options.initial_guess.as_ref()];
        match inputs.into_iter().flatten().filter(|path| *path == Path::new("-")).count() {
            0 | 1 => Ok(()),
            _ => Err(InputError::StdinConflict),
        }
    }
}

/// Runs `weir solve`.
pub fn run(arguments: &SolveArguments) -> ExitCode {
    if !arguments.entries.entries.is_empty() {
        return entries::run(arguments);
    }
    match solve(arguments) {
        Ok(report) if report.converged => ExitCode::SUCCESS,
        Ok(_) => ExitCode::from(1),
        Err(error) => fail(OutputFormat::from_json_flag(arguments.json), &error),
    }
}

fn solve(arguments: &SolveArguments) -> Result<Report, InputError> {
    let options = arguments.options.solve_options();
    let errors = options.errors();
    if !errors.is_empty() {
        return Err(InputError::Options(errors));
    }
    let to_stdout = arguments.output.as_deref() == Some(Path::new("-"));
    if to_stdout && arguments.json {
        return Err(InputError::StdoutConflict);
    }
    if let Some(path) = arguments.output.as_deref().filter(|_| !to_stdout) {
        check_writable(path)?;
    }
    arguments.check_stdin()?;
    let clock = Clock::system();
    let mut timing = Timing::start(&clock);
    let Input { system, rhs, network } = arguments.read_input()?;
    let guess = arguments.options.initial_guess.as_deref();
    let guess = guess.map(|path| read_vector(path, system.order())).transpose()?;
    timing.read = timing.lap();
    let analysis = Analysis::new(&system);
    timing.analyze = timing.lap();
    let mut report = Report::new(&arguments.matrix, &rhs, &system, &analysis, &options);
    match Solver::with_analysis(system, analysis, guess, options, Mode::Once) {
        Ok(mut solver) => {
            timing.setup = timing.lap();
            let mut display = ProgressDisplay::start(&mut solver, &clock);
            let limits = Limits {
                time: arguments.options.time_budget,
                interrupted: register_interrupt_flag(),
            };
            let outcome = drive(&mut solver, &limits, &clock, &mut display);
            display.finish();
            timing.setup += outcome.setup;
            timing.iterate = outcome.iterate;
            report.record_run(&outcome, &mut solver);
            report.finish(timing);
            let mut x = solver.x();
            if let Some(network) = network {
                report.record_network(network, &mut x);
            }
            if let Some(path) = &arguments.output {
                write_solution(path, &report, &x)?;
                report.output = (!to_stdout).then(|| path.display().to_string());
            }
        }
        // The options themselves were checked above.
        Err(error) if error.kind() == ErrorKind::InvalidOptions => {
            return Err(InputError::InitialGuess(error));
        }
        Err(error) => {
            report.record_rejection(&error);
            report.finish(timing);
        }
    }
    print_report(&report, arguments.json, to_stdout);
    Ok(report)
}

/// The report goes to standard output unless the solution does.
fn print_report(report: &Report, json: bool, solution_on_stdout: bool) {
    let text = if json { report.to_json() } else { report.to_text() };
    match solution_on_stdout {
        true => errln!("{text}"),
        false => outln!("{text}"),
    }
}

/// Ctrl-C sets the flag; a second one ends the process, as it does where nobody listens.
fn register_interrupt_flag() -> Arc<AtomicBool> {
    let flag = Arc::new(AtomicBool::new(false));
    let (signal, code) = (signal_hook::consts::SIGINT, 130);
    // Where a signal cannot be had, it does what it always does.
    let _ = flag::register_conditional_shutdown(signal, code, Arc::clone(&flag));
    let _ = flag::register(signal, Arc::clone(&flag));
    flag
}

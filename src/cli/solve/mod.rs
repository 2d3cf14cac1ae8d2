//! `weir solve`: reads a system from files, solves it and prints a report.

mod driver;
mod entries;
mod input;
mod output;
pub(super) mod progress;
mod report;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use driver::{Limits, drive};
use input::Input;
use output::{check_writable, write_solution};
use owo_colors::Stream;
use progress::ProgressDisplay;
use report::{Report, Timing};
use signal_hook::flag;
use weir_memory::{Reserve, Shortage, Size};
use weir_protocol::values::byte_size::parse_bytes;
use weir_runtime::clock::Clock;
use weir_runtime::system_files::FileError;
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::entries::EntrySolveError;
use weir_solver::advanced::{LinearSystem, Mode, OptionError, SolverExt};
use weir_solver::{ErrorKind, MethodName, Options, PreconditionerName, Solver, Sweep};

use crate::cli::duration::parse_duration;
use crate::cli::network_files::{NetworkArguments, NetworkError};
use crate::cli::output::Stdout;
use crate::cli::{OutputFormat, fail};

const EXIT_CODES: &str = "\
Exit codes:
  0  converged: the true residual, recomputed at the end, meets the tolerance,
     or is at the rounding floor of double precision, which the summary then reports
  1  not converged; the summary gives the reason and what to try instead
  2  an input file, an option or the output path is invalid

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
/// Reads A and b (optionally gzipped), analyzes the matrix, chooses a method unless you specify
/// one, solves the system, and verifies the residual b − A x of the result. Shows a progress bar on
/// a terminal. Ctrl-C stops the solve and keeps the current iterate; a second Ctrl-C exits
/// immediately.
#[derive(Debug, Args)]
#[command(after_long_help = EXIT_CODES)]
pub(crate) struct SolveArguments {
    /// Square matrix A in Matrix Market, Harwell-Boeing, .npz or .npy format, or the edge table of
    /// a network (.csv); - reads standard input
    #[arg(value_name = "A.mtx")]
    matrix: PathBuf,
    /// Right-hand side b in Matrix Market or .npy format, or as a column of numbers; for a network,
    /// a table of injections [default: A_b.mtx next to A.mtx (A_b.npy next to A.npz), else the
    /// right-hand side in the matrix file, else all ones]
    #[arg(value_name = "b.mtx")]
    b: Option<PathBuf>,
    /// Output file for the solution: .npy, .csv, or Matrix Market for any other extension; - writes
    /// to standard output
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Print the report as JSON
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
    /// Solution method; hybrid chooses one from the matrix analysis, explains the choice, and
    /// switches if it stalls
    #[arg(short, long, value_name = "NAME", default_value = "hybrid", ignore_case = true, value_parser = name_parser(MethodName::ALL.map(MethodName::as_str)).try_map(|name| name.parse::<MethodName>()))]
    method: MethodName,
    /// Preconditioner [default: chosen for the method and the matrix]
    #[arg(short, long, value_name = "NAME", ignore_case = true, value_parser = name_parser(PreconditionerName::ALL.map(PreconditionerName::as_str)).try_map(|name| name.parse::<PreconditionerName>()))]
    preconditioner: Option<PreconditionerName>,
    /// Relative tolerance for the residual b − A x, applied to its norm and to each row
    #[arg(short, long, value_name = "NUMBER", default_value = "1e-8")]
    tolerance: f64,
    /// Maximum number of solver iterations
    #[arg(long, value_name = "COUNT", default_value_t = Options::default().max_iterations)]
    max_iterations: u64,
    /// Time limit, such as 500ms, 2s or 1m; checked between steps [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    time_budget: Option<Duration>,
    /// Relaxation factor for jacobi and gauss_seidel, between 0 and 2
    #[arg(long, value_name = "NUMBER", default_value_t = Options::default().damping)]
    damping: f64,
    /// Order in which gauss_seidel visits the rows
    #[arg(long, value_name = "NAME", default_value = "forward", ignore_case = true, value_parser = name_parser(Sweep::ALL.map(Sweep::as_str)).try_map(|name| name.parse::<Sweep>()))]
    sweep: Sweep,
    /// Iterations of gmres between restarts, from 1 to 1000
    #[arg(long, value_name = "COUNT", default_value_t = Options::default().restart)]
    restart: usize,
    /// Memory limit for factors, Krylov basis and vectors; a method that needs more is rejected
    /// [default and maximum: half of the free memory on Linux; elsewhere the default is 4GiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    max_memory: Option<u64>,
    /// File with the initial guess for x [default: zero]
    #[arg(long, value_name = "x0.mtx")]
    initial_guess: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Single entries (avoids a full solve when that is cheaper)")]
struct EntriesArguments {
    /// Zero-based indices of the entries of x to compute, each with an error bound. Uses local
    /// pushes and random walks, or a full solve
    #[arg(long, value_name = "I,J,…", value_delimiter = ',', conflicts_with_all = ["method", "preconditioner", "tolerance", "max_iterations", "damping", "sweep", "restart", "output", "initial_guess"])]
    entries: Vec<usize>,
    /// Target error bound for each requested entry of x, relative to its value
    #[arg(long, value_name = "NUMBER", default_value = "1e-3", requires = "entries", value_parser = entries::parse_relative_accuracy)]
    accuracy: f64,
    /// Target error bound for each requested entry of x, as an absolute value
    #[arg(long, value_name = "NUMBER", requires = "entries", conflicts_with = "accuracy", value_parser = entries::parse_absolute_accuracy)]
    absolute_accuracy: Option<f64>,
    /// Confidence level for probabilistic bounds, such as 0.99; used when they are cheaper
    /// [default: proven bounds]
    #[arg(long, value_name = "NUMBER", requires = "entries", value_parser = entries::parse_confidence)]
    confidence: Option<f64>,
    /// Seed for the random walks that estimate entries of x with --confidence
    #[arg(long, value_name = "NUMBER", default_value_t = 0, requires = "entries")]
    seed: u64,
    /// Work limit: the number of matrix and factor entries read or written
    #[arg(long, value_name = "COUNT", requires = "entries")]
    max_touched_entries: Option<u64>,
}

/// Returns a parser that accepts one of the names in `all` and converts it to lowercase.
fn name_parser<const N: usize>(all: [&'static str; N]) -> impl TypedValueParser<Value = String> {
    PossibleValuesParser::new(all).map(|name| name.to_ascii_lowercase())
}

impl OptionArguments {
    fn solve_options(&self) -> Options {
        Options {
            // On the command line, the user wants to see how the chosen method itself behaves.
            auto_correction: false,
            method: self.method,
            preconditioner: self.preconditioner,
            tolerance: self.tolerance,
            max_iterations: self.max_iterations,
            damping: self.damping,
            sweep: self.sweep,
            restart: self.restart,
            max_memory_bytes: self.max_memory.unwrap_or(Options::default().max_memory_bytes),
            ..Options::default()
        }
    }

    /// Returns the memory limit for solving `system`, which has been read.
    fn memory_limit(&self, system: &LinearSystem) -> Result<u64, Shortage> {
        let size = Size { order: system.order(), entries: system.nonzeros() };
        weir_memory::limit(self.max_memory, size, Reserve::SYSTEM)
    }
}

/// An error in the arguments or input files of `weir solve`.
#[derive(Debug, thiserror::Error)]
enum InputError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Memory(#[from] Shortage),
    #[error("{}", format_option_errors(.0))]
    Options(Vec<OptionError>),
    #[error("{0}")]
    InitialGuess(weir_solver::Error),
    #[error(transparent)]
    Network(#[from] NetworkError),
    #[error("--ground and --inject require an edge table (.csv), found {}; pass an edge table or \
         remove these flags", path.display())]
    NotANetwork { path: PathBuf },
    #[error(
        "no current is injected into the network; specify a node and a current, such as --inject \
         battery=1, or a table of injections as the second file (a .csv file is read as a resistor \
         network; pass a matrix as .mtx, .npz or .npy)"
    )]
    NoInjection,
    #[error(
        "--entries is not supported for resistor networks (.csv files); omit it to solve for all \
         nodes"
    )]
    EntriesWithNetwork,
    #[error("cannot write {}: {source}; choose another path with --output", path.display())]
    Output { path: PathBuf, source: std::io::Error },
    #[error("--entries {entry} is out of range; expected a zero-based index below {order}")]
    NoSuchEntry { entry: usize, order: usize },
    #[error(
        "--entries takes at most {max} indices, found {found}; omit it to solve the whole system"
    )]
    TooManyEntries { max: usize, found: usize },
    #[error("{0} (omit --entries)")]
    EntryQuery(EntrySolveError),
    #[error(
        "standard input can be read only once; use - for at most one of A, b and --initial-guess"
    )]
    StdinConflict,
    #[error("--json and --output - both write to standard output; pass a file name to --output")]
    StdoutConflict,
}

/// Formats option errors, naming each option by its command-line flag.
fn format_option_errors(errors: &[OptionError]) -> String {
    let messages = errors.iter().map(|error| {
        let flag = error.field.replace('_', "-");
        format!("--{flag} must be {}, found {}", error.expected, error.found)
    });
    messages.collect::<Vec<_>>().join("; ")
}

impl SolveArguments {
    /// Checks that at most one input file is `-` (standard input).
    fn check_stdin(&self) -> Result<(), InputError> {
        let inputs = [Some(&self.matrix), self.b.as_ref(), self.options.initial_guess.as_ref()];
        match inputs.into_iter().flatten().filter(|path| *path == Path::new("-")).count() {
            0 | 1 => Ok(()),
            _ => Err(InputError::StdinConflict),
        }
    }

    /// Returns whether the solution goes to standard output.
    fn writes_to_stdout(&self) -> bool {
        self.output.as_deref() == Some(Path::new("-"))
    }

    /// Checks that the solution can be written where `--output` directs it.
    fn check_output(&self) -> Result<(), InputError> {
        if self.writes_to_stdout() {
            if self.json {
                return Err(InputError::StdoutConflict);
            }
        } else if let Some(path) = self.output.as_deref() {
            check_writable(path)?;
        }
        Ok(())
    }
}

/// Runs `weir solve`. Exits with code 0 if the solve converged, 1 if it did not, and 2 for invalid
/// input.
pub(crate) fn run(arguments: &SolveArguments) -> ExitCode {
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
    arguments.check_output()?;
    arguments.check_stdin()?;

    let clock = Clock::system();
    let mut timing = Timing::start(&clock);
    let input = arguments.read_input()?;
    let guess = arguments.options.initial_guess.as_deref();
    let guess = guess.map(|path| input.read_guess(path)).transpose()?;
    let Input { system, b, network } = input;
    let options = Options { max_memory_bytes: arguments.options.memory_limit(&system)?, ..options };
    timing.read = timing.lap();

    let analysis = Analysis::new(&system);
    timing.analyze = timing.lap();

    let to_stdout = arguments.writes_to_stdout();
    let mut report = Report::new(&arguments.matrix, &b, &system, &analysis, &options);
    report.columns = network.as_ref().map(|network| network.used_columns().to_owned());
    match Solver::open(system, Some(analysis), guess, options, Mode::Once) {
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

            let mut x = solver.iterate();
            if let Some(network) = network {
                report.record_network(network, &mut x);
            }
            if let Some(path) = &arguments.output {
                write_solution(path, &report, &x)?;
                report.output = (!to_stdout).then(|| path.display().to_string());
            }
        }
        // The options were validated above, so the error is about the initial guess.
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

/// Prints the report to standard output, or to standard error if the solution goes to standard
/// output.
fn print_report(report: &Report, json: bool, solution_on_stdout: bool) {
    if json {
        outln!("{}", report.to_json());
    } else if solution_on_stdout {
        let _ = writeln!(io::stderr(), "{}", report.to_text(Stream::Stderr));
    } else {
        Stdout::print_styled(&report.to_text(Stream::Stdout));
    }
}

/// Returns a flag that the first Ctrl-C sets. A second Ctrl-C exits with the conventional code 130.
fn register_interrupt_flag() -> Arc<AtomicBool> {
    let flag = Arc::new(AtomicBool::new(false));
    let signal = signal_hook::consts::SIGINT;
    let code = 130;
    // If registration fails, SIGINT keeps its default behavior.
    let _ = flag::register_conditional_shutdown(signal, code, Arc::clone(&flag));
    let _ = flag::register(signal, Arc::clone(&flag));
    flag
}

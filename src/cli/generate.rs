//! `weir generate`: writes a test system from the gallery as Matrix Market files.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use weir_formats::matrix_market::{write_matrix, write_vector};
use weir_solver::advanced::LinearSystem;
use weir_solver::gallery::{self, GalleryError};

use crate::cli::output::Stdout;
use crate::cli::text::format_count;

const EXAMPLES: &str = "\
Examples:
  weir generate poisson-2d --side 300 -o p.mtx && weir solve p.mtx
  weir generate dominant --order 10000 --entries 50000 --seed 7
  weir generate page-rank --scale 16 -o - | head";

/// Generate a test system as Matrix Market files
///
/// Writes the matrix to NAME.mtx and the right-hand side to NAME_b.mtx. The same kind, size and
/// seed produce identical files on every machine.
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct GenerateArguments {
    #[command(subcommand)]
    kind: Kind,
    /// Seed for the random values
    #[arg(long, global = true, value_name = "NUMBER", default_value_t = 1)]
    seed: u64,
    /// Output file for the matrix; - writes only the matrix, to standard output [default: KIND.mtx]
    #[arg(short, long, global = true, value_name = "NAME.mtx")]
    output: Option<PathBuf>,
    /// Choose a solution x, set b = A x, and write x to NAME_x.mtx
    #[arg(long, global = true)]
    known_solution: bool,
}

/// A family of test systems and its parameters.
#[derive(Debug, Clone, Copy, Subcommand)]
pub(crate) enum Kind {
    /// 2D Poisson equation: positive definite, n = side²
    #[command(name = "poisson-2d")]
    Poisson2d {
        /// Grid points per side
        #[arg(long, default_value_t = 100)]
        side: usize,
    },
    /// 3D Poisson equation: positive definite, n = side³
    #[command(name = "poisson-3d")]
    Poisson3d {
        /// Grid points per side
        #[arg(long, default_value_t = 20)]
        side: usize,
    },
    /// One implicit time step of the heat equation on a square grid: strictly diagonally dominant,
    /// n = side²
    HeatStep {
        /// Grid points per side
        #[arg(long, default_value_t = 100)]
        side: usize,
        /// Time step; heat spreads about sqrt(time) cells
        #[arg(long, value_name = "NUMBER", default_value_t = 1.0)]
        time: f64,
    },
    /// Convection-diffusion equation on a square grid: nonsymmetric M-matrix, n = side²
    ConvectionDiffusion {
        /// Grid points per side
        #[arg(long, default_value_t = 100)]
        side: usize,
        /// Péclet number: the ratio of convection to diffusion
        #[arg(long, default_value_t = 50.0)]
        peclet: f64,
    },
    /// Random nonsymmetric matrix with strictly diagonally dominant rows
    Dominant {
        /// Number of unknowns
        #[arg(long, default_value_t = 10_000)]
        order: usize,
        /// Number of entries to generate, including the diagonal [default: 5 per row]
        #[arg(long)]
        entries: Option<usize>,
    },
    /// PageRank on a random graph with hubs: n = 2^scale
    PageRank {
        /// Base-2 logarithm of the number of pages
        #[arg(long, default_value_t = 13)]
        scale: u32,
        /// Number of links to generate [default: 10 per page]
        #[arg(long)]
        links: Option<usize>,
    },
    /// Square grid of resistors with one corner grounded: n = side² − 1
    ResistorGrid {
        /// Nodes per side of the resistor grid
        #[arg(long, default_value_t = 100)]
        side: usize,
    },
    /// Ring of resistors with random chords and one node grounded: n = nodes − 1
    ResistorGraph {
        /// Number of nodes in the ring of resistors
        #[arg(long, default_value_t = 10_000)]
        nodes: usize,
        /// Total number of resistors [default: 2 per node]
        #[arg(long)]
        resistors: Option<usize>,
    },
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Poisson2d { .. } => "poisson-2d",
            Self::Poisson3d { .. } => "poisson-3d",
            Self::HeatStep { .. } => "heat-step",
            Self::ConvectionDiffusion { .. } => "convection-diffusion",
            Self::Dominant { .. } => "dominant",
            Self::PageRank { .. } => "page-rank",
            Self::ResistorGrid { .. } => "resistor-grid",
            Self::ResistorGraph { .. } => "resistor-graph",
        }
    }

    pub(crate) fn system(self, seed: u64) -> Result<LinearSystem, GalleryError> {
        match self {
            Self::Poisson2d { side } => gallery::poisson_2d(side, seed),
            Self::Poisson3d { side } => gallery::poisson_3d(side, seed),
            Self::HeatStep { side, time } => gallery::heat_step(side, time, seed),
            Self::ConvectionDiffusion { side, peclet } => {
                gallery::convection_diffusion(side, peclet, seed)
            }
            Self::Dominant { order, entries } => {
                let full = order.saturating_mul(order);
                let entries = entries.unwrap_or(order.saturating_mul(5).min(full));
                gallery::diagonally_dominant(order, entries, seed)
            }
            Self::PageRank { scale, links } => {
                let pages = 1usize.checked_shl(scale).unwrap_or(usize::MAX);
                gallery::page_rank(scale, links.unwrap_or(pages.saturating_mul(10)), seed)
            }
            Self::ResistorGrid { side } => gallery::resistor_grid(side, seed),
            Self::ResistorGraph { nodes, resistors } => {
                let resistors = resistors.unwrap_or(nodes.saturating_mul(2));
                gallery::resistor_graph(nodes, resistors, seed)
            }
        }
    }

    /// Formats the subcommand and its flags as a command line.
    pub(crate) fn to_command_line(self) -> String {
        let name = self.name();
        let option = |flag: &str, value: Option<usize>| {
            value.map(|value| format!(" --{flag} {value}")).unwrap_or_default()
        };
        match self {
            Self::Poisson2d { side } | Self::Poisson3d { side } | Self::ResistorGrid { side } => {
                format!("{name} --side {side}")
            }
            Self::HeatStep { side, time } => format!("{name} --side {side} --time {time}"),
            Self::ConvectionDiffusion { side, peclet } => {
                format!("{name} --side {side} --peclet {peclet}")
            }
            Self::Dominant { order, entries } => {
                format!("{name} --order {order}{}", option("entries", entries))
            }
            Self::PageRank { scale, links } => {
                format!("{name} --scale {scale}{}", option("links", links))
            }
            Self::ResistorGraph { nodes, resistors } => {
                format!("{name} --nodes {nodes}{}", option("resistors", resistors))
            }
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum InputError {
    #[error("--{} must be {}, found {}", .0.parameter, .0.expected, .0.found)]
    Size(#[from] GalleryError),
    #[error("cannot write {}: {source}; choose another path with --output", path.display())]
    Output { path: PathBuf, source: std::io::Error },
    #[error(
        "--known-solution cannot be combined with --output -, which writes only the matrix; pass \
         a file name to --output"
    )]
    SolutionNeedsFile,
    #[error("--output {}: expected a file name, such as A.mtx", path.display())]
    NoFileName { path: PathBuf },
}

/// Runs `weir generate`. Exits with code 2 if a size is out of range or a file cannot be written.
pub(crate) fn run(arguments: &GenerateArguments) -> ExitCode {
    match generate(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            errln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

fn generate(arguments: &GenerateArguments) -> Result<(), InputError> {
    let kind = arguments.kind;
    let default = PathBuf::from(format!("{}.mtx", kind.name()));
    let path = arguments.output.as_ref().unwrap_or(&default);
    let to_stdout = path == Path::new("-");
    if to_stdout && arguments.known_solution {
        return Err(InputError::SolutionNeedsFile);
    }

    let comments = [format!("weir generate {} --seed {}", kind.to_command_line(), arguments.seed)];
    let system = kind.system(arguments.seed)?;
    if to_stdout {
        let mut output = BufWriter::new(Stdout);
        // `Stdout` reports its own errors.
        let _ = write_matrix(&mut output, system.matrix(), &comments).and_then(|()| output.flush());
        return Ok(());
    }

    let (system, solution) = if arguments.known_solution {
        let (system, solution) = gallery::with_known_solution(system, arguments.seed);
        (system, Some(solution))
    } else {
        (system, None)
    };

    let b_path = sibling_path(path, "b")?;
    save(path, |output| write_matrix(output, system.matrix(), &comments))?;
    save(&b_path, |output| write_vector(output, system.b(), &comments))?;
    let mut written = format!("{} and {}", path.display(), b_path.display());
    if let Some(solution) = solution {
        let solution_path = sibling_path(path, "x")?;
        save(&solution_path, |output| write_vector(output, &solution, &comments))?;
        written =
            format!("{}, {} and {}", path.display(), b_path.display(), solution_path.display());
    }

    let order = format_count(system.order());
    let nonzeros = format_count(system.nonzeros());
    outln!("{written}: {order} unknowns, {nonzeros} nonzeros");
    Ok(())
}

/// Returns `NAME_{suffix}.mtx` for `NAME.mtx`.
fn sibling_path(path: &Path, suffix: &str) -> Result<PathBuf, InputError> {
    let stem = path.file_stem().and_then(|stem| stem.to_str());
    let stem = stem.ok_or_else(|| InputError::NoFileName { path: path.to_owned() })?;
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or("mtx");
    Ok(path.with_file_name(format!("{stem}_{suffix}.{extension}")))
}

fn save(
    path: &Path,
    write: impl FnOnce(&mut BufWriter<File>) -> std::io::Result<()>,
) -> Result<(), InputError> {
    let output_error = |source| InputError::Output { path: path.to_owned(), source };
    let mut output = BufWriter::with_capacity(1 << 18, File::create(path).map_err(output_error)?);
    write(&mut output).and_then(|()| output.flush()).map_err(output_error)
}

//! `weir analyze`: what a matrix is like and what each method will make of it, for people, for programs,
//! and as a picture. Exit code 0, or 2 when the file or the picture's path is at fault.

mod report;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use serde::Serialize;
use weir_solver::advanced::LinearSystem;
use weir_solver::advanced::analysis::Analysis;

use crate::cli::sparsity_plot::{SparsityPlot, max_cells};
use crate::cli::{OutputFormat, fail};
use crate::layout::sparsity::DensityGrid;
use crate::runtime::system_files::{FileError, read_matrix_file};

const EXAMPLES: &str = "\
Examples:
  weir analyze scenarios/systems/case9241pegase.mtx
  weir analyze A.mtx --picture A.svg
  weir analyze A.mtx --json | jq '.suitability[] | {method, verdict}'";

/// Find out what a matrix is like and which methods suit it
///
/// One pass over the matrix finds symmetry, diagonal dominance, signs, definiteness as far as it can be
/// proven, bandwidth, components and structural rank, and from them a verdict for each method: certain
/// and impossible are said only where a theorem says so.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct AnalyzeArguments {
    /// The matrix, square: Matrix Market, Harwell-Boeing, or what SciPy and NumPy save; - is standard input
    #[arg(value_name = "A.mtx")]
    matrix: PathBuf,
    /// Report as one JSON document
    #[arg(long)]
    json: bool,
    /// Draw the sparsity pattern into this file: .svg with labels, or .png without
    #[arg(long, value_name = "FILE")]
    picture: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
enum InputError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("cannot write {}: {source}", path.display())]
    Output { path: PathBuf, source: std::io::Error },
    #[error("--picture {}: the name must end in .svg or .png", path.display())]
    UnknownImageFormat { path: PathBuf },
}

#[derive(Debug, Clone, Copy)]
enum ImageFormat {
    Svg,
    Png,
}

/// The analysis with the name of its file, as one document.
#[derive(Debug, Serialize)]
struct JsonReport<'a> {
    matrix: String,
    #[serde(flatten)]
    analysis: &'a Analysis,
}

/// Runs `weir analyze`.
pub fn run(arguments: &AnalyzeArguments) -> ExitCode {
    match analyze(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(OutputFormat::from_json_flag(arguments.json), &error),
    }
}

fn analyze(arguments: &AnalyzeArguments) -> Result<(), InputError> {
    let picture = arguments.picture.as_deref().map(image_format).transpose()?;
    let system = read_matrix_file(&arguments.matrix)?;
    let analysis = Analysis::new(&system);
    let matrix = arguments.matrix.display().to_string();
    let text = match arguments.json {
        true => serde_json::to_string_pretty(&JsonReport { matrix, analysis: &analysis })
            .expect("an analysis holds plain values"),
        false => report::render(&matrix, &analysis),
    };
    outln!("{text}");
    if let Some((path, format)) = picture {
        write_picture(&system, &arguments.matrix, path, format)?;
    }
    Ok(())
}

fn image_format(path: &Path) -> Result<(&Path, ImageFormat), InputError> {
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    match extension.to_ascii_lowercase().as_str() {
        "svg" => Ok((path, ImageFormat::Svg)),
        "png" => Ok((path, ImageFormat::Png)),
        _ => Err(InputError::UnknownImageFormat { path: path.to_owned() }),
    }
}

fn write_picture(
    system: &LinearSystem,
    matrix: &Path,
    path: &Path,
    format: ImageFormat,
) -> Result<(), InputError> {
    let grid = DensityGrid::new(system, max_cells(system.nonzeros()));
    let name = matrix.file_stem().map(|stem| stem.to_string_lossy()).unwrap_or_default();
    let picture = SparsityPlot::new(&grid, &name);
    let bytes = match format {
        ImageFormat::Svg => picture.to_svg().into_bytes(),
        ImageFormat::Png => picture.to_png(),
    };
    std::fs::write(path, bytes)
        .map_err(|source| InputError::Output { path: path.to_owned(), source })
}

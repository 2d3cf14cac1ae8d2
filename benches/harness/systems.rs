//! The standard benchmark systems. Their names appear on the command line and in the output.

use std::fmt;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use clap::ValueEnum;
use weir_formats::matrix_market::{ReadLimits, read_b, read_matrix};
use weir_solver::advanced::LinearSystem;
use weir_solver::gallery;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum System {
    /// Random, nonsymmetric, diagonally dominant, n = 10,000
    #[value(name = "dominant-10k")]
    Dominant10k,
    /// Random, nonsymmetric, diagonally dominant, n = 1,000,000
    #[value(name = "dominant-1m")]
    Dominant1m,
    /// Poisson 1000 × 1000
    #[value(name = "poisson2d-1m")]
    Poisson2d1m,
    /// Poisson 100 × 100 × 100
    #[value(name = "poisson3d-1m")]
    Poisson3d1m,
    /// European power grid case9241pegase, symmetric indefinite
    #[value(name = "power-grid")]
    PowerGrid,
    /// PageRank, n = 1,048,576
    #[value(name = "pagerank-1m")]
    PageRank1m,
    /// Convection-diffusion 500 × 500
    #[value(name = "convection-250k")]
    Convection250k,
    /// PageRank, n = 65,536
    #[value(name = "pagerank-65k")]
    PageRank65k,
    /// Poisson 300 × 300
    #[value(name = "poisson2d-90k")]
    Poisson2d90k,
}

impl System {
    pub(crate) fn build(self) -> LinearSystem {
        let generated = match self {
            Self::Dominant10k => gallery::diagonally_dominant(10_000, 50_000, 1),
            Self::Dominant1m => gallery::diagonally_dominant(1_000_000, 5_000_000, 2),
            Self::Poisson2d1m => gallery::poisson_2d(1_000, 7),
            Self::Poisson3d1m => gallery::poisson_3d(100, 7),
            Self::PowerGrid => Ok(power_grid("case9241pegase")),
            Self::PageRank1m => gallery::page_rank(20, 10_000_000, 3),
            Self::Convection250k => gallery::convection_diffusion(500, 50.0, 7),
            Self::PageRank65k => gallery::page_rank(16, 600_000, 3),
            Self::Poisson2d90k => gallery::poisson_2d(300, 7),
        };
        generated.expect("the sizes are in range")
    }
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().expect("no variant is skipped").get_name())
    }
}

/// Reads a system from `scenarios/systems`.
pub(crate) fn power_grid(name: &str) -> LinearSystem {
    read(&Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("scenarios/systems/{name}.mtx")))
}

/// Reads `NAME.mtx` and its right-hand side `NAME_b.mtx`.
pub(crate) fn read(path: &Path) -> LinearSystem {
    let open = |path: &Path| match File::open(path) {
        Ok(file) => BufReader::new(file),
        Err(error) => panic!("{}: {error}", path.display()),
    };
    let matrix = read_matrix(open(path), ReadLimits::default()).expect("a valid matrix");
    let stem = path.file_stem().expect("a file name").display();
    let b = read_b(open(&path.with_file_name(format!("{stem}_b.mtx"))), matrix.rows);
    let b = b.expect("a valid right-hand side");
    LinearSystem::assemble(matrix.rows, matrix.cols, matrix.arrays, b).expect("a valid system")
}

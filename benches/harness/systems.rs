//! The standard systems, named by letters.

use std::fmt;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use clap::ValueEnum;
use weir_formats::matrix_market::{ReadLimits, read_matrix, read_rhs};
use weir_solver::advanced::LinearSystem;
use weir_solver::gallery;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum System {
    /// Random, asymmetric, diagonally dominant, n = 10,000
    A,
    /// Random, asymmetric, diagonally dominant, n = 1,000,000
    B,
    /// Poisson 1000 × 1000
    C,
    /// Poisson 100 × 100 × 100
    D,
    /// European power grid case9241pegase, symmetric indefinite
    E,
    /// PageRank, n = 1,048,576
    F,
    /// Convection-diffusion 500 × 500
    G,
    /// PageRank, n = 65,536
    P,
    /// Poisson 300 × 300
    Q,
}

impl System {
    pub fn build(self) -> LinearSystem {
        let generated = match self {
            Self::A => gallery::diagonally_dominant(10_000, 50_000, 1),
            Self::B => gallery::diagonally_dominant(1_000_000, 5_000_000, 2),
            Self::C => gallery::poisson_2d(1_000, 7),
            Self::D => gallery::poisson_3d(100, 7),
            Self::E => Ok(power_grid("case9241pegase")),
            Self::F => gallery::page_rank(20, 10_000_000, 3),
            Self::G => gallery::convection_diffusion(500, 50.0, 7),
            Self::P => gallery::page_rank(16, 600_000, 3),
            Self::Q => gallery::poisson_2d(300, 7),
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
pub fn power_grid(name: &str) -> LinearSystem {
    read(&Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("scenarios/systems/{name}.mtx")))
}

/// Reads `NAME.mtx` and its right-hand side `NAME_b.mtx`.
pub fn read(path: &Path) -> LinearSystem {
    let open = |path: &Path| match File::open(path) {
        Ok(file) => BufReader::new(file),
        Err(error) => panic!("{}: {error}", path.display()),
    };
    let matrix = read_matrix(open(path), ReadLimits::default()).expect("a valid matrix");
    let stem = path.file_stem().expect("a file name").display();
    let rhs = read_rhs(open(&path.with_file_name(format!("{stem}_b.mtx"))), matrix.rows);
    let rhs = rhs.expect("a valid right-hand side");
    LinearSystem::assemble(matrix.rows, matrix.cols, matrix.arrays, rhs).expect("a valid system")
}

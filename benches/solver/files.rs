//! weir's side of `peers.sh`, which runs each library in its own process on the same files.

use std::fs::File;
use std::io::BufWriter;
use std::path::{Path, PathBuf};

use serde_json::json;
use weir_formats::matrix_market::{write_matrix, write_vector};
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{Mode, SolverExt};
use weir_solver::{MethodName, PreconditionerName, Solver};

use crate::harness::systems::{self, System};
use crate::harness::{cpu_time, median, wall_time};
use crate::methods::options;

#[derive(clap::Args)]
pub struct Arguments {
    /// NAME.mtx, with the right-hand side in NAME_b.mtx
    file: PathBuf,
    #[arg(long, default_value = "hybrid")]
    method: MethodName,
    #[arg(long)]
    preconditioner: Option<PreconditionerName>,
    #[arg(long, default_value_t = 3)]
    repeats: usize,
}

pub fn write(dir: &Path, systems: &[System]) {
    std::fs::create_dir_all(dir).expect("the directory can be created");
    let create =
        |name| BufWriter::new(File::create(dir.join(name)).expect("the file can be created"));
    for name in systems {
        let system = name.build();
        write_matrix(&mut create(format!("{name}.mtx")), system.matrix(), &[]).expect("written");
        write_vector(&mut create(format!("{name}_b.mtx")), system.rhs(), &[]).expect("written");
    }
}

/// Prints the median wall time and CPU time of setup and solve, in seconds. The analysis is not
/// included.
pub fn solve(arguments: &Arguments) {
    let system = systems::read(&arguments.file);
    let analysis = Analysis::new(&system);
    let run = || {
        let (system, analysis) = (system.clone(), analysis.clone());
        let options = options(arguments.method, arguments.preconditioner);
        let solve = || {
            let mut solver = Solver::with_analysis(system, analysis, None, options, Mode::Once)?;
            solver.settle().map(|()| solver)
        };
        let (wall, (cpu, solver)) = wall_time(|| cpu_time(solve));
        (wall, cpu, solver.unwrap_or_else(|error| panic!("{error}")))
    };
    let (wall, cpu, mut solver) = run();
    let (mut walls, mut cpus) = (vec![wall], vec![cpu]);
    for (wall, cpu, _) in (1..arguments.repeats).map(|_| run()) {
        walls.push(wall);
        cpus.push(cpu);
    }
    let line = json!({
        "wall_seconds": median(&walls).as_secs_f64(),
        "cpu_seconds": median(&cpus).as_secs_f64(),
        "iterations": solver.iteration(),
        "relative_residual": solver.residual_norm() / solver.rhs_norm(),
    });
    println!("{line}");
}

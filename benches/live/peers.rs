//! Comparisons with other libraries, run through the programs in `benches/peers`.
//!
//! `updates.py` describes the file formats. A library that is not installed is reported and
//! skipped.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use weir_solver::Options;
use weir_solver::advanced::LinearSystem;

use crate::contenders::Incremental;
use crate::generator::{Target, UpdateGenerator};
use crate::harness::print_comparison;
use crate::harness::systems::System;
use crate::rounds::{self, MAX_UPDATES, Solvers, Workload};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

const TIMEOUT_SECONDS: &str = "150";

/// Returns the strongest alternatives for `system`, each as library, method and preconditioner.
fn alternatives(system: System) -> &'static [&'static str] {
    match system {
        System::Dominant10k | System::Dominant1m => {
            &["eigen", "petsc bcgs jacobi", "petsc bcgs ilu", "petsc gmres ilu"]
        }
        System::Poisson2d1m | System::Poisson2d90k => {
            &["petsc cg hypre", "petsc cg gamg", "pyamg cg rs"]
        }
        System::Poisson3d1m => &["petsc cg hypre", "petsc cg gamg"],
        System::PowerGrid => &["pardiso lu none"],
        System::PageRank1m | System::PageRank65k => &["petsc bcgs jacobi", "scipy bicgstab jacobi"],
        System::Convection250k => &["pardiso lu none", "petsc bcgs hypre"],
    }
}

/// Compares updates of `b` with libraries that reuse their setup and start from the previous `x`.
pub fn iterative(systems: &[System], workload: &Workload) {
    let programs = Programs::install();
    for &name in systems {
        let system = name.build();
        let system_file = write_system(name, &system).expect("target/peers is writable");
        for &edits in &workload.edits {
            let updates_file = write_updates(&system, edits).expect("target/peers is writable");
            let ours = our_time(&system, (Target::B, edits), workload.seconds, &workload.options());
            let mut times = vec![ours];
            for peer in alternatives(name) {
                match programs.time_per_update(peer, &system_file, workload.seconds, &updates_file)
                {
                    Ok(time) => times.push((peer.to_string(), time)),
                    Err(reason) => eprintln!("skipping {peer}: {reason}"),
                }
            }
            print_comparison(&format!("system {name}, edits of b per update: {edits}"), &times);
        }
    }
}

/// Compares single edits with CHOLMOD and KLU. Unlike weir and KLU, CHOLMOD does not compute all of
/// `x` here.
pub fn suitesparse() {
    let system = System::PowerGrid.build();
    let file = write_system(System::PowerGrid, &system).expect("target/peers is writable");
    let command = Programs::install().command("suitesparse");
    let report = command.and_then(|mut command| run_for_report(command.arg(file).arg("20000")));
    let report = report.unwrap_or_else(|reason| {
        panic!("suitesparse_updates.c did not run: {reason}; check the output of benches/peers/install.sh")
    });
    let options = Options { update_tolerance: 0.0, ..Options::default() };
    for (target, operations) in [
        (Target::B, [("CHOLMOD", "solve2"), ("KLU", "klu_solve")]),
        (Target::SymmetricMatrix, [("CHOLMOD", "updown_solve"), ("KLU", "klu_refactor")]),
    ] {
        let mut times = vec![our_time(&system, (target, 1), 2.0, &options)];
        times.extend(operations.map(|(library, operation)| {
            let seconds =
                report[operation].as_f64().expect("suitesparse_updates.c reports every operation");
            (format!("{library} {operation}"), Duration::from_secs_f64(seconds))
        }));
        print_comparison(&format!("system power-grid: one edit of {target}"), &times);
    }
}

fn our_time(
    system: &LinearSystem,
    updates: (Target, usize),
    seconds: f64,
    options: &Options,
) -> (String, Duration) {
    let solvers: Solvers = vec![("Solver", Box::new(Incremental::new(system, options)))];
    ("Solver".to_owned(), rounds::run(system, updates, seconds, solvers)[0].steady_mean())
}

/// The output of `install.sh`: a name and a path on each line.
struct Programs(String);

impl Programs {
    fn install() -> Self {
        let mut script = Command::new(format!("{ROOT}/benches/peers/install.sh"));
        let output = script.stderr(Stdio::inherit()).output().expect("install.sh is executable");
        Self(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Returns the command for a program, with one thread and a timeout.
    fn command(&self, name: &str) -> Result<Command, String> {
        let path = self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('\t'));
        let mut command = Command::new("timeout");
        command.args(["--verbose", TIMEOUT_SECONDS, path.ok_or("not installed")?]);
        command.envs(["OMP", "MKL", "OPENBLAS"].map(|it| (format!("{it}_NUM_THREADS"), "1")));
        Ok(command)
    }

    /// Returns the mean CPU time of `peer` per update.
    fn time_per_update(
        &self,
        peer: &str,
        system: &Path,
        seconds: f64,
        updates: &Path,
    ) -> Result<Duration, String> {
        let mut command = match peer.split(' ').next() {
            Some(library @ ("eigen" | "petsc")) => self.command(library)?,
            _ => self.command("python")?,
        };
        if peer != "eigen" {
            command.arg(format!("{ROOT}/benches/peers/updates.py")).args(peer.split(' '));
        }
        let report = run_for_report(command.arg(system).arg(seconds.to_string()).arg(updates))?;
        let times = report["updates"][0]["seconds"].as_array().ok_or("no times were reported")?;
        let total: f64 = times.iter().filter_map(Value::as_f64).sum();
        Ok(Duration::from_secs_f64(total / times.len() as f64))
    }
}

/// Runs `command` and parses its last line of output as JSON. On failure, returns its last line of
/// standard error.
fn run_for_report(command: &mut Command) -> Result<Value, String> {
    let output = command.output().map_err(|error| error.to_string())?;
    let last = |bytes| String::from_utf8_lossy(bytes).lines().last().unwrap_or("").to_owned();
    serde_json::from_str(&last(&output.stdout)).map_err(|_| last(&output.stderr))
}

fn write_system(name: System, system: &LinearSystem) -> io::Result<PathBuf> {
    let rows = system.rows();
    write_arrays(
        &format!("{name}.csr"),
        [system.order(), system.nonzeros()],
        &[rows.pointers(), rows.indices()].concat(),
        &[rows.values(), system.b()].concat(),
    )
}

/// Writes the updates that [`rounds::run`] gives to the solver, up to about a million edits.
fn write_updates(system: &LinearSystem, edits: usize) -> io::Result<PathBuf> {
    let count = (1_000_000 / edits).clamp(8, MAX_UPDATES);
    let mut generator = UpdateGenerator::new(system, Target::B, edits);
    let (mut rows, mut values) = (vec![], vec![]);
    for _ in 0..count {
        for edit in generator.next_update().b() {
            rows.push(edit.position.row as u32);
            values.push(generator.b[edit.position.row]);
        }
    }
    write_arrays("updates.bin", [count, edits], &rows, &values)
}

fn write_arrays(
    name: &str,
    sizes: [usize; 2],
    indices: &[u32],
    values: &[f64],
) -> io::Result<PathBuf> {
    let dir = Path::new(ROOT).join("target/peers/systems");
    std::fs::create_dir_all(&dir)?;
    let path = dir.join(name);
    let mut file = BufWriter::new(File::create(&path)?);
    sizes.iter().try_for_each(|&size| file.write_all(&(size as u64).to_le_bytes()))?;
    indices.iter().try_for_each(|index| file.write_all(&index.to_le_bytes()))?;
    values.iter().try_for_each(|value| file.write_all(&value.to_le_bytes()))?;
    file.flush().map(|()| path)
}

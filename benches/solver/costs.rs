//! Compares the work that the solver counts with the CPU time that it takes.
//!
//! The planner compares methods by their work, so a unit should take about as long in every kind of step.

use std::collections::BTreeMap;
use std::time::Duration;

use weir_solver::advanced::{LinearSystem, Mode, SolverExt, StepReport, Timer, Work};
use weir_solver::{MethodName, Options, PreconditionerName, Solver, Update};

use crate::harness::cpu_time;

/// The most work for which a method is run, in passes over `A`.
const MAX_PASSES: u64 = 3_000;
const UPDATES: usize = 20;

/// The work and the time of each kind of step.
#[derive(Default)]
struct Totals(BTreeMap<String, (u64, Duration)>);

/// Records the work of the last step.
struct Meter(Work);

impl Timer for Meter {
    fn lap(&mut self, work: Work) -> Duration {
        self.0 = work;
        Duration::ZERO
    }
}

/// Prints the nanoseconds per unit of work of each kind of step, and its work in passes over `A`.
pub(crate) fn run(name: &str, system: &LinearSystem) {
    let mut totals = Totals::default();
    for (method, preconditioner) in [
        (MethodName::Direct, None),
        (MethodName::Hybrid, None),
        (MethodName::Hybrid, Some(PreconditionerName::Amg)),
        (MethodName::Hybrid, Some(PreconditionerName::Ilu)),
    ] {
        let options = Options { method, preconditioner, ..Options::default() };
        let mut solver =
            Solver::open(system.clone(), None, None, options, Mode::Once).expect("valid");
        totals.settle(&mut solver, false);
        if preconditioner.is_none() && solver.is_settled() {
            for row in (0..UPDATES).map(|index| index * system.order() / UPDATES) {
                let change = 0.01 * solver.matrix_entry(row, row);
                solver.apply(Update::new().add_entry(row, row, change)).expect("a valid edit");
                totals.settle(&mut solver, true);
            }
        }
    }

    println!("system {name}: ns per unit of work, and passes over A");
    let pass = (system.nonzeros() + system.order()) as f64;
    for (kind, (work, time)) in totals.0.iter().filter(|(_, (work, _))| *work > 0) {
        let work = *work as f64;
        println!("  {kind:32} {:5.1} {:8.1}", time.as_nanos() as f64 / work, work / pass);
    }
}

impl Totals {
    fn settle(&mut self, solver: &mut Solver, is_update: bool) {
        let mut budget = MAX_PASSES * (solver.nonzeros() + solver.order()) as u64;
        while !solver.is_settled() && solver.next().is_some_and(|next| next.work.nonzeros < budget)
        {
            let mut meter = Meter(Work::default());
            let (time, report) = cpu_time(|| match solver.advance(&mut meter) {
                StepReport::Detached(job) => solver.install_setup(Ok(job.run()), Duration::ZERO),
                report => report,
            });
            let selection = solver.selection();
            let method = format!("{}/{}", selection.method, selection.preconditioner);
            let (kind, work) = match report {
                StepReport::Prepared { preparation, .. } => {
                    let words = preparation.description.split([' ', ',']).take(2);
                    (Vec::from_iter(words).join(" "), preparation.work)
                }
                StepReport::Iterated { .. } => (format!("steps of {method}"), meter.0),
                StepReport::Advanced { .. } | StepReport::Settled(_) if is_update => {
                    let strategy = solver.activity().work.strategy;
                    (
                        format!("updates by {}", strategy.map_or("nothing", |used| used.as_str())),
                        meter.0,
                    )
                }
                _ => continue,
            };
            budget = budget.saturating_sub(work.nonzeros);
            let (total_work, total_time) = self.0.entry(kind).or_default();
            *total_work += work.nonzeros;
            *total_time += time;
        }
    }
}

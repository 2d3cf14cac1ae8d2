//! Set-ups that leave their solve and come home: those of a live one, and those of a first solve that may
//! have to take changes on the way.
//!
//! The solve stays at home meanwhile and accepts changes. If none comes, a first solve goes on exactly as if it had
//! made the set-up itself, to the bit. If one comes, it becomes a live solve that waits for the set-up; relaxation
//! may begin before that is back.

use weir_solver::advanced::{Engine, Outcome, Preparation, SetUpJob, Work};

use super::{Keeper, Report, Solve};
use crate::policy::scheduling;
use crate::runtime::stopwatch::Stopwatch;
use crate::session::solve::FinishedSetUp;

impl Solve {
    /// A set-up that has left its engine, to be sent out.
    pub fn take_job(&mut self) -> Option<Box<SetUpJob>> {
        self.job.take()
    }

    /// Whether a first solve can do nothing before its set-up is home.
    pub fn waits_for_set_up(&self) -> bool {
        matches!(self.solver.get(), Keeper::Solving(engine) if engine.waits_for_set_up())
    }

    /// Whether a first solve gives the set-up that is next out.
    pub(super) fn sends_out(&self) -> bool {
        let Keeper::Solving(engine) = self.solver.get() else { return false };
        self.is_live
            && scheduling::is_background_at_first(engine.next_step_work())
            && engine.can_detach()
    }

    /// Does so.
    pub(super) fn send_out(&mut self, stopwatch: &mut Stopwatch) {
        let Keeper::Solving(engine) = self.solver.get_mut() else { return };
        let job = SetUpJob::of_solve(engine, self.origin.0.0);
        stopwatch.lap(copy_work(engine));
        self.job = job.map(Box::new);
    }

    /// Takes over what was set up in the background; how the solve ended, if it did.
    pub(super) fn take_over(
        &mut self,
        set_up: FinishedSetUp,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> Option<Outcome> {
        match self.solver.get_mut() {
            Keeper::Solving(engine) => match set_up.made {
                Ok(made) => {
                    let step = made.bring_home(engine)?;
                    let took = Some(set_up.took);
                    return self.note_step(step, Work::default(), took, stopwatch, reports);
                }
                Err(failure) => {
                    engine.lose_set_up();
                    let description = format!("a set-up is made again: {}", failure.message);
                    let preparation = Preparation { description, work: Work::default() };
                    self.note_preparation(preparation, set_up.took, reports);
                }
            },
            Keeper::Live(live) => {
                let worked = live.take_over(set_up);
                self.next = live.plan_next();
                self.note(worked, stopwatch, reports);
            }
        }
        None
    }
}

/// What copying its system takes.
pub(super) fn copy_work(engine: &Engine) -> Work {
    let system = engine.system();
    Work { nonzeros: (system.nonzeros() + system.order()) as u64, flops: 0 }
}

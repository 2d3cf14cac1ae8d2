//! Set-ups of a method in the background: a factor, ILU or multigrid of a snapshot of the matrix. The
//! method in force goes on meanwhile, worn as it is; a fresh one takes its place when it is whole.
//!
//! However much has changed since the snapshot, what was set up is nearer to the matrix than what it
//! replaces, and residuals are measured: it is always taken. Its wear is counted from the snapshot on, so
//! another set-up has to pay for itself again before it is made, also in a storm that never ends.

use super::{Aim, Iteration, problem};
use crate::live::report::{LiveEnd, LiveStop, LiveWork};
use crate::live::system::LiveSystem;
use crate::live::warm::iteration_run::RunEnd;
use crate::live::warm::standing::Standing;
use crate::method::apart::{MethodParts, MethodTask, Objection};
use crate::sparse::iterate::Problem;
use crate::types::outcome::{Preparation, Work};

impl Iteration {
    /// Whether a set-up is due that can be made on a snapshot: it is none where it is short, where nothing
    /// is known of the changed matrix yet, or where it does not fit into the memory beside the method in
    /// force.
    pub fn can_detach(&self, live: &LiveSystem, standing: &Standing, aim: Aim) -> bool {
        let limits = (&self.choice.options, &self.unwanted);
        let problem = problem(live, live.rhs(), aim.target, limits, 0);
        let is_known = standing.class() == self.class;
        // On the spot the old one is freed first.
        let fits =
            || self.bytes_in_background(live, &problem) <= self.choice.options.max_memory_bytes;
        is_known && self.choice.candidate.has_long_set_up() && self.is_due(&problem, aim) && fits()
    }

    /// The next step of the set-up that is due, on a snapshot; only where it
    /// [can be](Self::can_detach).
    pub fn detach(&mut self, live: &LiveSystem, version: u64) -> MethodTask {
        let (method, snapshot) = self.begun.take().unwrap_or_else(|| {
            let mut method = self.fresh_method();
            if !self.method.is_set_up() {
                std::mem::swap(&mut method, &mut self.method);
            }
            self.wear.snapshot_taken();
            (Box::new(method), Box::new(live.snapshot(version)))
        });
        let (max_memory_bytes, generation) =
            (self.choice.options.max_memory_bytes, self.generation);
        MethodTask { method, snapshot, max_memory_bytes, generation }
    }

    /// At the peak of the next step of a set-up in the background, the method in force included.
    fn bytes_in_background(&self, live: &LiveSystem, problem: &Problem) -> u64 {
        let in_force = self.method.memory_bytes();
        match &self.begun {
            Some((method, snapshot)) => {
                let method = method.memory_bytes() + method.next_step_bytes(problem);
                in_force + snapshot.memory_bytes() + method
            }
            None if self.method.is_set_up() => {
                let fresh = self.fresh_method();
                in_force + live.snapshot_bytes() + fresh.next_step_bytes(problem)
            }
            None => in_force + live.snapshot_bytes() + self.method.next_step_bytes(problem),
        }
    }

    /// The next step of a set-up that was begun in the background, on the spot.
    pub(super) fn go_on_renewing(
        &mut self,
        live: &mut LiveSystem,
        aim: Aim,
    ) -> (LiveWork, Option<RunEnd>) {
        let task = self.detach(live, 0);
        let unwanted = self.unwanted.clone();
        self.take_over(live, aim, task.run(&unwanted))
    }

    /// Takes over what was set up in the background; a run of the method before
    /// ends.
    pub fn take_over(
        &mut self,
        live: &mut LiveSystem,
        aim: Aim,
        parts: MethodParts,
    ) -> (LiveWork, Option<RunEnd>) {
        let MethodParts { method, snapshot, outcome, generation } = parts;
        if generation != self.generation {
            let work = outcome.map_or(Work::default(), |preparation| preparation.work);
            let description = "a set-up for a method that has given way meanwhile".to_owned();
            return (prepared(Preparation { description, work }), None);
        }
        let preparation = match outcome {
            Ok(preparation) => preparation,
            Err(objection) => return self.object(live, aim, objection),
        };
        self.wear.set_up_took(preparation.work);
        if let Some(snapshot) = snapshot {
            self.begun = Some((method, snapshot));
            return (prepared(preparation), None);
        }
        let mut work = preparation.work;
        let run_end = self.run.is_some().then(|| self.end_run(live, aim, &mut work));
        self.method = *method;
        self.wear.rebuilt_in_background();
        if self.wear.is_worn() {
            self.method.entry_changed();
        }
        let done = LiveWork { work, end: LiveEnd::Prepared(preparation) };
        (done, run_end)
    }

    /// A set-up that will not come home. What is in force goes on; where nothing is, the method counts as
    /// failed.
    pub fn lost(&mut self, evidence: &str) {
        self.wear.put_off();
        if self.method.is_set_up() {
            return;
        }
        match self.choice.next() {
            Some(next) => self.take(next),
            None => {
                let (method, evidence) = (self.choice.candidate.method, evidence.to_owned());
                self.stop_with(LiveStop::SetUpLost { method, evidence });
            }
        }
    }

    fn object(
        &mut self,
        live: &mut LiveSystem,
        aim: Aim,
        objection: Objection,
    ) -> (LiveWork, Option<RunEnd>) {
        let work = Work::default();
        if self.method.is_set_up() {
            self.wear.put_off();
            let description = match objection {
                Objection::Failed(reason) => format!("no fresh set-up: {reason}"),
                Objection::Unaffordable(why) => format!("no fresh set-up: {why}"),
            };
            return (prepared(Preparation { description, work }), None);
        }
        let end = match objection {
            Objection::Failed(reason) => {
                // It was set up afresh, so wear explains nothing.
                self.wear.rebuilt();
                self.give_up(live, aim, reason)
            }
            Objection::Unaffordable(why) => {
                self.take_cheaper(why);
                None
            }
        };
        let end = end.unwrap_or_else(|| {
            let description = format!("{} is next", self.choice.candidate.method);
            LiveEnd::Prepared(Preparation { description, work })
        });
        (LiveWork { work, end }, None)
    }
}

fn prepared(preparation: Preparation) -> LiveWork {
    LiveWork { work: preparation.work, end: LiveEnd::Prepared(preparation) }
}

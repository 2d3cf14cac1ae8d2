//! The live loop: asks the engine for cost estimates, lets the planner choose, runs one piece of work, and reports the
//! time back to the planner.

use std::time::Duration;

use crate::cold::Engine;
use crate::live::engine::{LiveEngine, SetUp, SetUpJob, SolvedAnew};
use crate::live::planner::change_delay::Hold;
use crate::live::planner::{self, Governor, Plan};
use crate::live::report::{EngineName, LiveEnd, LiveRefusal, LiveStop, LiveWork, Offer};
use crate::types::correction::{Corrected, Correction};
use crate::types::outcome::{MethodSwitch, Outcome, Preparation, Progress, StopReason, Work};
use crate::types::timer::Timer;
use crate::types::update::{DeltaFault, Update};

/// Entries touched between two readings of the timer, about 0.2 ms of work.
const SLICE_ENTRIES: u64 = 1 << 17;

/// A live engine with its planner.
pub(crate) struct LiveSolve {
    engine: LiveEngine,
    governor: Governor,
    hold: Hold,
    accepted: Accepted,
    drain: Drain,
    /// Why no strategy settles the current version.
    stop: Option<LiveStop>,
    /// The latest failure of a strategy. That of the warm-started method takes precedence.
    failure: Option<(EngineName, LiveStop)>,
    /// An iterative run has replaced `x` since the caller last asked.
    has_run_ended: bool,
    /// The planner's choice, cached until the state changes.
    decision: Option<Decision>,
    next: Option<Next>,
}

/// The cost estimates for the current state, and the planner's choice among them.
#[derive(Debug)]
struct Decision {
    offers: Vec<Offer>,
    plan: Option<Plan>,
}

/// The work that a live solver did to settle updates during some period.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Drain {
    /// The strategy that ran last.
    pub engine: Option<EngineName>,
    /// The predicted time until the system is settled.
    pub predicted: Duration,
    /// The time spent.
    pub took: Duration,
    /// Matrix entries touched.
    pub touched_entries: u64,
}

/// What the updates of some period did to the system.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Accepted {
    pub updates: u64,
    /// Edited entries of `b`.
    pub costs: u64,
    /// Edited entries of `A`.
    pub entries: u64,
    /// Edited entries of `A` that were not stored before.
    pub new_entries: u64,
}

/// A prediction of the next piece of work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Next {
    pub work: Work,
    /// Whether it is a setup, whose length only the size of the system bounds.
    pub is_set_up: bool,
}

/// The result of one piece of work.
#[derive(Debug)]
pub enum StepReport {
    /// A preconditioner, factorization or proof was set up.
    Prepared { preparation: Preparation, took: Duration },
    /// A long setup was detached. Run the job on any thread, and pass its result to
    /// [`take_over`](crate::advanced::SolverExt::take_over).
    Detached(Box<SetUpJob>),
    /// There is nothing to do before the next update, or before a detached setup completes.
    Idle,
    /// A cold solve did one iteration.
    Iterated { progress: Progress, took: Duration },
    /// A cold solve switched to another method.
    Switched { switch: MethodSwitch, took: Duration },
    /// A cold solve has ended.
    Finished { outcome: Outcome, took: Duration },
    /// A live solve made progress. An iterative method changes `x` only at the end of its run.
    Advanced { work: Work, has_moved: bool },
    /// A live solve has settled the current version or an earlier one.
    Settled(Work),
    /// No strategy settles the current version, or an earlier one that was still being solved.
    Stuck(LiveStop),
}

impl LiveSolve {
    /// Takes over a cold solve in any state. Its system counts as `version`.
    pub fn of(cold: Engine, version: u64) -> Result<Self, LiveRefusal> {
        let stop = match cold.outcome() {
            Some(Outcome::Stopped(reason)) => Some(LiveStop::Method(reason.clone())),
            Some(Outcome::Converged { .. }) | None => None,
        };
        let mut engine = LiveEngine::of(cold)?;
        engine.begin_at(version);
        let mut live = Self {
            engine,
            governor: Governor::default(),
            hold: Hold::default(),
            accepted: Accepted::default(),
            drain: Drain::default(),
            stop,
            failure: None,
            has_run_ended: false,
            decision: None,
            next: None,
        };
        live.replan();
        Ok(live)
    }

    pub fn engine(&self) -> &LiveEngine {
        &self.engine
    }

    pub fn engine_mut(&mut self) -> &mut LiveEngine {
        self.decision = None;
        &mut self.engine
    }

    pub fn stop(&self) -> Option<&LiveStop> {
        self.stop.as_ref()
    }

    pub fn take_run_ended(&mut self) -> bool {
        std::mem::take(&mut self.has_run_ended)
    }

    pub fn take_accepted(&mut self) -> Accepted {
        std::mem::take(&mut self.accepted)
    }

    pub fn take_drain(&mut self) -> Drain {
        std::mem::take(&mut self.drain)
    }

    /// Applies an update. Strategies that failed on the previous version may be tried again.
    pub fn apply(&mut self, update: &Update) -> Result<(), Vec<DeltaFault>> {
        let applied = self.engine_mut().apply(update)?;
        if !applied.entries.is_empty() && self.engine.may_hide_singularity() {
            self.engine.ask_for_new_solve();
        }
        self.accepted.updates += 1;
        self.accepted.costs += applied.rhs.len() as u64;
        self.accepted.entries += applied.entries.len() as u64;
        self.accepted.new_entries += applied.entries.iter().filter(|it| it.is_new).count() as u64;
        (self.stop, self.failure) = (None, None);
        Ok(())
    }

    /// Applies a correction for drift. Strategies that failed may be tried again.
    pub fn correct(&mut self, correction: Correction) -> Result<Corrected, StopReason> {
        let corrected = self.engine_mut().correct(correction)?;
        (self.stop, self.failure) = (None, None);
        self.replan();
        Ok(corrected)
    }

    pub fn retire(&mut self) {
        self.engine_mut().retire();
        self.next = None;
    }

    /// Returns the next piece of work as of the last [`replan`](Self::replan).
    pub fn next(&self) -> Option<Next> {
        self.next
    }

    pub fn replan(&mut self) {
        self.next = self.plan_next();
    }

    /// Does one piece of work with the best strategy, or detaches its setup.
    pub fn advance(&mut self, timer: &mut dyn Timer) -> StepReport {
        let report = self.work(timer);
        self.replan();
        report
    }

    /// Installs a setup that ran in the background, or records that it was lost.
    pub fn take_over(&mut self, set_up: Result<SetUp, &str>, took: Duration) -> StepReport {
        self.decision = None;
        let report = match set_up {
            Ok(set_up) => self.install(set_up, took),
            Err(failure) => {
                self.engine.lose(failure);
                let description = format!("a set-up failed: {failure}");
                let preparation = Preparation { description, work: Work::default() };
                StepReport::Prepared { preparation, took }
            }
        };
        self.replan();
        report
    }

    fn plan_next(&mut self) -> Option<Next> {
        if self.stop.is_some() {
            return None;
        }
        if self.engine.is_solved_anew() {
            let (work, is_set_up) = self.engine.next_of_new_solve();
            return Some(Next { work, is_set_up });
        }
        let decision = self.decide();
        let next = self.first_of(&decision);
        self.decision = Some(decision);
        next
    }

    fn first_of(&self, decision: &Decision) -> Option<Next> {
        let Some(plan) = &decision.plan else {
            let work = self.snapshot_work();
            let has_work = self.wants_certificate() || self.is_stuck();
            return has_work.then_some(Next { work, is_set_up: false });
        };
        let chosen = decision.offers.iter().find(|offer| offer.engine == plan.engine)?;
        Some(match chosen.set_up.nonzeros {
            0 => Next { work: chosen.step, is_set_up: false },
            // Only the snapshot is taken in the foreground.
            _ if self.is_background(plan, chosen) => {
                Next { work: self.snapshot_work(), is_set_up: false }
            }
            _ => Next { work: chosen.set_up, is_set_up: true },
        })
    }

    /// Takes the cached decision, or makes a new one.
    fn decide(&mut self) -> Decision {
        self.decision.take().unwrap_or_else(|| {
            let offers = self.offers();
            Decision { plan: self.governor.choose(&offers), offers }
        })
    }

    /// Whether this many pending edits should wait until the current run has settled the system.
    pub fn should_defer(&self, edits: usize) -> bool {
        self.next.is_some_and(|next| !next.is_set_up)
            && self.hold.keeps(self.engine.version(), edits)
    }

    /// Returns the cost estimates of the available strategies. Only one long setup runs at a time.
    fn offers(&self) -> Vec<Offer> {
        let mut offers = self.engine.offers();
        if self.engine.set_up_out().is_some() {
            let is_short = |offer: &Offer| {
                let at_most = self.engine.set_up_work_max(offer.engine, offer.set_up);
                let predicted = self.governor.set_up_time(offer);
                offer.set_up.nonzeros == 0 || !planner::is_background(predicted, at_most)
            };
            offers.retain(is_short);
        }
        offers
    }

    /// Whether the solver is free to search for the proof of an error bound.
    fn wants_certificate(&self) -> bool {
        self.engine.set_up_out().is_none() && self.engine.wants_certificate()
    }

    fn is_background(&self, plan: &Plan, chosen: &Offer) -> bool {
        let at_most = self.engine.set_up_work_max(chosen.engine, chosen.set_up);
        self.engine.set_up_out().is_none()
            && chosen.set_up.nonzeros > 0
            && planner::is_background(plan.set_up, at_most)
            && self.engine.can_detach(chosen.engine)
    }

    /// The work of copying `A` and `b`.
    fn snapshot_work(&self) -> Work {
        let nonzeros = (self.engine.nonzeros() + self.engine.order()) as u64;
        Work { nonzeros, flops: 0 }
    }

    fn work(&mut self, timer: &mut dyn Timer) -> StepReport {
        if self.stop.is_some() {
            return StepReport::Idle;
        }
        if self.engine.is_solved_anew() {
            return self.solve_anew(timer);
        }
        let was_settled = self.engine.is_settled();
        let Decision { offers, plan } = self.decide();
        let Some(plan) = plan else {
            if self.wants_certificate()
                && let Some(job) = self.engine.detach_certificate()
            {
                timer.lap(self.snapshot_work());
                return StepReport::Detached(Box::new(job));
            }
            return if self.is_stuck() { self.give_up() } else { StepReport::Idle };
        };
        let chosen = offers.iter().find(|offer| offer.engine == plan.engine);
        if chosen.is_some_and(|chosen| self.is_background(&plan, chosen))
            && let Some(job) = self.engine.detach(plan.engine)
        {
            timer.lap(self.snapshot_work());
            return StepReport::Detached(Box::new(job));
        }
        let runs_ended = self.engine.runs_ended();
        let done = self.engine.work(plan.engine, plan.entries_max.min(SLICE_ENTRIES));
        self.has_run_ended |= self.engine.runs_ended() > runs_ended;
        let took = timer.lap(done.work);
        self.governor.learn(&plan, &done, took);
        if !was_settled {
            let predicted = plan.predicted.saturating_sub(plan.set_up);
            let is_settled = done.end == LiveEnd::Settled;
            self.hold.worked(self.engine.version(), predicted, took, is_settled);
            self.drain.engine = Some(plan.engine);
            self.drain.predicted = self.drain.predicted.max(plan.predicted);
            self.drain.took += took;
            self.drain.touched_entries += done.work.nonzeros;
        }
        let LiveWork { work, end } = done;
        match end {
            LiveEnd::Settled => StepReport::Settled(work),
            LiveEnd::Paused => {
                let has_moved = plan.engine != EngineName::Iteration;
                StepReport::Advanced { work, has_moved }
            }
            LiveEnd::Prepared(preparation) => StepReport::Prepared { preparation, took },
            LiveEnd::Failed(stop) => self.failed(plan.engine, stop, work),
        }
    }

    /// Does one piece of a solve from scratch.
    fn solve_anew(&mut self, timer: &mut dyn Timer) -> StepReport {
        match self.engine_mut().solve_anew(SLICE_ENTRIES) {
            SolvedAnew::Advanced(work) => {
                self.drain.took += timer.lap(work);
                StepReport::Advanced { work, has_moved: false }
            }
            SolvedAnew::Prepared(preparation) => {
                let took = timer.lap(preparation.work);
                StepReport::Prepared { preparation, took }
            }
            SolvedAnew::Settled(work) => {
                self.drain.took += timer.lap(work);
                self.has_run_ended = true;
                StepReport::Settled(work)
            }
            // That was an earlier version. The present one gets a solve of its own.
            SolvedAnew::Stopped(reason) if self.engine.is_solved_anew() => {
                StepReport::Stuck(LiveStop::Method(reason))
            }
            SolvedAnew::Stopped(reason) => self.stop_with(LiveStop::Method(reason)),
            SolvedAnew::Refused(refusal) => self.stop_with(LiveStop::Refused(refusal)),
        }
    }

    fn stop_with(&mut self, stop: LiveStop) -> StepReport {
        self.stop = Some(stop.clone());
        StepReport::Stuck(stop)
    }

    fn install(&mut self, made: SetUp, took: Duration) -> StepReport {
        let runs_ended = self.engine.runs_ended();
        let engine = made.engine();
        let done = self.engine.take_over(made);
        self.has_run_ended |= self.engine.runs_ended() > runs_ended;
        match done.end {
            LiveEnd::Failed(stop) => self.failed(engine, stop, done.work),
            LiveEnd::Prepared(preparation) => {
                self.governor.learn_set_up(engine, done.work, took);
                StepReport::Prepared { preparation, took }
            }
            LiveEnd::Settled | LiveEnd::Paused => {
                StepReport::Advanced { work: done.work, has_moved: true }
            }
        }
    }

    /// Records the failure of a strategy, and gives up if no other is available.
    fn failed(&mut self, engine: EngineName, stop: LiveStop, work: Work) -> StepReport {
        if !matches!(self.failure, Some((EngineName::Iteration, _))) {
            self.failure = Some((engine, stop));
        }
        match self.governor.choose(&self.offers()) {
            Some(_) => StepReport::Advanced { work, has_moved: true },
            None if self.is_stuck() => self.give_up(),
            None => StepReport::Idle,
        }
    }

    /// Whether the system is unsettled and no background setup could help. Asked when no strategy is available.
    fn is_stuck(&self) -> bool {
        self.engine.set_up_out().is_none() && !self.engine.is_settled()
    }

    /// Falls back to a solve from scratch, or stops if this version has already had one.
    fn give_up(&mut self) -> StepReport {
        if self.engine_mut().ask_for_new_solve() {
            return StepReport::Advanced { work: Work::default(), has_moved: false };
        }
        let evidence = "no engine can work on the changed matrix".to_owned();
        let stop = match self.failure.take() {
            Some((_, stop)) => stop,
            None => LiveStop::NoRelaxationProof { evidence },
        };
        self.stop_with(stop)
    }
}

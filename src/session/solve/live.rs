//! The travelling part of a live session: the engine that keeps the system solved, who of its engines
//! works and for how long, and which updates were accepted. One owned value beside the announcing
//! (`solve.rs`).
//!
//! A solve becomes live when it has converged, or when its first change comes.

use std::time::Duration;

use weir_solver::advanced::{
    Corrected, Correction, Engine, EngineName, LiveEnd, LiveEngine, LiveRefusal, LiveStop,
    LiveWork, Offer, Outcome, Preparation, SetUpJob, SolvedAnew, StopReason, Work,
};
use weir_solver::{Accuracy, StatedBound, Update};

use crate::ids::{SystemVersion, UpdateSource};
use crate::policy::change_delay::Hold;
use crate::policy::cost_merge::CostAggregation;
use crate::policy::idempotence::{AcceptedUpdates, Acquaintance, Counted};
use crate::policy::planning::{Governor, Plan};
use crate::policy::reports::{CostReport, Reports};
use crate::policy::scheduling;
use crate::protocol::record::{Checkpoint, UpdateRecord};
use crate::runtime::moment::Moment;
use crate::runtime::stopwatch::Stopwatch;
use crate::session::solve::{CostVerdict, FinishedSetUp, SourcedDelta};

/// Entries touched between two looks at the clock, about 0.2 ms of work.
const SLICE_ENTRIES: u64 = 1 << 17;

/// A system under change with everything that keeps it solved.
pub struct LiveSolve {
    engine: LiveEngine,
    governor: Governor,
    hold: Hold,
    accepted: AcceptedUpdates,
    reports: Reports,
    drain: Drain,
    /// Why nothing settles the system as it stands.
    stop: Option<LiveStop>,
    /// Why an engine cannot, the methods' own reason before that of the others.
    failure: Option<(EngineName, LiveStop)>,
    /// A run has ended that was not told of: `x` has moved.
    has_run_ended: bool,
    /// Who works next, while nothing has changed since that was decided.
    decision: Option<Decision>,
}

/// Who may work on the state as it is, and what is best.
#[derive(Debug)]
struct Decision {
    offers: Vec<Offer>,
    plan: Option<Plan>,
}

/// Who worked since the last announcement.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Drain {
    /// The engine that worked last.
    pub engine: Option<EngineName>,
    /// What settling was foreseen to take, and what it took.
    pub predicted: Duration,
    pub took: Duration,
    /// Matrix entries touched.
    pub touched_entries: u64,
}

/// What a batch of updates did to the system.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Accepted {
    pub updates: u64,
    /// Entries of `b` and of `A` that were named, and those of `A` that were not stored before.
    pub costs: u64,
    pub entries: u64,
    pub new_entries: u64,
}

/// A piece of work that is to be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Next {
    pub work: Work,
    pub is_set_up: bool,
}

/// What one piece of work came to.
pub enum Worked {
    /// Some way towards settled. Whether `x` moved: an iterative method keeps its own until it is done.
    Advanced {
        work: Work,
        has_moved: bool,
    },
    Prepared {
        preparation: Preparation,
        took: Duration,
    },
    /// A set-up is to be made in the background.
    Detached(Box<SetUpJob>),
    /// Every row is settled. Nothing more to do but set-ups.
    Settled(Work),
    /// Nothing that is allowed can settle the system before its next change.
    Stuck(LiveStop),
    /// Nothing is to be done, or nothing can be done before a set-up comes home.
    Idle,
}

impl LiveSolve {
    /// Takes over a solve in any state.
    ///
    /// # Errors
    /// See [`LiveEngine::of`].
    pub fn of(engine: Engine) -> Result<Self, LiveRefusal> {
        let stop = match engine.outcome() {
            Some(Outcome::Stopped(reason)) => Some(LiveStop::Method(reason.clone())),
            Some(Outcome::Converged { .. }) | None => None,
        };
        let engine = LiveEngine::of(engine)?;
        Ok(Self {
            engine,
            governor: Governor::default(),
            hold: Hold::default(),
            accepted: AcceptedUpdates::default(),
            reports: Reports::default(),
            drain: Drain::default(),
            stop,
            failure: None,
            has_run_ended: false,
            decision: None,
        })
    }

    /// The same, but the system as it is counts as this version and has these updates in it.
    pub fn from_version(
        mut self,
        version: SystemVersion,
        accepted: AcceptedUpdates,
        reports: Reports,
    ) -> Self {
        self.engine.begin_at(version.0);
        Self { accepted, reports, ..self }
    }

    /// The system as it stands, and `x`. O(nnz).
    pub fn checkpoint(&self) -> Checkpoint {
        let live = self.engine.live();
        Checkpoint {
            matrix: live.matrix().to_matrix(),
            rhs: live.rhs().to_vec(),
            x: self.engine.copy_x(),
            version: self.system_version(),
            accepted: self.accepted.clone(),
            reports: self.reports.clone(),
        }
    }

    pub fn engine(&self) -> &LiveEngine {
        &self.engine
    }

    pub fn engine_mut(&mut self) -> &mut LiveEngine {
        self.decision = None;
        &mut self.engine
    }

    pub fn system_version(&self) -> SystemVersion {
        SystemVersion(self.engine.version())
    }

    /// What is known of the error of `x`, also while changes wait.
    pub fn error_bound(&mut self) -> StatedBound {
        self.engine_mut().error_bound()
    }

    /// All that is known of how good `x` is.
    pub fn accuracy(&mut self) -> Accuracy {
        self.engine_mut().accuracy()
    }

    /// Whether a run has ended since the last call.
    pub fn take_run_ended(&mut self) -> bool {
        std::mem::take(&mut self.has_run_ended)
    }

    /// What happened since the last call.
    pub fn take_drain(&mut self) -> Drain {
        std::mem::take(&mut self.drain)
    }

    /// Works one update into the system, unless it was before, and writes it down among `updates`; `x`
    /// follows when engines work.
    pub fn accept(
        &mut self,
        update: SourcedDelta,
        aggregation: CostAggregation,
        accepted: &mut Accepted,
        updates: Option<&mut Vec<UpdateRecord>>,
        now: Moment,
    ) -> CostVerdict {
        let SourcedDelta { delta, report, source, reach: _ } = update;
        let admitted = match &report {
            Some(report) => self.merge(report, aggregation),
            None => self.admit(&delta, source.as_ref(), now).map(|()| delta),
        };
        let delta = match admitted {
            Ok(delta) => delta,
            Err(verdict) => return verdict,
        };
        let applied = match self.engine_mut().apply(&delta) {
            Ok(applied) => applied,
            Err(faults) => {
                assert!(report.is_none(), "a system takes every merged value: {faults:?}");
                return CostVerdict::Refused(faults);
            }
        };
        if !applied.entries.is_empty() && self.engine.may_hide_singularity() {
            self.engine.ask_for_new_solve();
        }
        let system_version = self.system_version();
        if let Some(source) = source.clone() {
            self.accepted.remember(source, Counted::of(&delta, system_version));
        }
        if let Some(updates) = updates {
            updates.push(UpdateRecord { delta, report, source, version: system_version });
        }
        let new_entries = applied.entries.iter().filter(|change| change.is_new).count();
        accepted.updates += 1;
        accepted.costs += applied.rhs.len() as u64;
        accepted.entries += applied.entries.len() as u64;
        accepted.new_entries += new_entries as u64;
        (self.stop, self.failure) = (None, None);
        CostVerdict::Accepted { system_version }
    }

    /// Whether an update is new and leaves reported entries alone. If not, the error is its verdict.
    fn admit(
        &mut self,
        delta: &Update,
        source: Option<&UpdateSource>,
        now: Moment,
    ) -> Result<(), CostVerdict> {
        let now = now.since(Moment::default());
        match source.map_or(Acquaintance::New, |source| self.accepted.recall(source, delta)) {
            Acquaintance::New => {
                if source.is_some_and(|source| !self.accepted.make_room(source, now)) {
                    return Err(CostVerdict::TooManyIds);
                }
                self.reports.check_update(delta).map_err(CostVerdict::Report)
            }
            Acquaintance::Accepted(system_version) => {
                Err(CostVerdict::Duplicate { system_version })
            }
            Acquaintance::NameTaken(system_version) => {
                Err(CostVerdict::NameTaken { system_version })
            }
            Acquaintance::TooOld(forgotten) => Err(CostVerdict::TooOld(forgotten)),
        }
    }

    /// Takes a report in, and gives the change that makes the next version. If there is none, the error is its verdict.
    fn merge(
        &mut self,
        report: &CostReport,
        aggregation: CostAggregation,
    ) -> Result<Update, CostVerdict> {
        let counted =
            self.reports.check(report, self.engine.order()).map_err(CostVerdict::Report)?;
        if let Some(system_version) = counted {
            return Err(CostVerdict::Duplicate { system_version });
        }
        let rows = self.reports.record(report, SystemVersion(self.engine.version() + 1));
        Ok(self.reports.merged(rows, aggregation))
    }

    /// Brings the engine back to a state that it can go on from; who had given up may try again.
    ///
    /// # Errors
    /// See [`LiveEngine::correct`].
    pub fn correct(&mut self, correction: Correction) -> Result<Corrected, StopReason> {
        let corrected = self.engine_mut().correct(correction)?;
        (self.stop, self.failure) = (None, None);
        Ok(corrected)
    }

    /// What the next piece of work would be; none where there is nothing to do before the next change, or
    /// before a set-up comes home.
    pub fn plan_next(&mut self) -> Option<Next> {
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
            let has_to_say = self.wants_certificate() || self.is_stuck();
            return has_to_say.then_some(Next { work, is_set_up: false });
        };
        let chosen = decision.offers.iter().find(|offer| offer.engine == plan.engine)?;
        Some(match chosen.set_up.nonzeros {
            0 => Next { work: chosen.step, is_set_up: false },
            // Taking the snapshot is all that is done here.
            _ if self.is_background(plan, chosen) => {
                Next { work: self.snapshot_work(), is_set_up: false }
            }
            _ => Next { work: chosen.set_up, is_set_up: true },
        })
    }

    /// Who works next. For those that work then, or keep it for them.
    fn decide(&mut self) -> Decision {
        self.decision.take().unwrap_or_else(|| {
            let offers = self.offers();
            Decision { plan: self.governor.choose(&offers), offers }
        })
    }

    /// Whether so many edits are to wait until the run under way has settled the system.
    pub fn keeps_waiting(&self, edits: usize) -> bool {
        self.hold.keeps(self.engine.version(), edits)
    }

    /// Who may work. While a set-up is out there is no other long one.
    fn offers(&self) -> Vec<Offer> {
        let mut offers = self.engine.offers();
        if self.engine.set_up_out().is_some() {
            let is_short = |offer: &Offer| {
                let at_most = self.engine.set_up_work_max(offer.engine, offer.set_up);
                let foreseen = self.governor.set_up_time(offer);
                offer.set_up.nonzeros == 0 || !scheduling::is_background(foreseen, at_most)
            };
            offers.retain(is_short);
        }
        offers
    }

    /// Whether there is time to prove a bound that is missing.
    fn wants_certificate(&self) -> bool {
        self.engine.set_up_out().is_none() && self.engine.wants_certificate()
    }

    fn is_background(&self, plan: &Plan, chosen: &Offer) -> bool {
        let at_most = self.engine.set_up_work_max(chosen.engine, chosen.set_up);
        self.engine.set_up_out().is_none()
            && chosen.set_up.nonzeros > 0
            && scheduling::is_background(plan.set_up, at_most)
            && self.engine.can_detach(chosen.engine)
    }

    /// A copy of `A` and `b`.
    fn snapshot_work(&self) -> Work {
        let nonzeros = (self.engine.nonzeros() + self.engine.order()) as u64;
        Work { nonzeros, flops: 0 }
    }

    /// Lets the engine that suits best do a piece of work, or sends its set-up out.
    pub fn work(&mut self, stopwatch: &mut Stopwatch) -> Worked {
        if self.stop.is_some() {
            return Worked::Idle;
        }
        if self.engine.is_solved_anew() {
            return self.solve_anew(stopwatch);
        }
        let was_settled = self.engine.is_settled();
        let Decision { offers, plan } = self.decide();
        let Some(plan) = plan else {
            if self.wants_certificate()
                && let Some(job) = self.engine.detach_certificate()
            {
                stopwatch.lap(self.snapshot_work());
                return Worked::Detached(Box::new(job));
            }
            return if self.is_stuck() { self.give_up() } else { Worked::Idle };
        };
        let chosen = offers.iter().find(|offer| offer.engine == plan.engine);
        if chosen.is_some_and(|chosen| self.is_background(&plan, chosen))
            && let Some(job) = self.engine.detach(plan.engine)
        {
            stopwatch.lap(self.snapshot_work());
            return Worked::Detached(Box::new(job));
        }
        let runs_ended = self.engine.runs_ended();
        let done = self.engine.work(plan.engine, plan.entries_max.min(SLICE_ENTRIES));
        self.has_run_ended |= self.engine.runs_ended() > runs_ended;
        let took = stopwatch.lap(done.work);
        self.governor.learn(&plan, &done, took);
        if !was_settled {
            let foreseen = plan.predicted.saturating_sub(plan.set_up);
            let is_settled = done.end == LiveEnd::Settled;
            self.hold.worked(self.engine.version(), foreseen, took, is_settled);
            self.drain.engine = Some(plan.engine);
            self.drain.predicted = self.drain.predicted.max(plan.predicted);
            self.drain.took += took;
            self.drain.touched_entries += done.work.nonzeros;
        }
        let LiveWork { work, end } = done;
        match end {
            LiveEnd::Settled => Worked::Settled(work),
            LiveEnd::Paused => {
                let has_moved = plan.engine != EngineName::Iteration;
                Worked::Advanced { work, has_moved }
            }
            LiveEnd::Prepared(preparation) => Worked::Prepared { preparation, took },
            LiveEnd::Failed(stop) => self.failed(plan.engine, stop, work),
        }
    }

    /// A piece of a new solve of the whole system.
    fn solve_anew(&mut self, stopwatch: &mut Stopwatch) -> Worked {
        match self.engine_mut().solve_anew(SLICE_ENTRIES) {
            SolvedAnew::Advanced(work) => {
                self.drain.took += stopwatch.lap(work);
                Worked::Advanced { work, has_moved: false }
            }
            SolvedAnew::Prepared(preparation) => {
                let took = stopwatch.lap(preparation.work);
                Worked::Prepared { preparation, took }
            }
            SolvedAnew::Settled(work) => {
                self.drain.took += stopwatch.lap(work);
                self.has_run_ended = true;
                Worked::Settled(work)
            }
            // That was an earlier version. The present one gets a solve of its own.
            SolvedAnew::Stopped(reason) if self.engine.is_solved_anew() => {
                Worked::Stuck(LiveStop::Method(reason))
            }
            SolvedAnew::Stopped(reason) => self.stop_with(LiveStop::Method(reason)),
            SolvedAnew::Refused(refusal) => self.stop_with(LiveStop::Refused(refusal)),
        }
    }

    fn stop_with(&mut self, stop: LiveStop) -> Worked {
        self.stop = Some(stop.clone());
        Worked::Stuck(stop)
    }

    /// Takes over a set-up that was made in the background, or learns that it is lost.
    pub fn take_over(&mut self, set_up: FinishedSetUp) -> Worked {
        self.decision = None;
        let FinishedSetUp { made, took } = set_up;
        let made = match made {
            Ok(made) => made,
            Err(failure) => {
                let description = format!("a set-up failed: {}", failure.message);
                self.engine.lose(&failure.message);
                let preparation = Preparation { description, work: Work::default() };
                return Worked::Prepared { preparation, took };
            }
        };
        let runs_ended = self.engine.runs_ended();
        let engine = made.engine();
        let done = self.engine.take_over(*made);
        self.has_run_ended |= self.engine.runs_ended() > runs_ended;
        match done.end {
            LiveEnd::Failed(stop) => self.failed(engine, stop, done.work),
            LiveEnd::Prepared(preparation) => {
                self.governor.learn_set_up(engine, done.work, took);
                Worked::Prepared { preparation, took }
            }
            LiveEnd::Settled | LiveEnd::Paused => {
                Worked::Advanced { work: done.work, has_moved: true }
            }
        }
    }

    /// An engine cannot go on; whether another can.
    fn failed(&mut self, engine: EngineName, stop: LiveStop, work: Work) -> Worked {
        if !matches!(self.failure, Some((EngineName::Iteration, _))) {
            self.failure = Some((engine, stop));
        }
        match self.governor.choose(&self.offers()) {
            Some(_) => Worked::Advanced { work, has_moved: true },
            None if self.is_stuck() => self.give_up(),
            None => Worked::Idle,
        }
    }

    /// Whether nothing is under way that may settle the system; for when nobody offers to work.
    fn is_stuck(&self) -> bool {
        self.engine.set_up_out().is_none() && !self.engine.is_settled()
    }

    /// Nobody offers to work, though the system is not settled.
    fn give_up(&mut self) -> Worked {
        if self.engine_mut().ask_for_new_solve() {
            return Worked::Advanced { work: Work::default(), has_moved: false };
        }
        let evidence = "no engine can work on the changed matrix".to_owned();
        let stop = match self.failure.take() {
            Some((_, stop)) => stop,
            None => LiveStop::NoRelaxationProof { evidence },
        };
        self.stop_with(stop)
    }

    /// Bytes held.
    pub fn memory_bytes(&self) -> u64 {
        self.engine.memory_bytes() + self.accepted.memory_bytes() + self.reports.memory_bytes()
    }
}

#[cfg(test)]
mod tests {
    use weir_solver::advanced::LinearSystem;
    use weir_solver::advanced::analysis::Analysis;
    use weir_solver::{Change, CsrMatrix, Options, Update};

    use super::*;
    use crate::runtime::clock::Clock;
    use crate::runtime::stopwatch::WorkCost;

    fn set_first_entry(live: &mut LiveSolve, value: f64) {
        let mut delta = Update::default();
        delta.edit_entry(0, 0, Change::Set(value), None);
        live.accept(
            SourcedDelta::new(delta, None),
            CostAggregation::default(),
            &mut Accepted::default(),
            None,
            Moment::default(),
        );
    }

    #[test]
    fn a_system_that_is_mended_while_its_failure_is_found_out_is_solved() {
        let mut stopwatch = Stopwatch::start(&Clock::system(), WorkCost::Measured);
        for steps in 0..12 {
            let system = LinearSystem::new(CsrMatrix::eye(3), vec![1.0; 3]).unwrap();
            let analysis = Analysis::of(&system);
            let engine = Engine::new(system, analysis, None, Options::default()).unwrap();
            let mut live = LiveSolve::of(engine).unwrap();
            for (value, steps) in [(0.0, steps), (2.0, 100)] {
                set_first_entry(&mut live, value);
                (0..steps).for_each(|_| drop(live.work(&mut stopwatch)));
            }
            assert!(live.engine().is_settled(), "mended after {steps} steps");
            assert!((live.engine().copy_x()[0] - 0.5).abs() < 1e-8);
        }
    }
}

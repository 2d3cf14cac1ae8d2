//! The path engine of a live system: planned and factorised when asked, then kept true by working each
//! change into the factor along its path, just before `x` is wanted. Owns where it stands, when a set-up
//! is next and when no further one is tried; the factor itself is `solver::updatable_factor`'s.

mod build;
mod dual;
mod ready;

use crate::direct;
use crate::direct::updatable::{ChangeRefusal, PathLimits, PathPlan, PathRefusal};
use crate::live::report::{LiveEnd, LiveStop, LiveWork};
use crate::live::system::since::Since;
use crate::live::system::{EntryChange, LiveSystem, RhsChange};
use crate::types::cancel::CancelToken;
use crate::types::outcome::{Preparation, Work};

pub(crate) use build::{PathParts, PathTask};
use ready::{Caught, Ready, since_factor};

/// Operations of a factorisation that a live system may ask for: some ten seconds.
const FLOPS_MAX: f64 = 3e10;

/// After a set-up that was refused or served nothing, entries that must change before another attempt;
/// twice as many after each, up to as many as `A` has, and this many again when a path has served.
const RETRY_MIN: u64 = 64;

/// The upper limit is at least this.
const RETRY_MAX_LEAST: u64 = 1_024;

/// Where the path engine stands. While it is set up in the background nothing is planned.
#[derive(Debug)]
enum PathStage {
    Unplanned,
    Planned(Box<PathPlan>),
    Ready(Box<Ready>),
    /// Not to be tried again before so many entries have changed.
    Refused {
        changed: u64,
    },
}

/// The accuracy that a solve with the factorization has to reach.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PathGoal {
    /// The residual norm that settles the system.
    pub threshold: f64,
    /// Whether the pending updates are so small that they need extra-precise refinement.
    pub is_near_floor: bool,
}

/// The path engine of a live system, or what became of it.
#[derive(Debug)]
pub(crate) struct Path {
    stage: PathStage,
    limits: PathLimits,
    retry_after: u64,
    retry_max: u64,
}

impl Path {
    /// For a matrix of so many entries.
    pub fn new(max_memory_bytes: u64, nonzeros: usize) -> Self {
        let limits = PathLimits { max_memory_bytes, flops_max: FLOPS_MAX };
        let retry_max = RETRY_MAX_LEAST.max(nonzeros as u64);
        Self { stage: PathStage::Unplanned, limits, retry_after: RETRY_MIN, retry_max }
    }

    pub fn limit_memory(&mut self, bytes_max: u64) {
        self.limits.max_memory_bytes = self.limits.max_memory_bytes.min(bytes_max.max(1));
    }

    pub fn is_ready(&self) -> bool {
        matches!(self.stage, PathStage::Ready(_))
    }

    /// Estimates `‖A⁻¹‖` with one solve. Returns 0 without a factorization.
    pub fn inverse_norm(&mut self, order: usize) -> f64 {
        let PathStage::Ready(ready) = &mut self.stage else { return 0.0 };
        direct::inverse_norm(order, |r| {
            if ready.engine.correct(r).is_err() {
                r.fill(f64::INFINITY);
            }
        })
    }

    pub fn rhs_changed(&mut self, change: &RhsChange) {
        if let PathStage::Ready(ready) = &mut self.stage {
            ready.waiting.rhs_changed(change);
        }
    }

    pub fn entry_changed(&mut self, change: &EntryChange) {
        let is_futile = match &mut self.stage {
            PathStage::Ready(ready) => {
                ready.waiting.entry_changed(change);
                ready.waiting.is_lost && !ready.has_served
            }
            PathStage::Planned(plan) => change.is_new && !plan.has_room(change.row, change.col),
            PathStage::Refused { changed } => {
                *changed += 1;
                if *changed >= self.retry_after {
                    self.stage = PathStage::Unplanned;
                }
                false
            }
            PathStage::Unplanned => false,
        };
        if is_futile {
            self.refuse();
        }
    }

    /// A set-up came to nothing. Each doubles what must change before the next, so that a storm which
    /// outruns them all pays for one as often as it has changed all of `A`.
    pub fn refuse(&mut self) {
        self.stage = PathStage::Refused { changed: 0 };
        self.retry_after = self.retry_after.saturating_mul(2).min(self.retry_max);
    }

    /// Foreseen work and set-up; none where a path is refused.
    pub fn predicted(&self, live: &LiveSystem) -> Option<(Work, Work)> {
        let (n, nonzeros) = (live.order() as u64, live.matrix().nonzeros() as u64);
        let measured = nonzeros + 4 * n;
        match &self.stage {
            PathStage::Refused { .. } => None,
            PathStage::Unplanned => {
                // About what nested dissection leaves of a plane.
                let entries = n * (2 + 2 * u64::from(n.max(2).ilog2()));
                let set_up = touching(build::PLAN_PASSES * nonzeros);
                Some((touching(entries + measured), set_up))
            }
            PathStage::Planned(plan) => {
                let forecast = plan.forecast();
                Some((touching(forecast.entries + measured), build::factorising(&forecast)))
            }
            PathStage::Ready(ready) => {
                let set_up = match ready.wants_factor() {
                    true => build::factorising(&ready.forecast),
                    false => Work::default(),
                };
                Some((touching(ready.work() + measured), set_up))
            }
        }
    }

    /// What a set-up takes at its peak beyond what is held.
    pub fn next_step_bytes(&self) -> u64 {
        match &self.stage {
            PathStage::Planned(plan) => plan.forecast().peak_bytes,
            PathStage::Ready(ready) if ready.wants_factor() => {
                ready.forecast.peak_bytes - ready.forecast.memory_bytes
            }
            PathStage::Ready(_) | PathStage::Unplanned | PathStage::Refused { .. } => 0,
        }
    }

    pub fn memory_bytes(&self) -> u64 {
        match &self.stage {
            PathStage::Ready(ready) => ready.memory_bytes(),
            PathStage::Planned(plan) => build::plan_bytes(&plan.forecast()),
            PathStage::Unplanned | PathStage::Refused { .. } => 0,
        }
    }

    /// Sets up what is missing, or works in what waits and solves; returns the residual norm where `x`
    /// moved.
    pub fn work(
        &mut self,
        live: &mut LiveSystem,
        goal: PathGoal,
        entries_max: u64,
        unwanted: &CancelToken,
    ) -> (LiveWork, Option<f64>) {
        if let Some(task) = self.take_task() {
            live.merge();
            let built = task.run(live.matrix().stored_rows(), live.rhs(), unwanted);
            return (self.install(built, None), None);
        }
        let solved = match &mut self.stage {
            PathStage::Ready(ready) => Self::solve(ready, live, goal, entries_max),
            PathStage::Refused { .. } | PathStage::Planned(_) | PathStage::Unplanned => {
                let evidence = "an attempt was refused".to_owned();
                let end = LiveEnd::Failed(LiveStop::NoPath { evidence });
                return (LiveWork { work: Work::default(), end }, None);
            }
        };
        let (done, norm) = match solved {
            Ok(Solved::Kept(done, norm)) => {
                self.has_worked(&done);
                return (done, norm);
            }
            Ok(Solved::Lost(work)) => {
                let has_served = matches!(&self.stage, PathStage::Ready(ready) if ready.has_served);
                let description = "an entry outside the fill: the path is to be planned anew";
                match has_served {
                    true => self.stage = PathStage::Unplanned,
                    false => self.refuse(),
                }
                (prepared(description.to_owned(), work), None)
            }
            Err(stop) => {
                self.refuse();
                (LiveWork { work: Work::default(), end: LiveEnd::Failed(stop) }, None)
            }
        };
        (done, norm)
    }

    fn has_worked(&mut self, done: &LiveWork) {
        if done.end == LiveEnd::Settled {
            self.retry_after = RETRY_MIN;
        }
        if matches!(&self.stage, PathStage::Ready(ready) if ready.wants_factor() && !ready.has_served)
        {
            self.refuse();
        }
    }

    fn solve(
        ready: &mut Ready,
        live: &mut LiveSystem,
        goal: PathGoal,
        entries_max: u64,
    ) -> Result<Solved, LiveStop> {
        match ready.catch_up(live, entries_max) {
            Caught::All(work) => {
                let (done, norm) = ready.settle(live, goal, work)?;
                Ok(Solved::Kept(done, norm))
            }
            Caught::Some(work) => Ok(Solved::Kept(LiveWork { work, end: LiveEnd::Paused }, None)),
            Caught::Refused(ChangeRefusal::OutsideFill { .. }, work) => Ok(Solved::Lost(work)),
            Caught::Refused(_, work) => {
                ready.waiting.lose();
                let description = "a change was refused: the path is to be factorised anew";
                Ok(Solved::Kept(prepared(description.to_owned(), work), None))
            }
        }
    }

    /// Whether something is to be set up that fits into the memory beside a snapshot.
    pub fn can_detach(&self, live: &LiveSystem, snapshot_bytes: u64) -> bool {
        let needed_bytes = match &self.stage {
            PathStage::Unplanned => build::ordering_bytes(live.order(), live.matrix().nonzeros()),
            PathStage::Planned(plan) => plan.forecast().peak_bytes,
            PathStage::Ready(ready) if ready.wants_factor() => ready.forecast.peak_bytes,
            PathStage::Ready(_) | PathStage::Refused { .. } => return false,
        };
        needed_bytes.saturating_add(snapshot_bytes) <= self.limits.max_memory_bytes
    }

    /// The set-up that is next, to be made on a snapshot, and what it has to be told of changes meanwhile. None where
    /// nothing is to be set up.
    pub fn detach(&mut self, nonzeros: usize) -> Option<(PathTask, Since)> {
        let task = self.take_task()?;
        let since = match &task {
            PathTask::Plan(_) => Since::snapshot_of(nonzeros),
            PathTask::Factor(plan) => since_factor(&plan.forecast()),
            PathTask::Renewal(_, forecast) => since_factor(forecast),
        };
        Some((task, since))
    }

    /// Takes over what was set up in the background. A factor that is behind catches up when it works;
    /// one that so much has outrun that a new factor is shorter is dropped.
    pub fn take_over(
        &mut self,
        built: Result<(PathParts, Preparation), PathRefusal>,
        since: Since,
        live: &LiveSystem,
    ) -> LiveWork {
        let is_outrun = match &built {
            Ok((PathParts::Plan(plan), _)) if since.is_lost => {
                let of_row = |row| live.matrix().row(row).map(move |(col, _)| (row, col as usize));
                !(0..live.order()).flat_map(of_row).all(|(row, col)| plan.has_room(row, col))
            }
            Ok((PathParts::Plan(plan), _)) => {
                let has_room = |&(row, col): &(u32, u32)| plan.has_room(row as usize, col as usize);
                !since.entries.keys().all(has_room)
            }
            Ok((PathParts::Factor(..), _)) => since.is_lost,
            Err(_) => false,
        };
        match built {
            Ok((_, preparation)) if is_outrun => {
                self.refuse();
                let description = "path: more has changed meanwhile than its set-up can take in";
                prepared(description.to_owned(), preparation.work)
            }
            built => self.install(built, Some(since)),
        }
    }

    fn take_task(&mut self) -> Option<PathTask> {
        match std::mem::replace(&mut self.stage, PathStage::Unplanned) {
            PathStage::Unplanned => Some(PathTask::Plan(self.limits)),
            PathStage::Planned(plan) => Some(PathTask::Factor(plan)),
            PathStage::Ready(ready) if ready.wants_factor() => {
                Some(PathTask::Renewal(ready.engine, ready.forecast))
            }
            other @ (PathStage::Ready(_) | PathStage::Refused { .. }) => {
                self.stage = other;
                None
            }
        }
    }

    fn install(
        &mut self,
        built: Result<(PathParts, Preparation), PathRefusal>,
        since: Option<Since>,
    ) -> LiveWork {
        let (parts, preparation) = match built {
            Ok(built) => built,
            Err(refusal) => {
                self.refuse();
                if refusal.is_of_pattern() {
                    self.retry_after = u64::MAX;
                }
                let end = LiveEnd::Failed(refusal.into());
                return LiveWork { work: Work::default(), end };
            }
        };
        self.stage = match parts {
            PathParts::Plan(plan) => PathStage::Planned(plan),
            PathParts::Factor(engine, forecast) => {
                let waiting = since.unwrap_or_else(|| since_factor(&forecast));
                PathStage::Ready(Box::new(Ready { engine, forecast, waiting, has_served: false }))
            }
        };
        LiveWork { work: preparation.work, end: LiveEnd::Prepared(preparation) }
    }
}

/// What became of a path that was to solve.
enum Solved {
    Kept(LiveWork, Option<f64>),
    /// An entry does not fit into the fill.
    Lost(Work),
}

fn prepared(description: String, work: Work) -> LiveWork {
    LiveWork { work, end: LiveEnd::Prepared(Preparation { description, work }) }
}

fn touching(nonzeros: u64) -> Work {
    Work { nonzeros, flops: 2 * nonzeros }
}

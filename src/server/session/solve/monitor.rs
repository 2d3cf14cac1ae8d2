//! The check of each version against the limits of its outputs.
//!
//! A version is checked once the solver has settled it or given up on it. Until then the next update
//! waits, unless the session checks only its latest state. So at most the current version is unchecked,
//! and the next owner can still check it.
//!
//! Within a quantum, the solver takes its steps between the updates, and publishes nothing. If the time
//! slice ends first, or a step needs another lane or a background setup, the remaining updates are
//! *postponed*: they return to the session's queue, and the version is solved like any other.

use std::mem::take;
use std::time::Duration;

use weir_policy::ids::SystemVersion;
use weir_policy::scheduling::{self, Lane, QuantumBudget};
use weir_protocol::alarms::{Alarm, AlarmKind, AlarmLog, Cause, CheckedVersions};
use weir_protocol::live_options::LiveOptions;
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::moment::Moment;
use weir_runtime::stopwatch::Stopwatch;
use weir_solver::advanced::{Alerts, LimitChange, SolverExt, WatchRules, Work};
use weir_solver::{LimitState, Network, OutputSelection, OutputValue};

use crate::solve::replacement::ANALYSIS_PASSES;
use crate::solve::{Arrival, Lanes, Report, Solve};

/// How long a session that checks only its latest state applies updates without a check. If they arrive
/// faster than they are solved, no version would ever settle.
const MAX_UNCHECKED_TIME: Duration = Duration::from_millis(100);

/// What the checks of a solve have found so far.
#[derive(Default)]
pub(super) struct Monitor {
    /// Whether any output had a limit at the last check, or has been given one since.
    has_limits: bool,
    states: Alerts,
    is_unsolved: bool,
    checked_version: Option<SystemVersion>,
    /// The update of the current version, while there are limits.
    cause: Option<Cause>,
    pending: Option<Precision>,
    /// When the first and the last update since the previous check were applied.
    unchecked_span: Option<(Moment, Moment)>,
    /// The alarms that the session has yet to take.
    raised: Vec<Alarm>,
}

/// How the outputs of an unchecked version must be computed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Precision {
    /// From the current `x`, in a few passes over the system.
    Iterate,
    /// As for a client's read, which may need a factorization, because `x` has left a state uncertain.
    Best,
}

/// An update that has just been applied.
pub(super) struct NewVersion<'a> {
    pub arrival: Arrival,
    pub sender: Option<&'a str>,
    pub limits: Vec<LimitChange>,
    /// Whether it has given any output a limit, including a new output.
    pub sets_limits: bool,
}

impl Monitor {
    fn is_active(&self) -> bool {
        self.has_limits || self.is_unsolved
    }

    /// Makes the current version due for another check, because `x` or the dead band has changed.
    pub(super) fn invalidate(&mut self) {
        if self.is_active() {
            self.pending = Some(Precision::Iterate);
        }
    }
}

impl Solve {
    /// Gives a live solve its `options`, and makes it check its limits, starting from the states in `log`. Call it before the
    /// first quantum.
    pub(crate) fn start_checks(&mut self, options: LiveOptions, log: &AlarmLog, time: Timestamp) {
        self.options = options;
        let version = self.system_version();
        let has_limits = self.solver.network().is_some_and(Network::has_limits);
        self.monitor = Monitor {
            // The states of outputs whose limits were removed may have yet to be cleared.
            has_limits: has_limits || !log.states().is_empty(),
            states: log.states().clone().into(),
            is_unsolved: log.is_unsolved(),
            cause: Some(log.unchecked.clone().unwrap_or(Cause::new(version, time, None))),
            ..Monitor::default()
        };
        self.monitor.invalidate();
        self.monitor.checked_version = self.monitor.pending.is_none().then_some(version);
    }

    /// Returns whether the session has limits to check.
    pub(crate) fn has_checks(&self) -> bool {
        self.monitor.is_active()
    }

    /// Returns whether each update must wait for the check of the version before it.
    pub(crate) fn checks_every_version(&self) -> bool {
        self.has_checks() && self.options.alarms.versions == CheckedVersions::All
    }

    /// Returns whether the next update must wait, because the current version is unchecked.
    pub(crate) fn awaits_check(&self) -> bool {
        let is_overdue = |(first, last): (Moment, Moment)| last.since(first) >= MAX_UNCHECKED_TIME;
        let must_check =
            self.checks_every_version() || self.monitor.unchecked_span.is_some_and(is_overdue);
        must_check && self.monitor.pending.is_some()
    }

    /// Returns the latest version that has been checked, or that needs no check.
    pub(crate) fn checked_version(&self) -> Option<SystemVersion> {
        self.monitor.checked_version
    }

    /// Returns the update of the current version, if the next owner would have to check that. It would also
    /// have to find the delayed alarms again, of which the oldest is from the version `delayed_since`.
    pub(crate) fn unchecked_cause(&self, delayed_since: Option<SystemVersion>) -> Option<Cause> {
        let is_unchecked = self.monitor.pending.is_some() || delayed_since.is_some();
        let cause = self.monitor.cause.as_ref().filter(|_| is_unchecked)?.clone();
        Some(match delayed_since {
            // Other senders have caused some of those alarms.
            Some(first) if first < cause.version => {
                Cause { source: None, earliest: Some(first), ..cause }
            }
            Some(_) | None => cause,
        })
    }

    /// Takes the alarms since the last call. They have no IDs yet.
    pub(crate) fn take_alarms(&mut self) -> Vec<Alarm> {
        take(&mut self.monitor.raised)
    }

    /// Raises the alarms for the limits that an update has changed, and makes its version due for a check.
    pub(super) fn monitor_version(&mut self, update: NewVersion<'_>) {
        let version = self.system_version();
        let monitor = &mut self.monitor;
        monitor.has_limits |= update.sets_limits;
        if !monitor.is_active() {
            monitor.checked_version = Some(version);
            return;
        }

        let Arrival { now, wall_time } = update.arrival;
        let first = monitor.unchecked_span.map_or(now, |(first, _)| first);
        monitor.unchecked_span = Some((first, now));

        let cause = Cause::new(version, wall_time, update.sender.map(str::to_owned));
        let alarms = update.limits.into_iter().map(|change| Alarm::of_limit(change, cause.clone()));
        monitor.raised.extend(alarms);

        let skipped = monitor.pending.and(monitor.cause.as_ref()).map(Cause::first_version);
        monitor.cause = Some(Cause { earliest: skipped, ..cause });
        monitor.pending = Some(Precision::Iterate);
    }

    /// Returns the predicted work of the check that is due, if any.
    pub(super) fn check_work(&self) -> Option<Work> {
        let nonzeros = match self.due_check()? {
            Precision::Iterate => self.copy_work(),
            Precision::Best => ANALYSIS_PASSES * self.copy_work(),
        };
        Some(Work { nonzeros, flops: 2 * nonzeros })
    }

    fn due_check(&self) -> Option<Precision> {
        // A solver that has given up can still succeed, for example with more memory.
        let recheck = self.monitor.is_unsolved && self.solver.is_settled();
        let precision = self.monitor.pending.or(recheck.then_some(Precision::Iterate))?;

        let state = self.solver.state();
        if !state.is_live {
            None
        } else if self.solver.is_settled() {
            Some(precision)
        } else {
            (state.has_failed && self.solver.next().is_none()).then_some(Precision::Best)
        }
    }

    /// Checks the current version if that is due, and if this worker's lane allows it.
    pub(super) fn check_if_due(&mut self, budget: &QuantumBudget, stopwatch: &mut Stopwatch) {
        let is_allowed = |work: &Work| {
            let lane = budget.lane.max(Lane::Short);
            budget.allows(*work, false) && scheduling::lane_for_step(*work) <= lane
        };

        while self.check_work().is_some_and(|work| is_allowed(&work)) {
            let outputs = match self.due_check() {
                Some(Precision::Best) => Some(self.best_outputs()),
                _ => self.certain_outputs(),
            };
            stopwatch.lap(Work { nonzeros: self.copy_work(), flops: 2 * self.copy_work() });
            match outputs {
                Some(outputs) => self.raise_alarms(&outputs),
                None => self.monitor.pending = Some(Precision::Best),
            }
        }
    }

    /// Returns the outputs whose state may have changed, unless the current `x` leaves any uncertain.
    fn certain_outputs(&mut self) -> Option<Vec<OutputValue>> {
        let outputs = self.solver.screen_limits(&self.monitor.states);
        outputs.iter().all(|output| output.state != LimitState::Uncertain).then_some(outputs)
    }

    /// Returns the outputs with the smallest bounds that can be computed.
    fn best_outputs(&mut self) -> Vec<OutputValue> {
        let best = self.solver.outputs_within(&OutputSelection::Limited, self.max_output_bytes());
        // The wider bounds are true as well.
        best.unwrap_or_else(|_| self.solver.screen_limits(&self.monitor.states))
    }

    /// Completes the check of the current version, which has these `outputs`.
    fn raise_alarms(&mut self, outputs: &[OutputValue]) {
        let is_unsolved = !self.solver.is_settled();
        let doubtful_inputs = self.doubtful_inputs();
        let version = self.system_version();
        let monitor = &mut self.monitor;
        let cause = monitor.cause.clone().expect("a version with limits has a cause");

        if is_unsolved && !monitor.is_unsolved {
            let detail = self.solver.error().map(|error| error.to_string());
            monitor
                .raised
                .push(Alarm { detail, ..Alarm::new(AlarmKind::NoSolution, cause.clone()) });
        } else if !is_unsolved && monitor.is_unsolved {
            monitor.raised.push(Alarm::new(AlarmKind::Solved, cause.clone()));
        }

        let dead_band = self.options.alarms.dead_band;
        let rules = WatchRules { reports_only_changes: true, dead_band, defers_uncertainty: false };
        let changes = monitor.states.observe(outputs, rules).outputs.into_iter();
        let alarm = |output| Alarm { doubtful_inputs, ..Alarm::of_state(output, cause.clone()) };
        monitor.raised.extend(changes.map(alarm));

        monitor.is_unsolved = is_unsolved;
        monitor.has_limits = self.solver.network().is_some_and(Network::has_limits);
        monitor.checked_version = Some(version);
        monitor.pending = None;
        monitor.unchecked_span = None;
    }

    /// Solves and checks the current version on this thread, if the next update must wait for that.
    pub(crate) fn check_before_update(&mut self) {
        if self.awaits_check() {
            // A failure becomes an alarm.
            let is_solved = self.solver.settle().is_ok();
            let certain = if is_solved { self.certain_outputs() } else { None };
            let outputs = certain.unwrap_or_else(|| self.best_outputs());
            self.raise_alarms(&outputs);
        }
    }

    /// Solves and checks the current version between two updates of a quantum. Returns whether the next
    /// one may be applied.
    pub(super) fn check_between_updates(
        &mut self,
        lanes: Lanes,
        budget: &QuantumBudget,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> bool {
        while !self.solver.is_settled() {
            let may_step = self.solver.next().is_some()
                && self.setup_job.is_none()
                && !budget.is_exhausted(stopwatch.elapsed(), true)
                && !self.has_become_heavy(lanes)
                && self.may_step(budget);
            // A failure is published, and the frames of a quantum describe its last version.
            if !may_step || !self.step_unpublished(stopwatch, reports) {
                return false;
            }
        }

        self.check_if_due(budget, stopwatch);
        !self.awaits_check() && !budget.is_exhausted(stopwatch.elapsed(), true)
    }
}

//! Minimizes a failing run by removing faults, clients and updates, and by shrinking storms, for as
//! long as the same invariant is violated.
//!
//! The method is delta debugging (A. Zeller and R. Hildebrandt 2002, Simplifying and isolating
//! failure-inducing input). It works only because the random choices for one session or fault are
//! independent of all others.

use std::time::Duration;

use weir_policy::invariants::Invariant;
use weir_runtime::seeded_bug::SeededBug;

use crate::checks::findings::Violation;
use crate::runner::{self, RunError};
use crate::scenario::Scenario;
use crate::scenario::duration::ScenarioDuration;
use crate::scenario::faults::FaultPlan;
use crate::trace::frame_format::counted;

/// Maximum number of simulation runs spent on shrinking one failing scenario.
const MAX_RUNS: usize = 400;

/// The simulated time limits to try, shortest first, when shrinking a failing scenario. The first
/// that still reproduces the violation is used.
const TIME_LIMITS: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(10), Duration::from_secs(60)];

/// The smallest scenario found that violates the same invariant as the original.
#[derive(Debug, Clone, PartialEq)]
pub struct MinimalCase {
    /// The minimized scenario, with a fixed node count and no random faults.
    pub scenario: Scenario,
    pub violation: Violation,
    /// Number of simulation runs that were spent on shrinking the failing scenario.
    pub runs: usize,
    /// Number of injected faults in the failing scenario before it was shrunk.
    pub faults_before: usize,
    pub clients_before: usize,
}

impl MinimalCase {
    /// Describes a minimized failing scenario in a few sentences: the faults that remain, the
    /// invariant that was violated, and how many of the original faults and clients reproduce it.
    pub fn summary(&self) -> String {
        let Self { scenario, violation, faults_before, clients_before, .. } = self;
        let prefix = match scenario.faults.as_slice() {
            [] => "Without any fault".to_owned(),
            faults => {
                let descriptions: Vec<String> = faults.iter().map(describe_fault).collect();
                format!("After {}", descriptions.join(", then "))
            }
        };
        let clients: Vec<&str> =
            scenario.sessions.iter().map(|session| session.name.as_str()).collect();
        let Violation { invariant, source, detail, .. } = violation;
        format!(
            "{prefix}, {invariant} was violated for {source}: {detail}. {} Reproduced with {} of \
             {} and {} of {} ({}).",
            invariant.description(),
            scenario.faults.len(),
            counted(*faults_before as u64, "fault", "faults"),
            clients.len(),
            counted(*clients_before as u64, "client", "clients"),
            clients.join(", "),
        )
    }
}

fn describe_fault(fault: &FaultPlan) -> String {
    let FaultPlan { at, kind, peer, duration, .. } = fault;
    let mut text = kind.as_str().replace('_', " ");
    if let Some(storm) = fault.storm() {
        text += &format!(" of {}", counted(storm.count(), "update", "updates"));
    } else if kind.is_of_clients() {
        text += &format!(" of agent-{}", fault.agent());
    } else if fault.node() != 0 {
        text += &format!(" on node-{}", fault.node());
    }

    if let Some(peer) = peer {
        text += &format!(" toward node-{peer}");
    }
    text += &format!(" at {at}");
    if !duration.is_zero() {
        text += &format!(" for {duration}");
    }
    text
}

/// Shrinks a failing simulation of `scenario` with `seed` by removing faults, clients and updates
/// while the same invariant is still violated. Returns `None` if there is no violation. Needs at
/// most a few hundred runs.
///
/// # Errors
/// Same as [`runner::run`].
pub fn minimize(
    scenario: &Scenario,
    seed: u64,
    bug: Option<SeededBug>,
) -> Result<Option<MinimalCase>, RunError> {
    let violations = runner::check(scenario, seed, bug)?;
    let Some(violation) = violations.into_iter().next() else { return Ok(None) };

    // The objectives describe the whole scenario, and may name sessions that are removed.
    let planned = Scenario { objectives: vec![], ..scenario.instantiate(seed) };
    let faults_before = planned.faults.len();
    let clients_before = planned.sessions.len();
    let invariant = violation.invariant;
    let mut minimizer = Minimizer {
        seed,
        bug,
        invariant,
        scenario: planned,
        violation,
        runs: 1,
        made_progress: true,
    };

    while std::mem::take(&mut minimizer.made_progress) {
        minimizer.shrink_time_limit()?;
        minimizer.remove_faults()?;
        minimizer.remove_clients()?;
        minimizer.shrink_updates()?;
        minimizer.shrink_storms()?;
        minimizer.shorten_faults()?;
    }

    let Minimizer { scenario, violation, runs, .. } = minimizer;
    Ok(Some(MinimalCase { scenario, violation, runs, faults_before, clients_before }))
}

struct Minimizer {
    seed: u64,
    bug: Option<SeededBug>,
    invariant: Invariant,
    /// The smallest failing scenario so far.
    scenario: Scenario,
    violation: Violation,
    runs: usize,
    made_progress: bool,
}

impl Minimizer {
    /// Applies `change` to the scenario if the same invariant is still violated afterward, and
    /// returns whether it did. Applies nothing after `MAX_RUNS` runs.
    fn attempt(&mut self, change: impl FnOnce(&mut Scenario)) -> Result<bool, RunError> {
        let mut candidate = self.scenario.clone();
        change(&mut candidate);
        if self.runs >= MAX_RUNS || candidate == self.scenario || candidate.validate().is_err() {
            return Ok(false);
        }

        self.runs += 1;
        let violations = match self.invariant {
            Invariant::RunsAreDeterministic => runner::check(&candidate, self.seed, self.bug)?,
            _ => runner::run_with_bug(&candidate, self.seed, self.bug)?.findings.violations,
        };
        let same = violations.into_iter().find(|found| found.invariant == self.invariant);
        let Some(violation) = same else { return Ok(false) };

        self.scenario = candidate;
        self.violation = violation;
        self.made_progress = true;
        Ok(true)
    }

    /// Lowers the time limit, because a client that is never served makes every run last until that
    /// limit.
    fn shrink_time_limit(&mut self) -> Result<(), RunError> {
        for limit in TIME_LIMITS.map(ScenarioDuration) {
            if limit < self.scenario.time_limit
                && self.leaves_time(limit)?
                && self.attempt(|scenario| scenario.time_limit = limit)?
            {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether `time_limit` is long enough for the clients of a correct run, so that it is not
    /// itself the cause of a violation.
    fn leaves_time(&self, time_limit: ScenarioDuration) -> Result<bool, RunError> {
        if !matches!(self.invariant, Invariant::ClientsAreServed | Invariant::ExpectationsAreMet) {
            return Ok(true);
        }

        // A correct run has no seeded bug. If there is none to begin with, it has no faults.
        let faults = if self.bug.is_some() { self.scenario.faults.clone() } else { vec![] };
        let correct = Scenario { time_limit, faults, ..self.scenario.clone() };
        let last_fault =
            self.scenario.faults.iter().map(|fault| fault.at.0 + fault.duration.0).max();
        let outcome = runner::run(&correct, self.seed)?;
        let needed = 2 * (outcome.elapsed + last_fault.unwrap_or_default());
        Ok(outcome.findings.violations.is_empty() && needed < time_limit.0)
    }

    /// Removes the faults that a failing scenario does not need to reproduce its violation: tries
    /// all of them, then halves, quarters and so on down to single faults.
    fn remove_faults(&mut self) -> Result<(), RunError> {
        let mut length = self.scenario.faults.len();
        while length > 0 {
            let mut from = 0;
            while from < self.scenario.faults.len() {
                let to = (from + length).min(self.scenario.faults.len());
                if !self.attempt(|scenario| drop(scenario.faults.drain(from..to)))? {
                    from = to;
                }
            }
            length /= 2;
        }
        Ok(())
    }

    fn remove_clients(&mut self) -> Result<(), RunError> {
        let mut index = 0;
        while index < self.scenario.sessions.len() && self.scenario.sessions.len() > 1 {
            if !self.attempt(|scenario| drop(scenario.sessions.remove(index)))? {
                index += 1;
            }
        }
        Ok(())
    }

    fn shrink_updates(&mut self) -> Result<(), RunError> {
        for index in 0..self.scenario.sessions.len() {
            self.attempt(|scenario| scenario.sessions[index].memory_faults.clear())?;
            let Some(costs) = self.scenario.sessions[index].costs else { continue };
            for updates in [1, costs.updates / 2, costs.updates - 1] {
                let fewer = |scenario: &mut Scenario| {
                    let costs = scenario.sessions[index].costs.as_mut();
                    costs.expect("the session has `costs`").updates = updates.max(1);
                };
                if self.attempt(fewer)? {
                    break;
                }
            }
            if self.scenario.sessions[index].is_network() {
                continue;
            }
            self.attempt(|scenario| {
                let costs =
                    scenario.sessions[index].costs.as_mut().expect("the session has `costs`");
                costs.costs = 1;
                costs.entries = 0;
            })?;
        }
        Ok(())
    }

    /// Gives each storm a constant rate, fewer senders and a lower rate. Its duration shrinks like that
    /// of any fault.
    fn shrink_storms(&mut self) -> Result<(), RunError> {
        let simplifications: [fn(&mut FaultPlan); 5] = [
            |storm| storm.ramp_to = None,
            |storm| storm.burst = None,
            |storm| {
                storm.senders = storm.senders.map(|senders| senders / 2).filter(|half| *half > 1)
            },
            |storm| {
                storm.costs = None;
                storm.entries = None;
            },
            |storm| storm.rate = storm.rate.map(|rate| rate / 2),
        ];
        for index in 0..self.scenario.faults.len() {
            for simplify in simplifications {
                self.attempt(|scenario| simplify(&mut scenario.faults[index]))?;
            }
        }
        Ok(())
    }

    fn shorten_faults(&mut self) -> Result<(), RunError> {
        for index in 0..self.scenario.faults.len() {
            let duration = self.scenario.faults[index].duration.0;
            for shorter in [Duration::ZERO, duration / 2] {
                let shorter = round_down(shorter, 100);
                if self.attempt(|scenario| scenario.faults[index].duration = shorter)? {
                    break;
                }
            }

            let start = self.scenario.faults[index].at.0;
            for unit_micros in [1_000, 100] {
                let rounded = round_down(start, unit_micros);
                if self.attempt(|scenario| scenario.faults[index].at = rounded)? {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// Rounds `time` down to a multiple of `unit_micros` microseconds, which is easier to read.
fn round_down(time: Duration, unit_micros: u64) -> ScenarioDuration {
    let micros = time.as_micros() as u64;
    ScenarioDuration(Duration::from_micros(micros / unit_micros * unit_micros))
}

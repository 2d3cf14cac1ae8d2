//! Makes a world in which something does not hold smaller: leaves out faults, clients and updates for as long
//! as the same thing does not hold, so that what is left is what it takes (delta debugging: A. Zeller and
//! R. Hildebrandt 2002, Simplifying and isolating failure-inducing input).
//!
//! This works only because the draws for one session or fault do not depend on which others there are.

use std::time::Duration;

use crate::policy::invariants::Invariant;
use crate::runtime::seeded_bug::SeededBug;
use crate::simulation::duration::ScenarioDuration;
use crate::simulation::faults::NodeFault;
use crate::simulation::findings::Violation;
use crate::simulation::runner::{self, RunError};
use crate::simulation::scenario::Scenario;

/// Worlds that are run to make one smaller.
const MAX_RUNS: usize = 400;

/// Time limits that are tried in place of longer ones.
const TIME_LIMITS: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(10), Duration::from_secs(60)];

/// The smallest world that was found in which the same thing does not hold.
#[derive(Debug, Clone, PartialEq)]
pub struct MinimalCase {
    /// Its nodes and faults are all planned, none is drawn.
    pub scenario: Scenario,
    pub violation: Violation,
    /// Worlds that were run to find it.
    pub runs: usize,
    /// Faults and clients of the world that it was made from.
    faults_before: usize,
    clients_before: usize,
}

impl MinimalCase {
    /// What happened, in a few sentences.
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
        let Violation { invariant, source, detail } = violation;
        format!(
            "{prefix}, {invariant} does not hold for {source}: {detail}. {} It takes {} of {} faults \
             and {} of {} clients ({}).",
            invariant.description(),
            scenario.faults.len(),
            faults_before,
            clients.len(),
            clients_before,
            clients.join(", "),
        )
    }
}

fn describe_fault(fault: &NodeFault) -> String {
    let NodeFault { node, at, kind, peer, duration } = fault;
    let kind = kind.as_str().replace('_', " ");
    let kind = if *node == 0 { kind } else { format!("{kind} of node-{node}") };
    let kind = kind + &peer.map_or(String::new(), |peer| format!(" towards node-{peer}"));
    match duration.is_zero() {
        true => format!("{kind} at {at}"),
        false => format!("{kind} at {at} for {duration}"),
    }
}

/// Makes the world of `scenario` and `seed` smaller; none where everything holds in it. Takes some hundred
/// worlds.
///
/// # Errors
/// As [`runner::run`].
pub fn minimize(
    scenario: &Scenario,
    seed: u64,
    bug: Option<SeededBug>,
) -> Result<Option<MinimalCase>, RunError> {
    let violations = runner::check(scenario, seed, bug)?;
    let Some(violation) = violations.into_iter().next() else { return Ok(None) };
    let planned = scenario.instantiate(seed);
    let (faults_before, clients_before) = (planned.faults.len(), planned.sessions.len());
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
        minimizer.shorten_faults()?;
    }
    let Minimizer { scenario, violation, runs, .. } = minimizer;
    Ok(Some(MinimalCase { scenario, violation, runs, faults_before, clients_before }))
}

struct Minimizer {
    seed: u64,
    bug: Option<SeededBug>,
    invariant: Invariant,
    /// The smallest so far.
    scenario: Scenario,
    violation: Violation,
    runs: usize,
    made_progress: bool,
}

impl Minimizer {
    /// Takes the change if the same thing does not hold with it.
    fn attempt(&mut self, change: impl FnOnce(&mut Scenario)) -> Result<bool, RunError> {
        let mut candidate = self.scenario.clone();
        change(&mut candidate);
        if self.runs >= MAX_RUNS || candidate == self.scenario {
            return Ok(false);
        }
        self.runs += 1;
        let violations = match self.invariant {
            Invariant::RunsAreDeterministic => runner::check(&candidate, self.seed, self.bug)?,
            _ => runner::run_with_bug(&candidate, self.seed, self.bug)?.findings.violations,
        };
        let same = violations.into_iter().find(|found| found.invariant == self.invariant);
        let Some(violation) = same else { return Ok(false) };
        (self.scenario, self.violation, self.made_progress) = (candidate, violation, true);
        Ok(true)
    }

    /// A client that is never served costs a world all of its time.
    fn shrink_time_limit(&mut self) -> Result<(), RunError> {
        for limit in TIME_LIMITS.map(ScenarioDuration) {
            if limit < self.scenario.time_limit
                && self.attempt(|scenario| scenario.time_limit = limit)?
            {
                break;
            }
        }
        Ok(())
    }

    /// Halves first, then quarters, down to single ones.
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
                    costs.expect("it has").updates = updates.max(1);
                };
                if self.attempt(fewer)? {
                    break;
                }
            }
            self.attempt(|scenario| {
                let costs = scenario.sessions[index].costs.as_mut().expect("it has");
                (costs.costs, costs.entries) = (1, 0);
            })?;
        }
        Ok(())
    }

    fn shorten_faults(&mut self) -> Result<(), RunError> {
        for index in 0..self.scenario.faults.len() {
            let duration = self.scenario.faults[index].duration.0;
            for shorter in [Duration::ZERO, duration / 2] {
                // Whole tenths of a millisecond are easier to read.
                let shorter = Duration::from_micros(shorter.as_micros() as u64 / 100 * 100);
                if self.attempt(|scenario| {
                    scenario.faults[index].duration = ScenarioDuration(shorter)
                })? {
                    break;
                }
            }
            let start = self.scenario.faults[index].at.0.as_micros() as u64;
            for granularity in [1_000, 100] {
                let start = Duration::from_micros(start / granularity * granularity);
                if self.attempt(|scenario| scenario.faults[index].at = ScenarioDuration(start))? {
                    break;
                }
            }
        }
        Ok(())
    }
}

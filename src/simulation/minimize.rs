//! Makes a world in which something does not hold smaller: leaves out faults, clients and updates for as long
//! as the same thing does not hold, so that what is left is what it takes (delta debugging: A. Zeller and
//! R. Hildebrandt 2002, Simplifying and isolating failure-inducing input).
//!
//! This works only because the draws for one session or fault do not depend on which others there are.

use std::time::Duration;

use crate::policy::invariants::Invariant;
use crate::runtime::mistake::Mistake;
use crate::simulation::duration::ScenarioDuration;
use crate::simulation::faults::NodeFault;
use crate::simulation::findings::Violation;
use crate::simulation::scenario::Scenario;
use crate::simulation::world::{self, WorldError};

/// Worlds that are run to make one smaller.
const WORLDS_MAX: usize = 400;

/// Time limits that are tried in place of longer ones.
const TIME_LIMITS: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(10), Duration::from_secs(60)];

/// The smallest world that was found in which the same thing does not hold.
#[derive(Debug, Clone, PartialEq)]
pub struct Minimal {
    /// Its nodes and faults are all planned, none is drawn.
    pub scenario: Scenario,
    pub violation: Violation,
    /// Worlds that were run to find it.
    pub worlds: usize,
    /// Faults and clients of the world that it was made from.
    faults_before: usize,
    clients_before: usize,
}

impl Minimal {
    /// What happened, in a few sentences.
    pub fn story(&self) -> String {
        let Self { scenario, violation, faults_before, clients_before, .. } = self;
        let befallen = match scenario.faults.as_slice() {
            [] => "Without any fault".to_owned(),
            faults => {
                let told: Vec<String> = faults.iter().map(tell).collect();
                format!("After {}", told.join(", then "))
            }
        };
        let clients: Vec<&str> =
            scenario.sessions.iter().map(|session| session.name.as_str()).collect();
        let Violation { invariant, who, detail } = violation;
        format!(
            "{befallen}, {invariant} does not hold for {who}: {detail}. {} It takes {} of {} faults \
             and {} of {} clients ({}).",
            invariant.sentence(),
            scenario.faults.len(),
            faults_before,
            clients.len(),
            clients_before,
            clients.join(", "),
        )
    }
}

fn tell(fault: &NodeFault) -> String {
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
/// As [`world::run`].
pub fn minimize(
    scenario: &Scenario,
    seed: u64,
    mistake: Option<Mistake>,
) -> Result<Option<Minimal>, WorldError> {
    let violations = world::judge(scenario, seed, mistake)?;
    let Some(violation) = violations.into_iter().next() else { return Ok(None) };
    let planned = scenario.drawn(seed);
    let (faults_before, clients_before) = (planned.faults.len(), planned.sessions.len());
    let invariant = violation.invariant;
    let mut search = Search {
        seed,
        mistake,
        invariant,
        scenario: planned,
        violation,
        worlds: 1,
        has_gained: true,
    };
    while std::mem::take(&mut search.has_gained) {
        search.hurry()?;
        search.leave_out_faults()?;
        search.leave_out_clients()?;
        search.send_less()?;
        search.shorten_faults()?;
    }
    let Search { scenario, violation, worlds, .. } = search;
    Ok(Some(Minimal { scenario, violation, worlds, faults_before, clients_before }))
}

struct Search {
    seed: u64,
    mistake: Option<Mistake>,
    invariant: Invariant,
    /// The smallest so far.
    scenario: Scenario,
    violation: Violation,
    worlds: usize,
    has_gained: bool,
}

impl Search {
    /// Takes the change if the same thing does not hold with it.
    fn attempt(&mut self, change: impl FnOnce(&mut Scenario)) -> Result<bool, WorldError> {
        let mut candidate = self.scenario.clone();
        change(&mut candidate);
        if self.worlds >= WORLDS_MAX || candidate == self.scenario {
            return Ok(false);
        }
        self.worlds += 1;
        let violations = match self.invariant {
            Invariant::WorldsRepeat => world::judge(&candidate, self.seed, self.mistake)?,
            _ => world::run_wrong(&candidate, self.seed, self.mistake)?.findings.violations,
        };
        let same = violations.into_iter().find(|found| found.invariant == self.invariant);
        let Some(violation) = same else { return Ok(false) };
        (self.scenario, self.violation, self.has_gained) = (candidate, violation, true);
        Ok(true)
    }

    /// A client that is never served costs a world all of its time.
    fn hurry(&mut self) -> Result<(), WorldError> {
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
    fn leave_out_faults(&mut self) -> Result<(), WorldError> {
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

    fn leave_out_clients(&mut self) -> Result<(), WorldError> {
        let mut at = 0;
        while at < self.scenario.sessions.len() && self.scenario.sessions.len() > 1 {
            if !self.attempt(|scenario| drop(scenario.sessions.remove(at)))? {
                at += 1;
            }
        }
        Ok(())
    }

    fn send_less(&mut self) -> Result<(), WorldError> {
        for at in 0..self.scenario.sessions.len() {
            self.attempt(|scenario| scenario.sessions[at].memory_faults.clear())?;
            let Some(costs) = self.scenario.sessions[at].costs else { continue };
            for updates in [1, costs.updates / 2, costs.updates - 1] {
                let fewer = |scenario: &mut Scenario| {
                    let costs = scenario.sessions[at].costs.as_mut();
                    costs.expect("it has").updates = updates.max(1);
                };
                if self.attempt(fewer)? {
                    break;
                }
            }
            self.attempt(|scenario| {
                let costs = scenario.sessions[at].costs.as_mut().expect("it has");
                (costs.costs, costs.entries) = (1, 0);
            })?;
        }
        Ok(())
    }

    fn shorten_faults(&mut self) -> Result<(), WorldError> {
        for at in 0..self.scenario.faults.len() {
            let lasts = self.scenario.faults[at].duration.0;
            for shorter in [Duration::ZERO, lasts / 2] {
                // Whole tenths of a millisecond are easier to read.
                let shorter = Duration::from_micros(shorter.as_micros() as u64 / 100 * 100);
                if self
                    .attempt(|scenario| scenario.faults[at].duration = ScenarioDuration(shorter))?
                {
                    break;
                }
            }
            let begins = self.scenario.faults[at].at.0.as_micros() as u64;
            for grain in [1_000, 100] {
                let begins = Duration::from_micros(begins / grain * grain);
                if self.attempt(|scenario| scenario.faults[at].at = ScenarioDuration(begins))? {
                    break;
                }
            }
        }
        Ok(())
    }
}

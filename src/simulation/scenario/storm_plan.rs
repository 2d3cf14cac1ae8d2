//! The settings of a cost storm, the times at which its updates are due, and random storms.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scenario::duration::ScenarioDuration;
use crate::scenario::faults::{FaultKind, FaultPlan};
use crate::scenario::session_plan::{SessionPlan, is_user_of};

/// Maximum number of updates in all storms of a run. A session remembers at least so many update IDs,
/// so the checker can always ask whether an update was applied.
pub(crate) const MAX_STORM_UPDATES: u64 = 500_000;
const MAX_SENDERS: u32 = 1_000;
/// A longer line would be parsed on another thread, outside virtual time.
const MAX_EDITS: u32 = 1_000;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);
const DEFAULT_DRAIN_TIME: Duration = Duration::from_secs(5);

/// A `cost_storm` fault with its defaults filled in. [`FaultPlan`] describes the fields.
#[derive(Debug, Clone, PartialEq)]
pub struct StormPlan {
    pub at: Duration,
    pub duration: Duration,
    pub session: Option<String>,
    pub node: Option<u16>,
    pub rate: u32,
    pub ramp_to: u32,
    pub burst: u32,
    pub senders: u32,
    pub costs: u32,
    pub entries: u32,
    pub verifications: u32,
    pub timeout: Duration,
    pub drains_within: Duration,
}

impl FaultPlan {
    /// Returns the settings of a `cost_storm`, or `None` for any other fault.
    pub fn storm(&self) -> Option<StormPlan> {
        let rate = self.rate.unwrap_or(0);
        let default_costs = if self.entries.is_some() { 0 } else { 1 };
        (self.kind == FaultKind::CostStorm).then(|| StormPlan {
            at: self.at.0,
            duration: self.duration.0,
            session: self.session.clone(),
            node: self.node,
            rate,
            ramp_to: self.ramp_to.unwrap_or(rate),
            burst: self.burst.unwrap_or(1),
            senders: self.senders.unwrap_or(1),
            costs: self.costs.unwrap_or(default_costs),
            entries: self.entries.unwrap_or(0),
            verifications: self.verifications.unwrap_or(0),
            timeout: self.timeout.map_or(DEFAULT_TIMEOUT, |timeout| timeout.0),
            drains_within: self.drains_within.map_or(DEFAULT_DRAIN_TIME, |limit| limit.0),
        })
    }
}

impl StormPlan {
    /// Returns the number of updates.
    pub fn count(&self) -> u64 {
        let mean_rate = (f64::from(self.rate) + f64::from(self.ramp_to)) / 2.0;
        (mean_rate * self.duration.as_secs_f64()).round() as u64
    }

    pub(crate) fn verification_count(&self) -> u64 {
        (f64::from(self.verifications) * self.duration.as_secs_f64()).round() as u64
    }

    /// Returns the number of updates and verification requests.
    pub(crate) fn request_count(&self) -> u64 {
        self.count() + self.verification_count()
    }

    /// Returns the time from the start of the storm until the update with this zero-based `number` is
    /// due.
    pub(crate) fn due_after(&self, number: u64) -> Duration {
        // The number of updates in the bursts before this one.
        let earlier = (number - number % u64::from(self.burst)) as f64;
        if earlier == 0.0 {
            return Duration::ZERO;
        }

        // Solve `rate t + slope t² / 2 = earlier` in the form that also holds for a slope of zero.
        let rate = f64::from(self.rate);
        let slope = (f64::from(self.ramp_to) - rate) / self.duration.as_secs_f64();
        let final_rate = (rate * rate + 2.0 * slope * earlier).max(0.0).sqrt();
        Duration::from_secs_f64(2.0 * earlier / (rate + final_rate))
    }

    /// Returns whether the storm updates `session`.
    pub(crate) fn targets(&self, session: &SessionPlan) -> bool {
        let is_named = self.session.as_ref().is_none_or(|name| is_user_of(&session.name, name));
        is_named && session.accepts_storms()
    }

    /// Returns what the storm lacks to be valid.
    pub(crate) fn unmet_requirement(&self) -> Option<&'static str> {
        if self.count() == 0 {
            Some(
                "a `rate` in updates per second and a `duration` that give at least one update, such \
                 as `rate: 1000, duration: 500 ms`",
            )
        } else if !(1..=MAX_SENDERS).contains(&self.senders) {
            Some("1 to 1,000 `senders`")
        } else if self.burst == 0 {
            Some("a `burst` of at least 1")
        } else if !(1..=MAX_EDITS).contains(&self.costs.saturating_add(self.entries)) {
            Some("1 to 1,000 `costs` and `entries` in all")
        } else {
            None
        }
    }
}

/// Cost storms generated from the seed. Each has a random session among those with `costs` or
/// `agents`, so the scenario needs one. Each has a random shape and up to four senders.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RandomStorms {
    /// Maximum number of storms. A run has at least one.
    pub max_count: u32,
    /// Latest simulated time at which a storm may start.
    pub within: ScenarioDuration,
    /// Maximum duration of a storm. The minimum is a quarter of it.
    pub duration: ScenarioDuration,
    /// Maximum rate in updates per second. The minimum is a quarter of it.
    pub rate: u32,
}

impl RandomStorms {
    /// Returns the number of updates in the largest storm.
    pub(crate) fn max_updates(&self) -> u64 {
        (f64::from(self.rate) * self.duration.0.as_secs_f64()).ceil() as u64
    }

    pub(crate) fn sample(
        &self,
        nodes: u16,
        sessions: &[SessionPlan],
        rng: &mut ChaCha8Rng,
    ) -> Vec<FaultPlan> {
        let targets =
            Vec::from_iter(sessions.iter().filter(|session| session.accepts_random_storms()));
        let count = rng.random_range(1..=self.max_count);
        let storms = (0..count).map(|_| self.sample_one(nodes, &targets, rng));
        storms.filter(|fault| fault.storm().is_some_and(|storm| storm.count() > 0)).collect()
    }

    fn sample_one(&self, nodes: u16, targets: &[&SessionPlan], rng: &mut ChaCha8Rng) -> FaultPlan {
        let at = self.within.scaled(rng.random());
        let rate = rng.random_range(self.rate / 4..=self.rate);
        let (costs, entries) = [(1, 0), (0, 1), (2, 1)][rng.random_range(0..3)];
        FaultPlan {
            duration: self.duration.scaled(rng.random_range(0.25..1.0)),
            session: targets.choose(rng).map(|session| session.name.clone()),
            node: rng.random_bool(0.5).then(|| rng.random_range(0..nodes)),
            rate: Some(rate),
            ramp_to: rng.random_bool(0.25).then(|| rng.random_range(0..=self.rate)),
            burst: rng.random_bool(0.25).then(|| rng.random_range(2..=32)),
            senders: Some(rng.random_range(1..=4)),
            costs: Some(costs),
            entries: Some(entries),
            // Senders that give up early test that a rejected update is not applied.
            timeout: rng.random_bool(0.5).then(ScenarioDuration::default),
            ..FaultPlan::new(at, FaultKind::CostStorm)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn storm(rate: u32, ramp_to: u32, burst: u32) -> StormPlan {
        let fault = FaultPlan {
            duration: ScenarioDuration(Duration::from_secs(2)),
            rate: Some(rate),
            ramp_to: Some(ramp_to),
            burst: Some(burst),
            ..FaultPlan::new(ScenarioDuration::default(), FaultKind::CostStorm)
        };
        fault.storm().unwrap()
    }

    /// Returns the number of updates that are due in each half second.
    fn counts(storm: &StormPlan) -> [u64; 4] {
        let mut counts = [0; 4];
        for number in 0..storm.count() {
            counts[storm.due_after(number).as_millis() as usize / 500] += 1;
        }
        counts
    }

    #[test]
    fn due_times_follow_the_rate() {
        assert_eq!(counts(&storm(1_000, 1_000, 1)), [500; 4]);
        assert_eq!(counts(&storm(0, 1_600, 1)), [100, 300, 500, 700]);
        assert_eq!(counts(&storm(1_600, 0, 1)), [700, 500, 300, 100]);
        assert_eq!(counts(&storm(1_000, 1_000, 1_000)), [1_000, 0, 1_000, 0]);
    }
}

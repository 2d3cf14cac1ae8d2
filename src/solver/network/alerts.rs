//! [`Alerts`]: the limit states that a watch has reported, and which outputs it reports next.

use std::collections::BTreeMap;

use super::outputs::{LimitState, OutputValue};

/// The outputs that a watch has last reported as anything but [`LimitState::Within`], by name.
#[derive(Debug, Clone, Default)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize))]
pub struct Alerts(BTreeMap<String, LimitState>);

/// Which outputs a watch reports, and when their states change.
#[derive(Debug, Clone, Copy)]
pub struct WatchRules {
    /// Whether an output is reported only if its state has changed.
    pub reports_only_changes: bool,
    /// A violated output remains so until it is this far inside its limits, in its own units.
    pub dead_band: f64,
    /// Whether an uncertain output keeps its earlier state, because a better value will follow.
    pub defers_uncertainty: bool,
}

/// What a watch reports for one set of values.
#[derive(Debug, Clone)]
pub struct Observation {
    /// The outputs to report, with their states after hysteresis.
    pub outputs: Vec<OutputValue>,
    /// Whether any alert has begun, changed or ended.
    pub has_changed: bool,
}

impl From<BTreeMap<String, LimitState>> for Alerts {
    fn from(states: BTreeMap<String, LimitState>) -> Self {
        Self(states)
    }
}

impl Alerts {
    /// Records the states of `values`, and returns what to report. The alert of an output that is
    /// missing from `values` ends. O(m log m) for m outputs.
    pub fn observe(&mut self, values: &[OutputValue], rules: WatchRules) -> Observation {
        let mut unseen = std::mem::take(&mut self.0);
        let mut outputs = vec![];
        let mut has_changed = false;
        for output in values {
            let before = unseen.remove(&output.name).unwrap_or(LimitState::Within);
            let state = match output.state_after(before, rules.dead_band) {
                LimitState::Uncertain if rules.defers_uncertainty => before,
                state => state,
            };
            if state != LimitState::Within {
                self.0.insert(output.name.clone(), state);
            }
            has_changed |= state != before;
            if state != before || !rules.reports_only_changes {
                outputs.push(OutputValue { state, ..output.clone() });
            }
        }

        has_changed |= !unseen.is_empty();
        if rules.reports_only_changes {
            outputs.extend(unseen.into_keys().map(OutputValue::cleared));
        }
        Observation { outputs, has_changed }
    }

    /// Records the state of one output, and leaves the others as they are. Returns the output with its
    /// state after hysteresis, if that has changed.
    pub fn observe_one(&mut self, output: OutputValue, dead_band: f64) -> Option<OutputValue> {
        let before = self.0.remove(&output.name).unwrap_or(LimitState::Within);
        let state = output.state_after(before, dead_band);
        if state != LimitState::Within {
            self.0.insert(output.name.clone(), state);
        }
        (state != before).then_some(OutputValue { state, ..output })
    }

    /// Returns whether the output with this name has an alert.
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Iterates over the names of the outputs that have an alert.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }
}

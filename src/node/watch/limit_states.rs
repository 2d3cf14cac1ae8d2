//! What a watch has reported, and which outputs it must therefore report next.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_solver::{BoundKind, LimitState, Limits, OutputSelection, OutputValue};

use crate::protocol::outputs::OutputJson;
use crate::protocol::watch::Watch;
use crate::session::query::OutputsResult;

/// Whether the session will still improve the values of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finality {
    Final,
    /// `x` is still catching up with an update, so the error bounds are wide.
    Provisional,
}

pub struct LimitStates {
    reports_only_changes: bool,
    dead_band: f64,
    /// The outputs that were last reported as anything but `Within`, by name.
    alerts: BTreeMap<String, LimitState>,
    previous: Option<Arc<OutputsResult>>,
}

impl LimitStates {
    pub fn new(watch: &Watch) -> Self {
        let reports_only_changes = watch.outputs == OutputSelection::Limited;
        let dead_band = watch.dead_band;
        Self { reports_only_changes, dead_band, alerts: BTreeMap::new(), previous: None }
    }

    /// Returns the outputs to report for `result`, or `None` if it needs no frame.
    pub fn advance(
        &mut self,
        result: &Arc<OutputsResult>,
        finality: Finality,
    ) -> Option<Vec<OutputJson>> {
        let previous = self.previous.replace(Arc::clone(result));
        let mut remaining = std::mem::take(&mut self.alerts);
        // Otherwise every update could make all outputs uncertain for a moment.
        let defers_doubt =
            self.reports_only_changes && finality == Finality::Provisional && previous.is_some();
        let (mut outputs, mut has_changed) = (vec![], false);
        for output in &result.values {
            let before = remaining.remove(&output.name).unwrap_or(LimitState::Within);
            let state = match output.state_after(before, self.dead_band) {
                LimitState::Uncertain if defers_doubt => before,
                state => state,
            };
            if state != LimitState::Within {
                self.alerts.insert(output.name.clone(), state);
            }
            has_changed |= state != before;
            if state != before || !self.reports_only_changes {
                outputs.push(OutputValue { state, ..output.clone() }.into());
            }
        }
        has_changed |= !remaining.is_empty();
        outputs.extend(remaining.into_keys().filter(|_| self.reports_only_changes).map(cleared));
        let is_repeated = previous.as_ref().is_some_and(|it| {
            it.system_version == result.system_version && (it.converged || it == result)
        });
        let has_new_values = !self.reports_only_changes && !is_repeated;
        (previous.is_none() || has_changed || has_new_values).then_some(outputs)
    }
}

/// Returns what clears the alert of an output that was removed or has lost its limits.
fn cleared(name: String) -> OutputJson {
    OutputJson::from(OutputValue {
        index: 0,
        name,
        value: None,
        error_bound: f64::INFINITY,
        error_bound_kind: BoundKind::None,
        limits: Limits::default(),
        state: LimitState::Within,
        base: None,
    })
}

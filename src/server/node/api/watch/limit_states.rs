//! What a watch has reported, and which outputs it must therefore report next.

use std::mem::take;
use std::sync::Arc;

use weir_policy::ids::SystemVersion;
use weir_policy::request_memory::{MemoryError, Purpose, Reservation};
use weir_protocol::alarms::Alarm;
use weir_protocol::network::outputs::BYTES_PER_OUTPUT;
use weir_protocol::stream::frame::Frame;
use weir_protocol::stream::watch::{Watch, WatchedOutputs};
use weir_solver::advanced::{Alerts, Observation, WatchRules};
use weir_solver::{LimitState, OutputSelection, OutputValue};

use crate::Node;
use crate::api::watch::shared_reader::SharedOutputs;

/// Whether the session will still improve the values of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Finality {
    Final,
    /// `x` is still catching up with an update, so the error bounds are wide.
    Provisional,
}

pub(crate) struct LimitStates {
    reports_only_changes: bool,
    dead_band: f64,
    alerts: Alerts,
    alerts_memory: Reservation,
    previous: Option<SharedOutputs>,
    /// Whether the next frame must say that changes before it may be missing.
    has_missed_changes: bool,
}

impl LimitStates {
    pub(crate) fn new(watch: &Watch, alerts_memory: Reservation) -> Self {
        let reports_only_changes = watch.outputs == OutputSelection::Limited;
        let dead_band = watch.dead_band;
        Self {
            reports_only_changes,
            dead_band,
            alerts: Alerts::default(),
            alerts_memory,
            previous: None,
            has_missed_changes: false,
        }
    }

    /// Returns the outputs to report for `shared`, or `None` if it needs no frame.
    ///
    /// # Errors
    /// Fails, and changes nothing, if the frame or the alerts may not fit into the caller's budget.
    pub(crate) fn advance(
        &mut self,
        node: &Node,
        shared: &SharedOutputs,
        finality: Finality,
    ) -> Result<Option<WatchedOutputs>, MemoryError> {
        let values = shared.result.values.iter();
        let new_alerts = values.filter(|output| {
            output.state != LimitState::Within && !self.alerts.contains(&output.name)
        });
        let alert_bytes = bytes(new_alerts.map(|output| &output.name).chain(self.alerts.names()));
        let frame_bytes =
            if self.reports_only_changes { alert_bytes } else { shared.memory.bytes() };
        let mut memory = node.reserve(Purpose::Response, frame_bytes)?;
        self.alerts_memory.resize(alert_bytes)?;

        let missed_changes = take(&mut self.has_missed_changes);
        let outputs = self.update(shared, finality).or(missed_changes.then(Vec::new));
        self.alerts_memory.shrink_to(bytes(self.alerts.names()));
        Ok(outputs.map(|outputs| {
            memory.shrink_to(bytes(outputs.iter().map(|output| &output.name)));
            let doubtful_inputs = shared.result.doubtful_inputs;
            WatchedOutputs {
                outputs,
                doubtful_inputs,
                missed_changes,
                memory: Some(Arc::new(memory)),
            }
        }))
    }

    /// Makes the next frame say that changes before it may be missing.
    pub(crate) fn mark_missed(&mut self) {
        self.has_missed_changes = true;
    }

    /// Returns the frames for the `alarms` of versions that no read has seen, each with its version.
    ///
    /// # Errors
    /// Fails, and changes nothing, if the frames or the alerts may not fit into the caller's budget.
    pub(crate) fn replay(
        &mut self,
        node: &Node,
        alarms: &[Arc<Alarm>],
    ) -> Result<Vec<(SystemVersion, WatchedOutputs)>, MemoryError> {
        let change_bytes = bytes(alarms.iter().filter_map(|alarm| alarm.output.as_ref()));
        let frame_bytes = change_bytes + (size_of::<Frame>() * alarms.len()) as u64;
        let memory = Some(Arc::new(node.reserve(Purpose::Response, frame_bytes)?));
        // The frame that ends all alerts must fit too, or the watch could never continue.
        let alert_bytes = bytes(self.alerts.names()) + change_bytes;
        let _room = node.reserve(Purpose::Response, alert_bytes)?;
        self.alerts_memory.resize(alert_bytes)?;

        let empty = || WatchedOutputs { memory: memory.clone(), ..WatchedOutputs::default() };
        let mut frames: Vec<(SystemVersion, WatchedOutputs)> = vec![];
        for alarm in alarms {
            let Alarm { system_version: version, doubtful_inputs, .. } = **alarm;
            let change = alarm
                .output_value()
                .and_then(|output| self.alerts.observe_one(output, self.dead_band));
            let Some(output) = change else { continue };
            match frames.last_mut() {
                Some((last, frame)) if *last == version => frame.outputs.push(output),
                _ => frames.push((
                    version,
                    WatchedOutputs { outputs: vec![output], doubtful_inputs, ..empty() },
                )),
            }
        }
        self.alerts_memory.shrink_to(bytes(self.alerts.names()));

        if let Some((_, first)) = frames.first_mut() {
            first.missed_changes = take(&mut self.has_missed_changes);
        }
        Ok(frames)
    }

    fn update(&mut self, shared: &SharedOutputs, finality: Finality) -> Option<Vec<OutputValue>> {
        let result = &shared.result;
        let previous = self.previous.replace(Arc::clone(shared));
        let rules = WatchRules {
            reports_only_changes: self.reports_only_changes,
            dead_band: self.dead_band,
            // Otherwise every update could make all outputs uncertain for a moment.
            defers_uncertainty: self.reports_only_changes
                && finality == Finality::Provisional
                && previous.is_some(),
        };
        let Observation { outputs, has_changed } = self.alerts.observe(&result.values, rules);

        let is_repeated = previous.as_deref().is_some_and(|previous| {
            let earlier = &previous.result;
            earlier.system_version == result.system_version
                && (earlier.converged || earlier == result)
        });
        let has_new_values = !self.reports_only_changes && !is_repeated;
        (previous.is_none() || has_changed || has_new_values).then_some(outputs)
    }
}

/// Returns the memory for the values or the alerts of the outputs with these `names`.
fn bytes<'a>(names: impl Iterator<Item = &'a String>) -> u64 {
    names.map(|name| BYTES_PER_OUTPUT + name.len() as u64).sum()
}

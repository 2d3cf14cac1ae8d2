//! The format that the simulated store requires, and the check that no node meets a feature that it lacks.

use weir_policy::formats::Feature;
use weir_policy::ids::{NodeId, SessionId};
use weir_policy::invariants::Invariant::FeaturesWaitForUpgrades;
use weir_protocol::alarms::AlarmRules;
use weir_protocol::storage::record::{SessionRecord, UpdateRecord, updates_from_bytes};
use weir_solver::Network;
use weir_store::StorageError;

use super::replication::Undo;
use super::{Contents, SessionEntry, Store};
use crate::checks::findings::Findings;

impl Contents {
    /// Raises the required format unless a node with a lease lacks it, and returns the result.
    pub(super) fn require_format(&mut self, format: u8) -> Result<u8, StorageError> {
        let now = self.clock.now();
        let mut valid = self.leases.values().filter(|lease| lease.until > now);
        if valid.all(|lease| lease.formats.newest >= format) {
            self.raise_format(format);
        }
        self.replicate_authority()?;
        Ok(self.required_format)
    }

    pub(super) fn raise_format(&mut self, format: u8) {
        if format > self.required_format {
            self.log(Undo::Format(self.required_format));
            self.required_format = format;
        }
    }

    /// Notes each node that holds a lease although a stored session has a feature that it lacks. This reads
    /// the records themselves, and not the required format, so it is an independent oracle.
    pub(super) fn audit_features(&self) {
        // A store that loses acknowledged writes can forget its format.
        if self.plan.replicas == 0 || self.runs.last_erased > 0 {
            return;
        }

        let now = self.clock.now();
        for (&node, lease) in self.leases.iter().filter(|(_, lease)| lease.until > now) {
            let lacking =
                Feature::ALL.into_iter().filter(|feature| feature.format() > lease.formats.newest);
            for feature in lacking {
                let is_used = self.sessions.iter().any(|(id, entry)| uses(feature, *id, entry));
                let error = is_used
                    .then(|| format!("it lacks `{}`, which a stored session has", feature.name()));
                self.evidence.notes().feature_checks.push((now, node, error));
            }
        }
    }
}

fn uses(feature: Feature, session: SessionId, entry: &SessionEntry) -> bool {
    let checkpoint = SessionRecord::from_bytes(session, &entry.checkpoint);
    let log = entry.updates.iter().filter_map(|record| updates_from_bytes(session, record).ok());
    checkpoint.is_ok_and(|record| checkpoint_uses(feature, &record))
        || log.flat_map(|logged| logged.updates).any(|update| update_uses(feature, &update))
}

fn checkpoint_uses(feature: Feature, record: &SessionRecord) -> bool {
    let network = record.checkpoint.network.as_ref();
    match feature {
        Feature::Networks => network.is_some(),
        Feature::Alarms => record.stream.alarms != AlarmRules::default(),
        Feature::History => record.stream.history.is_some(),
        Feature::Inputs => {
            record.stream.min_reporters.is_some() || network.is_some_and(Network::has_inputs)
        }
    }
}

fn update_uses(feature: Feature, update: &UpdateRecord) -> bool {
    match feature {
        Feature::Networks => update.delta.network_edits().is_some(),
        Feature::Alarms | Feature::History => false,
        Feature::Inputs => {
            update.delta.input_edits().is_some()
                || update.report.as_ref().is_some_and(|report| !report.inputs.is_empty())
        }
    }
}

impl Store {
    /// Returns the format that the primary of `node` requires.
    pub(crate) fn required_format(&self, node: NodeId) -> u8 {
        self.contents().primary_of(node).required_format
    }

    pub(crate) fn check_features(&self, findings: &mut Findings) {
        let checks = self.contents().evidence.notes().feature_checks.clone();
        for (at, node, error) in checks {
            let failure = error.map(|detail| (FeaturesWaitForUpgrades, detail));
            findings.record(at, &[FeaturesWaitForUpgrades], &node.to_string(), failure);
        }
    }
}

//! Reconstructs a session's system at each version from the updates that its client sent and the
//! acknowledgements that it received.

use std::collections::{BTreeMap, BTreeSet};

use weir_policy::durability::{epoch_of, epoch_start};
use weir_policy::ids::SystemVersion;
use weir_session::solve::SourcedUpdate;
use weir_solver::Update;

use crate::checks::reference_model::ReferenceModel;

#[derive(Debug)]
pub(crate) struct SystemHistory {
    initial: ReferenceModel,
    sent: Vec<SourcedUpdate>,
    /// Index in `sent` of the update that produced each version, for acknowledged updates.
    applied: BTreeMap<u64, usize>,
    /// The report, or the update of a storm, that produced each version.
    observed: BTreeMap<u64, SourcedUpdate>,
    /// For each restore of the session after a restart or failover, the durable system version that
    /// it resumed from, keyed by the epoch that the restore started. With `replicas: 0`, two primaries
    /// can each start the same epoch.
    epoch_bases: BTreeMap<u64, BTreeSet<SystemVersion>>,
}

impl SystemHistory {
    pub(crate) fn new(initial: ReferenceModel) -> Self {
        Self {
            initial,
            sent: vec![],
            applied: BTreeMap::new(),
            observed: BTreeMap::new(),
            epoch_bases: BTreeMap::new(),
        }
    }

    pub(crate) fn record_sent(&mut self, update: &SourcedUpdate) {
        self.sent.push(update.clone());
    }

    /// Records that the update at `index`, in sending order, produced `version`.
    pub(crate) fn record_applied(&mut self, index: usize, version: SystemVersion) {
        self.applied.insert(version.0, index);
    }

    /// Records the report or the storm's update that produced `version`. Its owner reports that, because too many
    /// acknowledgements can be lost at once to try every order.
    pub(crate) fn record_observed(&mut self, version: SystemVersion, update: Update) {
        self.observed.insert(version.0, SourcedUpdate::new(update, None));
    }

    pub(crate) fn record_restore(&mut self, epoch: u64, durable_version: SystemVersion) {
        self.epoch_bases.entry(epoch).or_default().insert(durable_version);
    }

    /// Returns the candidate systems at `version`, usually exactly one. If an acknowledgement was
    /// lost at the end of an epoch, any sent update may have produced its version.
    pub(crate) fn systems_at(&self, version: SystemVersion) -> Vec<ReferenceModel> {
        let epoch = epoch_of(version.0);
        let update_count = (self.sent.len() + self.observed.len()) as u64;
        let mut systems = match self.epoch_bases.get(&epoch) {
            // An update is applied at most once per epoch.
            _ if version.0 - epoch_start(epoch) > update_count => return vec![],
            Some(bases) => {
                let earlier = bases.iter().filter(|base| epoch_of(base.0) < epoch);
                earlier.flat_map(|base| self.systems_at(*base)).collect()
            }
            None if epoch == 0 => vec![self.initial.clone()],
            None => return vec![],
        };
        for step_version in epoch_start(epoch) + 1..=version.0 {
            let acknowledged = self.applied.get(&step_version).map(|index| &self.sent[*index]);
            match acknowledged.or_else(|| self.observed.get(&step_version)) {
                Some(update) => systems.retain_mut(|system| system.apply_sent(update)),
                None => {
                    systems = systems.iter().flat_map(|system| self.successors(system)).collect()
                }
            }
        }
        systems
    }

    fn successors(&self, system: &ReferenceModel) -> impl Iterator<Item = ReferenceModel> {
        self.sent.iter().filter_map(|update| {
            let mut changed = system.clone();
            changed.apply_sent(update).then_some(changed)
        })
    }
}

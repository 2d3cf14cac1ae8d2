//! Which system a session has at each version, by what its client has sent and was told.

use std::collections::BTreeMap;

use weir_solver::Update;

use crate::ids::SystemVersion;
use crate::policy::durability::{epoch_of, epoch_start};
use crate::simulation::checker::ReferenceModel;

#[derive(Debug)]
pub struct SystemHistory {
    initial: ReferenceModel,
    sent: Vec<Update>,
    /// The update that has made a version, where its sender has learnt that.
    applied: BTreeMap<u64, usize>,
    /// The version from which each later life has gone on.
    epoch_bases: BTreeMap<u64, SystemVersion>,
}

impl SystemHistory {
    pub fn new(initial: ReferenceModel) -> Self {
        Self { initial, sent: vec![], applied: BTreeMap::new(), epoch_bases: BTreeMap::new() }
    }

    pub fn record_sent(&mut self, update: &Update) {
        self.sent.push(update.clone());
    }

    /// `update` is an index among those that were sent.
    pub fn record_applied(&mut self, index: usize, version: SystemVersion) {
        self.applied.insert(version.0, index);
    }

    pub fn record_restore(&mut self, epoch: u64, durable_version: SystemVersion) {
        self.epoch_bases.insert(epoch, durable_version);
    }

    /// One system, as a rule. Where an answer was lost with its life, any update may have made that version.
    pub fn systems_at(&self, version: SystemVersion) -> Vec<ReferenceModel> {
        let epoch = epoch_of(version.0);
        let mut systems = match self.epoch_bases.get(&epoch) {
            // No update counts twice in one life.
            _ if version.0 - epoch_start(epoch) > self.sent.len() as u64 => return vec![],
            Some(durable_version) if epoch_of(durable_version.0) < epoch => {
                self.systems_at(*durable_version)
            }
            None if epoch == 0 => vec![self.initial.clone()],
            Some(_) | None => return vec![],
        };
        for step_version in epoch_start(epoch) + 1..=version.0 {
            match self.applied.get(&step_version) {
                Some(index) => {
                    systems.iter_mut().for_each(|system| system.apply(&self.sent[*index]))
                }
                None => {
                    systems = systems.iter().flat_map(|system| self.successors(system)).collect()
                }
            }
        }
        systems
    }

    fn successors(&self, system: &ReferenceModel) -> impl Iterator<Item = ReferenceModel> {
        self.sent.iter().map(|update| {
            let mut changed = system.clone();
            changed.apply(update);
            changed
        })
    }
}

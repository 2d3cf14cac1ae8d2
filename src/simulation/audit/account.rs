//! Which system a session has at each version, by what its client has sent and was told.

use std::collections::BTreeMap;

use weir_solver::Update;

use crate::ids::SystemVersion;
use crate::policy::durability::{first_number, life_of};
use crate::simulation::judge::KnownSystem;

#[derive(Debug)]
pub struct Account {
    first: KnownSystem,
    sent: Vec<Update>,
    /// The update that has made a version, where its sender has learnt that.
    counted: BTreeMap<u64, usize>,
    /// The version from which each later life has gone on.
    origins: BTreeMap<u64, SystemVersion>,
}

impl Account {
    pub fn new(first: KnownSystem) -> Self {
        Self { first, sent: vec![], counted: BTreeMap::new(), origins: BTreeMap::new() }
    }

    pub fn send(&mut self, delta: &Update) {
        self.sent.push(delta.clone());
    }

    /// `update` is an index among those that were sent.
    pub fn count(&mut self, update: usize, version: SystemVersion) {
        self.counted.insert(version.0, update);
    }

    pub fn restore(&mut self, life: u64, kept: SystemVersion) {
        self.origins.insert(life, kept);
    }

    /// One system, as a rule. Where an answer was lost with its life, any update may have made that version.
    pub fn systems_at(&self, version: SystemVersion) -> Vec<KnownSystem> {
        let life = life_of(version.0);
        let mut systems = match self.origins.get(&life) {
            // No update counts twice in one life.
            _ if version.0 - first_number(life) > self.sent.len() as u64 => return vec![],
            Some(kept) if life_of(kept.0) < life => self.systems_at(*kept),
            None if life == 0 => vec![self.first.clone()],
            Some(_) | None => return vec![],
        };
        for made in first_number(life) + 1..=version.0 {
            match self.counted.get(&made) {
                Some(update) => {
                    systems.iter_mut().for_each(|system| system.change(&self.sent[*update]))
                }
                None => {
                    systems = systems.iter().flat_map(|system| self.successors(system)).collect()
                }
            }
        }
        systems
    }

    fn successors(&self, system: &KnownSystem) -> impl Iterator<Item = KnownSystem> {
        self.sent.iter().map(|delta| {
            let mut changed = system.clone();
            changed.change(delta);
            changed
        })
    }
}

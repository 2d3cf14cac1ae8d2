//! The nodes of a world as validators: their keys, and the disks of their ledgers.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use rand::RngExt;

use crate::ids::NodeId;
use crate::protocol::keys::SigningKey;
use crate::protocol::validators::{Validator, Validators};
use crate::runtime::clock::Clock;
use crate::runtime::entropy::Entropy;
use crate::runtime::keys::{Keys, Signer};
use crate::runtime::ledger::{Disk, Ledger};
use crate::simulation::audit::Audit;
use crate::simulation::liars::Liars;
use crate::simulation::scenario::Scenario;
use crate::simulation::trace::Trace;

/// Each is named as its node is.
pub struct WorldValidators {
    pub audit: Audit,
    pub liars: Arc<Liars>,
    list: Validators,
    secrets: BTreeMap<NodeId, SigningKey>,
    disks: BTreeMap<NodeId, Arc<Mutex<Vec<u8>>>>,
}

/// A disk as one process has it. What was not synced dies with the process.
#[derive(Debug)]
struct MountedDisk {
    synced: Arc<Mutex<Vec<u8>>>,
    written: Vec<u8>,
    is_alive: Arc<AtomicBool>,
}

impl WorldValidators {
    /// The faults of `scenario` have been drawn. Every node that has a lie among them is a liar from the start.
    pub fn new(scenario: &Scenario, seed: u64, clock: Clock, trace: Trace) -> Self {
        let secret = |node| {
            SigningKey::from_secret(Entropy::seeded(seed, node).stream("validator").random())
        };
        let secrets: BTreeMap<_, _> =
            (0..scenario.nodes).map(NodeId).map(|node| (node, secret(node))).collect();
        let list = secrets
            .iter()
            .map(|(node, key)| Validator { name: node.to_string(), public_key: key.public() });
        let list =
            Validators::new(list.collect()).expect("nodes are few, and their keys are drawn");
        let lies: Vec<_> =
            scenario.faults.iter().filter(|fault| fault.kind.is_lie()).copied().collect();
        let mut of_liars = secrets.clone();
        of_liars.retain(|node, _| lies.iter().any(|lie| lie.node == node.0));
        let audit = Audit::new(list.clone(), of_liars.keys().map(NodeId::to_string).collect());
        let liars = Liars::new(of_liars, lies, audit.clone(), clock, trace);
        let disks = secrets.keys().map(|node| (*node, Arc::default())).collect();
        Self { audit, liars, list, secrets, disks }
    }

    /// For a new process of a node. Its ledger holds what earlier ones have synced.
    pub fn keys(&self, node: NodeId, is_alive: &Arc<AtomicBool>) -> Arc<Keys> {
        let synced = Arc::clone(&self.disks[&node]);
        let found = synced.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let disk = MountedDisk { synced, written: found.clone(), is_alive: Arc::clone(is_alive) };
        let ledger = Ledger::of(Box::new(disk), &found).expect("nothing damages this disk");
        let own = Signer::new(node.to_string(), self.secrets[&node].clone(), ledger);
        Arc::new(Keys { validators: self.list.clone(), own: Some(Arc::new(own)) })
    }
}

impl Disk for MountedDisk {
    fn write(&mut self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        let end = offset + bytes.len();
        self.written.resize(end.max(self.written.len()), 0);
        self.written[offset..end].copy_from_slice(bytes);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        if !self.is_alive.load(Ordering::Relaxed) {
            return Err(io::Error::other("the process is dead"));
        }
        self.synced.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&self.written);
        Ok(())
    }
}

//! The signing keys and ledger disks of simulated validators.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use rand::RngExt;
use weir_policy::ids::NodeId;
use weir_protocol::values::keys::SigningKey;
use weir_protocol::verification::validators::{ValidatorInfo, ValidatorSet};
use weir_runtime::clock::Clock;
use weir_runtime::entropy::Entropy;
use weir_runtime::keyring::{Keyring, Signer};
use weir_runtime::ledger::{Disk, Ledger};

use crate::cluster::audit::Auditor;
use crate::cluster::byzantine::Adversary;
use crate::scenario::Scenario;
use crate::trace::Trace;

/// The signing keys and ledger disks of a simulation's validators, with the checker of their votes
/// and the controller of the Byzantine ones. Each validator has the same name as its node.
pub struct SimulatedValidators {
    pub auditor: Auditor,
    pub adversary: Arc<Adversary>,
    set: ValidatorSet,
    secrets: BTreeMap<NodeId, SigningKey>,
    disks: BTreeMap<NodeId, Arc<Mutex<Vec<u8>>>>,
}

/// One process's view of the simulated disk on which a validator records what it has signed. Writes
/// that were not synced are lost in a crash.
#[derive(Debug)]
struct MountedDisk {
    synced: Arc<Mutex<Vec<u8>>>,
    written: Vec<u8>,
    is_alive: Arc<AtomicBool>,
}

impl SimulatedValidators {
    /// Creates the validators of an instantiated scenario. Every node that has a Byzantine fault is
    /// Byzantine from the start.
    pub fn new(scenario: &Scenario, seed: u64, clock: Clock, trace: Trace) -> Self {
        let secret = |node| {
            SigningKey::from_secret(Entropy::seeded(seed, node).stream("validator").random())
        };
        let secrets: BTreeMap<_, _> =
            (0..scenario.nodes).map(NodeId).map(|node| (node, secret(node))).collect();
        let set = secrets.iter().map(|(node, key)| ValidatorInfo {
            name: node.to_string(),
            public_key: key.verifying_key(),
        });
        let set = ValidatorSet::new(set.collect())
            .expect("the nodes are few and their random keys are distinct");
        let byzantine_faults: Vec<_> =
            scenario.faults.iter().filter(|fault| fault.kind.is_byzantine()).cloned().collect();
        let mut byzantine_keys = secrets.clone();
        byzantine_keys
            .retain(|node, _| byzantine_faults.iter().any(|fault| fault.node() == node.0));
        let auditor =
            Auditor::new(set.clone(), byzantine_keys.keys().map(NodeId::to_string).collect());
        let adversary =
            Adversary::new(byzantine_keys, byzantine_faults, auditor.clone(), clock, trace);
        let disks = secrets.keys().map(|node| (*node, Arc::default())).collect();
        Self { auditor, adversary, set, secrets, disks }
    }

    /// Returns the keyring for a new process of `node`. Its ledger contains what earlier processes
    /// have synced.
    pub fn keys(&self, node: NodeId, is_alive: &Arc<AtomicBool>) -> Arc<Keyring> {
        let synced = Arc::clone(&self.disks[&node]);
        let contents = synced.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let disk =
            MountedDisk { synced, written: contents.clone(), is_alive: Arc::clone(is_alive) };
        let ledger = Ledger::from_bytes(Box::new(disk), &contents)
            .expect("no fault corrupts the ledger disk");
        let signer = Signer::new(node.to_string(), self.secrets[&node].clone(), ledger);
        Arc::new(Keyring { validators: self.set.clone(), signer: Some(Arc::new(signer)) })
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
            return Err(io::Error::other("the process has crashed"));
        }
        self.synced.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&self.written);
        Ok(())
    }
}

//! The checks of which session a name stands for, and of deleted sessions.

use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use weir_policy::access::Permission;
use weir_policy::ids::SessionId;
use weir_policy::invariants::Invariant;
use weir_policy::names::NameError;
use weir_session::query::GetSystem;

use super::NameClient;
use crate::cluster::machine::Process;

/// Longest pause between two reads.
const MAX_PAUSE: Duration = Duration::from_millis(40);
/// Time without faults before the final check.
const SETTLING_TIME: Duration = Duration::from_millis(700);
/// Number of the most recently deleted sessions that the reader looks for.
const RECENT_DELETIONS: usize = 3;

impl NameClient {
    /// Resolves the name and looks for deleted sessions on random nodes, until this future is dropped.
    pub(super) async fn read(&self, mut rng: ChaCha8Rng) {
        loop {
            self.clock.sleep(MAX_PAUSE.mul_f64(rng.random())).await;
            let process = self.machines.process().await;
            self.resolve(&process).await;
            let age = rng.random_range(0..2 * RECENT_DELETIONS);
            let deleted = self.history.borrow().deleted.iter().rev().nth(age).copied();
            if let Some(session) = deleted.filter(|_| age < RECENT_DELETIONS) {
                self.check_deleted(session, &process).await;
            }
        }
    }

    /// Checks all nodes, once the cluster has recovered from all faults.
    pub(super) async fn final_check(&self) {
        let finished_at = self.clock.now();
        while self.machines.healthy_time_since(finished_at) < SETTLING_TIME {
            self.clock.sleep(MAX_PAUSE).await;
        }
        for process in self.machines.running() {
            self.resolve(&process).await;
        }
        let deleted = self.history.borrow().deleted.clone();
        for session in deleted {
            self.check_deleted(session, &self.machines.process().await).await;
        }
    }

    async fn resolve(&self, process: &Process) {
        let Some(expected) = self.history.borrow().current else { return };
        let request = Box::pin(process.node.resolve(Permission::Read, self.name));
        let found = match self.machines.call(process, request).await {
            Some(Ok(session)) => Some(session),
            Some(Err(error)) if error == NameError::Unknown(self.name).into() => None,
            Some(Err(_)) | None => return,
        };
        if self.history.borrow().current == Some(expected) {
            self.check_name(expected, found, &self.machines.machine(process).name());
        }
    }

    /// Checks that `source` has `found` the `expected` session under the name.
    pub(super) fn check_name(&self, expected: SessionId, found: Option<SessionId>, source: &str) {
        let found = match found {
            Some(found) if found == expected => None,
            Some(found) if self.history.borrow().created.contains(&found) => Some("an earlier"),
            Some(_) => Some("a new"),
            None => Some("no"),
        };
        let missed = found.map(|found| format!("the name, because {source} found {found} session"));
        let cause = self.machines.loss_cause(expected).or(self.machines.name_loss_cause(self.name));
        self.record(Invariant::NamesAreStable, missed, cause);
    }

    async fn check_deleted(&self, session: SessionId, process: &Process) {
        let response =
            self.machines.call(process, Box::pin(process.node.query(session, GetSystem))).await;
        let missed = matches!(response, Some(Ok(_))).then(|| {
            let node = self.machines.machine(process).name();
            format!("a deletion, because {node} served the session")
        });
        let cause =
            self.machines.loss_cause(session).filter(|_| self.machines.is_rolled_back(session));
        self.record(Invariant::DeletionsAreFinal, missed, cause);
    }
}

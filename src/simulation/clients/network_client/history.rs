//! Reads of a network's past, and their comparison with the updates and the edge tables of the client.

use std::collections::BTreeMap;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use weir_policy::ids::SystemVersion;
use weir_policy::invariants::Invariant::HistoryIsExact;
use weir_protocol::history::PastPoint;
use weir_protocol::status::SessionStatus;
use weir_session::error::NodeError;
use weir_session::history::{Entry, EntryKind, HistoryError, HistoryReader};
use weir_solver::{CancelToken, OutputSelection};

use super::checks::{Comparison, Expectation, check_outputs};
use super::{DurableUpdate, NetworkSession, POLL_INTERVAL, WATCH_TIMEOUT};

/// Limit on the factors of a past state, which are tiny.
const MAX_FACTOR_BYTES: u64 = 64 << 20;

impl NetworkSession<'_> {
    /// Reads the outputs of random durable versions until this future is dropped. Without `rng`, the session
    /// has no history.
    pub(super) async fn read_past(&self, rng: Option<ChaCha8Rng>) {
        let Some(mut rng) = rng else { return };
        loop {
            self.pause(&mut rng).await;
            let updates = rng.random_range(0..=self.durable.borrow().len());
            let last =
                self.durable.borrow()[..updates].last().map(|sent| sent.acknowledgement.version);
            let Some(version) = last else { continue };
            let point = PastPoint::Version(version);

            let read = |reader: &mut HistoryReader, status| {
                let solve =
                    reader.state_at(point)?.into_solve(MAX_FACTOR_BYTES, CancelToken::new())?;
                solve.outputs(status, &OutputSelection::All)
            };
            let Some((_, result)) = self.read_history(Some(point), read).await else { continue };
            let expected = Expectation { is_solved: result.converged, dead_band: 0.0 };
            let comparison =
                check_outputs(&self.tables.borrow()[updates], &result.values, expected);
            self.record(
                HistoryIsExact,
                comparison.map_err(|detail| format!("at version {}: {detail}", version.0)),
            );
        }
    }

    /// Reads the whole history, and compares it with the durable updates.
    pub(super) async fn check_history(&self) {
        let machines = &self.client.machines;
        let started = self.client.clock.now();
        while self.client.has_history && self.may_have_history() {
            let read = |reader: &mut HistoryReader, _| {
                std::iter::from_fn(|| reader.next_entry().transpose()).collect()
            };
            if let Some(entries) = self.read_history::<Vec<Entry>>(None, read).await {
                return self.record(HistoryIsExact, self.compare_entries(&entries));
            }
            if machines.healthy_time_since(started) > WATCH_TIMEOUT {
                return self.record(HistoryIsExact, Err("the history stays unreadable".to_owned()));
            }
            self.client.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether no fault has cost the session or a part of its history.
    fn may_have_history(&self) -> bool {
        let machines = &self.client.machines;
        self.is_intact()
            && machines.loss_cause(self.session).is_none()
            && !machines.has_damaged_history(self.session)
    }

    /// Runs `read` through a random node. Returns `None` after an error, which is a violation unless it is
    /// temporary or has a cause.
    async fn read_history<T>(
        &self,
        until: Option<PastPoint>,
        read: impl FnOnce(&mut HistoryReader, SessionStatus) -> Result<T, NodeError>,
    ) -> Option<T> {
        let machines = &self.client.machines;
        let process = machines.process().await;
        let request = Box::pin(async {
            let (mut reader, status) =
                process.node.open_history(self.session, until, CancelToken::new()).await?;
            read(&mut reader, status)
        });

        match machines.call(&process, request).await.filter(|_| self.may_have_history())? {
            Ok(result) => Some(result),
            Err(NodeError::History(error)) if error != HistoryError::NotStored => {
                self.record(HistoryIsExact, Err(error.to_string()));
                None
            }
            Err(_) => None,
        }
    }

    fn compare_entries(&self, entries: &[Entry]) -> Comparison {
        if !entries.is_sorted_by(|entry, next| entry.version < next.version) {
            return Err("the versions of the history are not in order".to_owned());
        }
        if entries.first().map(|first| first.version) != Some(SystemVersion(0)) {
            return Err("the history lacks the first version".to_owned());
        }

        let is_restore = |entry: &&Entry| matches!(entry.kind, EntryKind::Restore);
        let changes = entries[1..].iter().filter(|entry| !is_restore(entry));
        let mut changes = BTreeMap::from_iter(changes.map(|entry| (entry.version, entry)));
        for DurableUpdate { update, acknowledgement, .. } in self.durable.borrow().iter() {
            let version = acknowledgement.version;
            let is_same = changes.remove(&version).is_some_and(|entry| {
                let EntryKind::Update(logged) = &entry.kind else { return false };
                Some(&*logged.delta) == update.content.as_edits()
                    && entry.provenance.source.as_deref() == Some(&self.client.label)
            });
            if !is_same {
                return Err(format!("the history lacks the update of version {}", version.0));
            }
        }
        changes
            .keys()
            .next()
            .map_or(Ok(()), |version| Err(format!("the client has not sent version {}", version.0)))
    }
}

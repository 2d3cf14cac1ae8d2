//! The [`Cluster`] of one node process in the simulated store.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use weir_policy::access::Tenant;
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::names::{Binding, NameChange, NameKey};
use weir_store::{Cluster, LeaseStore, StorageError, WriteFailures};

use super::connections::Connection;
use super::leases::MountedLeases;
use super::replication::Undo;
use super::{MountedStore, Writer, socket_address};

impl Cluster for MountedStore {
    fn advertised_address(&self) -> SocketAddr {
        socket_address(self.writer.node)
    }

    fn lease_duration(&self) -> Duration {
        self.store.contents().plan.lease.0
    }

    fn take_leases(&mut self) -> Option<Box<dyn LeaseStore>> {
        let store = self.store.clone();
        Some(Box::new(MountedLeases {
            store,
            writer: self.writer,
            formats: self.formats,
            run_seen: self.run_seen,
            stops_seen: 0,
        }))
    }

    fn has_reconnected(&mut self) -> bool {
        let run = self.store.contents().primary_of(self.writer.node).runs.current;
        std::mem::replace(&mut self.run_seen, run) != run
    }

    fn verify_owned(&mut self) -> Result<WriteFailures, StorageError> {
        let mut store = self.store.contents();
        self.claims.verify(store.connect(self.writer, Connection::Data)?)
    }

    fn release(&mut self, session: SessionId) -> Result<(), StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        self.claims.review(contents, session)?;
        if self.claims.contains(session) && contents.sessions.contains_key(&session) {
            contents.start_epoch(session, None);
            contents.replicate_authority()?;
            self.claims.disown(session);
        }
        Ok(())
    }

    fn orphans(&mut self, limit: usize) -> Result<Vec<SessionId>, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        let now = contents.clock.now();
        // A node that has restarted restores its sessions itself.
        let has_failed = |Writer { node, .. }| {
            node != self.writer.node
                && contents.leases.get(&node).is_none_or(|lease| lease.until <= now)
        };
        let visible = contents.visible_sessions(self.writer.node);
        let orphans = visible.filter(|(_, entry)| entry.owner().is_some_and(has_failed));
        Ok(orphans.map(|(session, _)| session).take(limit).collect())
    }

    fn all_sessions(&mut self) -> Result<Vec<SessionId>, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        contents.await_replicas()?;
        Ok(contents.visible_sessions(self.writer.node).map(|(session, _)| session).collect())
    }

    fn delete_if_missing(&mut self, session: SessionId) -> Result<bool, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        let is_deleted = contents.delete_if_missing(session);
        contents.replicate_authority()?;
        Ok(is_deleted)
    }

    fn names(
        &mut self,
        changes: &[(NameKey, Option<NameChange>)],
    ) -> Result<Vec<Option<Binding>>, StorageError> {
        if changes.is_empty() {
            return Ok(vec![]);
        }
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        let node = self.writer.node;

        let before = contents.names.clone();
        let bindings = changes.iter().map(|(key, change)| contents.names.apply(key, *change));
        let bindings = bindings.collect();
        if before.0 != contents.names.0 {
            // A real commit blocks, so it precedes this change.
            contents.complete_commits(node);
            contents.check_freed_names(node, &before);
            contents.log(Undo::Names(before));
        }
        contents.replicate_authority()?;
        Ok(bindings)
    }

    fn persistent_names(
        &mut self,
        tenant: &Tenant,
    ) -> Result<Vec<(SessionName, Binding)>, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        let mut existing = vec![];
        let mut releases = vec![];
        for (name, binding) in contents.names.persistent(tenant) {
            match contents.sessions.get(&binding.session) {
                Some(entry) if entry.state.is_deleted => {
                    let key = NameKey { tenant: tenant.clone(), name };
                    releases.push((key, Some(NameChange::Release(binding.session))));
                }
                Some(_) => existing.push((name, binding)),
                None => {}
            }
        }
        drop(store);

        self.names(&releases)?;
        Ok(existing)
    }

    fn save_copy(&mut self, session: SessionId, export: &[u8]) -> io::Result<String> {
        let contents = self.store.contents();
        if !contents.is_running(self.writer) {
            return Err(io::Error::other("the process has crashed"));
        }
        contents.evidence.record_copy(self.writer, session, export);
        Ok(format!("on the disk of {}", self.writer.node))
    }
}

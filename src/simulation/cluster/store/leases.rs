//! The leases in the simulated store. Renewals neither wait for commits nor need free space.

use std::net::SocketAddr;

use weir_policy::formats::FormatRange;
use weir_policy::ids::{NodeId, PublicKey};
use weir_runtime::seeded_bug::SeededBug;
use weir_store::layout::check_required_format;
use weir_store::{LeaseRenewal, LeaseStore, Peer, StorageError};

use super::connections::Connection;
use super::replication::Undo;
use super::{Lease, Store, Writer, node_address, socket_address};

/// One node process's access to the leases in the simulated store.
pub(super) struct MountedLeases {
    pub store: Store,
    pub writer: Writer,
    pub formats: FormatRange,
    /// The run of the store at the last renewal.
    pub run_seen: u64,
    /// Its count of stopped sessions then.
    pub stops_seen: u64,
}

impl LeaseStore for MountedLeases {
    fn renew(&mut self) -> Result<LeaseRenewal, StorageError> {
        let mut store = self.store.contents();
        let has_data_connection = store.connect(self.writer, Connection::Data).is_ok();
        let contents = store.connect(self.writer, Connection::Lease)?;
        let now = contents.clock.now();
        let length = contents.lease.unwrap_or_default();
        let Writer { node, process } = self.writer;

        if contents.bug == Some(SeededBug::RenewsLeaseBehindData)
            && contents
                .commits
                .iter()
                .any(|commit| commit.node == Some(node) && commit.position.completes_at > now)
        {
            return Err(StorageError::new("the renewal timed out"));
        }
        contents.reject_if_full_with(SeededBug::FullStoreRejectsRenewals)?;
        check_required_format(contents.required_format, self.formats)?;
        contents.raise_format(self.formats.oldest);

        let owned = contents.sessions.values().filter(|entry| entry.owner() == Some(self.writer));
        let lease = Lease {
            process,
            until: now.after(length),
            sessions: owned.count(),
            formats: self.formats,
        };
        let previous = contents.leases.insert(node, lease);
        contents.log(Undo::Lease(node, previous));
        contents.replicate_authority()?;
        contents.audit_features();
        if has_data_connection {
            contents.evidence.record_renewal(self.writer, now);
        }

        let was_held = previous.is_some_and(|lease| lease.process == process && lease.until > now);
        let previous_run = std::mem::replace(&mut self.run_seen, contents.runs.current);
        let previous_stops = std::mem::replace(&mut self.stops_seen, contents.stops);
        let peer = |(node, lease): (&NodeId, &Lease)| Peer {
            address: node_address(*node),
            name: node.to_string(),
            host: node.to_string(),
            sessions: lease.sessions,
            lease_remaining: lease.until.since(now),
            key: Writer { node: *node, process: lease.process }.key(),
            formats: lease.formats,
        };
        let others =
            contents.leases.iter().filter(|(other, lease)| **other != node && lease.until > now);
        let local = peer((&node, &lease));
        let peers: Vec<_> = others.map(peer).collect();
        Ok(LeaseRenewal {
            local,
            peers,
            required_format: contents.required_format,
            has_store_changed: previous_run != contents.runs.current
                || previous_stops != contents.stops,
            was_held,
            was_erased: previous_run < contents.runs.last_erased,
            is_full: contents.is_full(),
            is_unsafe: false,
            warnings: vec![],
        })
    }

    fn end(&mut self, address: SocketAddr, key: PublicKey) -> Result<(), StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Lease)?;
        if key == self.writer.key() {
            // A real commit blocks, so a node releases its lease only after its last one.
            contents.complete_commits(self.writer.node);
        }

        let is_addressed = |&node: &NodeId, &mut Lease { process, .. }: &mut Lease| {
            socket_address(node) == address && Writer { node, process }.key() == key
        };
        let ended = contents.leases.extract_if(.., is_addressed).next();
        if let Some((node, lease)) = ended {
            contents.log(Undo::Lease(node, Some(lease)));
        }
        Ok(())
    }
}

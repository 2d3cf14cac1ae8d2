//! The leases in the simulated store. Renewals neither wait for commits nor need free space.

use std::net::SocketAddr;

use weir_policy::ids::{NodeId, PublicKey};
use weir_policy::ownership::StoreRun;
use weir_runtime::seeded_bug::SeededBug;
use weir_runtime::storage::{LeaseRenewal, LeaseStore, Peer, StorageError};

use super::{Connection, Lease, Store, Writer, node_address, socket_address};

/// One node process's access to the leases in the simulated store.
pub(super) struct MountedLeases {
    pub store: Store,
    pub writer: Writer,
    pub losses_seen: u64,
}

impl LeaseStore for MountedLeases {
    fn renew(&mut self, repaired_run: Option<StoreRun>) -> Result<LeaseRenewal, StorageError> {
        let mut contents = self.store.contents();
        contents.check_access(self.writer, Connection::Lease)?;
        let (now, length) = (contents.clock.now(), contents.lease.unwrap_or_default());
        let Writer { node, process } = self.writer;
        if contents.bug == Some(SeededBug::RenewsLeaseBehindData)
            && contents.commits.iter().any(|it| it.node == node && it.completes_at > now)
        {
            return Err(StorageError::new("the renewal timed out"));
        }
        contents.reject_if_full_with(SeededBug::FullStoreRejectsRenewals)?;
        let owned =
            contents.sessions.values().filter(|it| it.owner == self.writer && !it.has_ended);
        let lease =
            Lease { process, until: now.after(length), sessions: owned.count(), repaired_run };
        contents.note_expired_lease(self.writer);
        contents.renewed_at.insert(self.writer, now);
        let previous = contents.leases.insert(node, lease);
        let was_held = previous.is_some_and(|it| it.process == process && it.until > now);
        let is_new =
            std::mem::replace(&mut self.losses_seen, contents.loss_count) != contents.loss_count;
        let peer = |(node, lease): (&NodeId, &Lease)| Peer {
            address: node_address(*node),
            host: node.to_string(),
            sessions: lease.sessions,
            lease_remaining: lease.until.since(now),
            key: Some(Writer { node: *node, process: lease.process }.key()),
            repaired_run: lease.repaired_run,
        };
        let others = contents.leases.iter().filter(|(other, it)| **other != node && it.until > now);
        let (local, peers): (_, Vec<_>) = (peer((&node, &lease)), others.map(peer).collect());
        Ok(LeaseRenewal {
            local,
            peers,
            run: StoreRun(contents.loss_count),
            store_was_reset: is_new || !was_held,
            was_erased: is_new && previous.is_none(),
            is_full: contents.is_full(),
        })
    }

    fn end(&mut self, address: SocketAddr, key: PublicKey) -> Result<(), StorageError> {
        let mut contents = self.store.contents();
        contents.check_access(self.writer, Connection::Lease)?;
        if key == self.writer.key() {
            // A real commit blocks, so a node releases its lease only after its last one.
            contents.complete_commits(self.writer.node);
            contents.finish_shutdown(self.writer);
        }
        contents.leases.retain(|&node, &mut Lease { process, .. }| {
            (socket_address(node), Writer { node, process }.key()) != (address, key)
        });
        Ok(())
    }
}

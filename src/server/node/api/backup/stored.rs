//! The export of a session that no node has in memory. It is not acquired or admitted, so it needs
//! no capacity and no quota of sessions.

use weir_policy::ids::SessionId;
use weir_policy::request_memory::Reservation;
use weir_protocol::feeds::FeedCursor;
use weir_protocol::storage::backup::qualified_name;
use weir_protocol::storage::record::SessionRecord;
use weir_session::error::NodeError;
use weir_session::feed_backlog::apply_backlog;
use weir_session::messages::FeedStep;
use weir_session::restore::{RecoveryError, replay_records};
use weir_session::solve::SourcedUpdate;
use weir_solver::NetworkEdits;
use weir_store::feed_log::FeedId;
use weir_store::{StorageError, StoredSession};

use crate::Node;
use crate::messages::{IsInMemory, ReadStored};

/// Memory for replaying the updates of a session, as a multiple of the size of its records.
pub(super) const REPLAY_EXPANSION: u64 = 5;
/// Memory of a decoded feed update, and of each of its edits.
const BYTES_PER_STEP: u64 = 512;
const BYTES_PER_EDIT: u64 = 128;

/// Estimates the memory of a feed update, and of the nodes and edges that it adds.
fn update_bytes(sourced: &SourcedUpdate) -> u64 {
    let network_edits = sourced.content.as_edits().and_then(|update| update.network_edits());
    let added_bytes = network_edits.map_or(0, NetworkEdits::added_bytes);
    BYTES_PER_EDIT * sourced.edits() as u64 + REPLAY_EXPANSION * added_bytes
}

impl Node {
    /// Exports a session from its stored records. Returns `None` if it must be requested from its
    /// owner instead, or if the caller cannot see it there.
    pub(crate) async fn export_stored(
        &self,
        session: SessionId,
    ) -> Result<Option<(Vec<u8>, Reservation)>, NodeError> {
        let Some(stored) = self.read_stored(session).await? else { return Ok(None) };
        let key = SessionRecord::peek_name(session, &stored.checkpoint);
        let is_visible =
            key.as_ref().is_some_and(|key| self.caller.can_access(session, key.name, &key.tenant));
        if !is_visible && !self.caller.can_access_all() {
            return Ok(None);
        }
        let record = self.current_record(session, stored).await?.map_err(|error| {
            if error.is_unsupported_format() {
                return StorageError::new(error).into();
            }
            let name = key.map(|key| qualified_name(&key.tenant, key.name));
            NodeError::ExportFailed { session, name, error: error.to_string() }
        })?;
        self.encode_export(record).await.map(Some)
    }

    /// Returns the records of a session if they are its latest state.
    pub(super) async fn read_stored(
        &self,
        session: SessionId,
    ) -> Result<Option<StoredSession>, NodeError> {
        // Only a running session can tell whether it has lost a version.
        let store = self.inner.store.as_ref().filter(|_| self.at_least.is_none());
        let Some(store) = store else { return Ok(None) };
        if self.inner.directory.send(IsInMemory(session)).await? {
            return Ok(None);
        }
        Ok(store.address.send(ReadStored(session)).await??)
    }

    /// Applies a session's stored updates, and those that it has yet to read from its feeds.
    async fn current_record(
        &self,
        session: SessionId,
        stored: StoredSession,
    ) -> Result<Result<SessionRecord, RecoveryError>, NodeError> {
        let environment = &self.inner.environment;
        let bytes = stored.checkpoint.len() + stored.updates.iter().map(Vec::len).sum::<usize>();
        let memory = self.reserve_for_export(REPLAY_EXPANSION * bytes as u64)?;
        let replayed =
            environment.spawn_blocking(move || (replay_records(session, &stored), memory));
        let (replayed, memory) = replayed.await.map_err(|_| NodeError::Stopped)?;
        match replayed {
            Ok(replayed) => self.with_backlog(replayed.record, memory).await,
            Err(error) => Ok(Err(error)),
        }
    }

    /// Applies to the record of a running session the updates that it has yet to read from its feeds.
    pub(crate) async fn catch_up_record(
        &self,
        record: SessionRecord,
    ) -> Result<SessionRecord, NodeError> {
        let session = record.session;
        let memory = self.reserve_for_export(2 * record.encoding_bytes())?;
        let current = self.with_backlog(record, memory).await?;
        current.map_err(|error| NodeError::ExportFailed {
            session,
            name: None,
            error: error.to_string(),
        })
    }

    /// Applies the updates that `record` lacks from its feeds. `memory` grows by their size.
    pub(super) async fn with_backlog(
        &self,
        record: SessionRecord,
        mut memory: Reservation,
    ) -> Result<Result<SessionRecord, RecoveryError>, NodeError> {
        let environment = &self.inner.environment;
        let mut backlog = vec![];
        for cursor in &record.stream.feeds {
            let feed = FeedId { tenant: record.tenant.clone(), name: cursor.feed.clone() };
            backlog.push(self.read_backlog(&feed, cursor, &mut memory).await?);
        }
        if backlog.iter().all(Vec::is_empty) {
            return Ok(Ok(record));
        }

        let now = environment.clock.now();
        let wall_time = environment.clock.wall();
        let apply = move || {
            let _memory = memory;
            apply_backlog(record, backlog, now, wall_time)
        };
        environment.spawn_blocking(apply).await.map_err(|_| NodeError::Stopped)
    }

    /// Reads a feed from `cursor` to its current end.
    async fn read_backlog(
        &self,
        feed: &FeedId,
        cursor: &FeedCursor,
        memory: &mut Reservation,
    ) -> Result<Vec<FeedStep>, NodeError> {
        let mut steps = vec![];
        let mut position = cursor.position;
        let head = self.inner.feeds.head(feed, position).await?;
        while position < head {
            let page = self.inner.feeds.read(feed, position).await?;
            position = page.last().map_or(head, |step| step.position);
            let updates = page.iter().flat_map(|step| &step.update);
            memory.grow(
                BYTES_PER_STEP * page.len() as u64 + updates.map(update_bytes).sum::<u64>(),
            )?;
            steps.extend(page);
        }
        Ok(steps)
    }
}

//! The journal that makes local feeds durable. It is a separate `SessionLog` that stores each feed like
//! a session: a checkpoint followed by appended records.

use std::collections::{BTreeMap, BTreeSet};

use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::storage::record::{FeedBatch, RecordError};

use super::feed::Feed;
use crate::feed_log::{FeedError, FeedId, MAX_FEED_BYTES};
use crate::{SessionLog, StorageError, StorageWrite, StoredSession};

pub(super) struct Journal {
    storage: Box<dyn SessionLog>,
    /// Bytes appended since the last checkpoint, by feed. The next write of any other feed must be a
    /// checkpoint. After a failed write, that one also erases whatever the failure has left.
    appended_bytes: BTreeMap<FeedId, usize>,
    /// The errors of the corrupt feeds that were deleted.
    pub damage: Vec<String>,
    /// The keys of those feeds, until they are written again, which reveals their names.
    pub discarded: BTreeSet<SessionId>,
}

impl Journal {
    pub(super) fn new(storage: Box<dyn SessionLog>) -> Self {
        Self {
            storage,
            appended_bytes: BTreeMap::new(),
            damage: vec![],
            discarded: BTreeSet::new(),
        }
    }

    pub(super) fn load(&mut self) -> Result<BTreeMap<FeedId, Feed>, FeedError> {
        let mut feeds = BTreeMap::new();
        for key in self.storage.sessions()? {
            let Some(stored) = self.storage.read(key)? else { continue };
            match replay(&stored) {
                Ok((id, feed)) => {
                    feeds.insert(id, feed);
                }
                Err(error) if error.is_unsupported() => {
                    return Err(StorageError::new(format!("feed file {key}: {error}")).into());
                }
                // The readers of a corrupt feed will detect the gap.
                Err(error) => {
                    self.commit(StorageWrite::Delete(key))?;
                    self.discarded.insert(key);
                    self.damage.push(format!("feed file {key}: {error}"));
                }
            }
        }
        Ok(feeds)
    }

    /// Makes `batch` durable, which is about to be applied to `feed`. Marks it if it is the first since
    /// the feed was discarded.
    pub(super) fn write(
        &mut self,
        id: &FeedId,
        feed: &Feed,
        batch: &mut FeedBatch,
    ) -> Result<(), FeedError> {
        let session = journal_key(id);
        batch.was_damaged |= self.discarded.contains(&session);

        let can_append = |bytes: &usize| !batch.is_deleted && *bytes < MAX_FEED_BYTES;
        let (appended_bytes, write) = match self.appended_bytes.remove(id).filter(can_append) {
            Some(before) => {
                let record = batch.to_bytes();
                let after = before + record.len();
                let number = before as u64;
                (after, StorageWrite::Updates { session, number, version: None, record })
            }
            None => {
                let checkpoint = StorageWrite::Checkpoint {
                    session,
                    epoch: 0,
                    version: SystemVersion(0),
                    record: feed.checkpoint(batch).to_bytes(),
                    archive: None,
                };
                (0, checkpoint)
            }
        };

        self.commit(write)?;
        self.appended_bytes.insert(id.clone(), appended_bytes);
        self.discarded.remove(&session);
        Ok(())
    }

    /// Stops reporting a feed that was discarded, and has not been written since.
    pub(super) fn forget_discarded(&mut self, id: &FeedId) {
        self.discarded.remove(&journal_key(id));
    }

    /// Makes the next write of a feed include its whole state.
    pub(super) fn require_checkpoint(&mut self, id: &FeedId) {
        self.appended_bytes.remove(id);
    }

    pub(super) fn remove(&mut self, id: &FeedId) -> Result<(), FeedError> {
        self.require_checkpoint(id);
        self.commit(StorageWrite::Delete(journal_key(id)))
    }

    fn commit(&mut self, write: StorageWrite) -> Result<(), FeedError> {
        if let Err(mut failures) = self.storage.commit(&[write])
            && let Some((_, error)) = failures.pop_first()
        {
            return Err(error.into());
        }
        Ok(())
    }
}

/// Rebuilds a feed from its records.
fn replay(stored: &StoredSession) -> Result<(FeedId, Feed), RecordError> {
    let checkpoint = FeedBatch::from_bytes(&stored.checkpoint)?;
    let id = FeedId { tenant: checkpoint.tenant.clone(), name: checkpoint.feed.clone() };
    let mut feed = Feed::default();
    feed.apply(checkpoint);
    for record in &stored.updates {
        feed.apply(FeedBatch::from_bytes(record)?);
    }
    Ok((id, feed))
}

/// Returns the session ID under which the journal stores a feed.
fn journal_key(id: &FeedId) -> SessionId {
    let digest = blake3::hash(format!("{} {}", id.name, id.tenant.as_str()).as_bytes());
    SessionId::from_bits(u128::from_le_bytes(std::array::from_fn(|index| digest.as_bytes()[index])))
}

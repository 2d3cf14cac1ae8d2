//! The export and the import of a feed.

use weir_policy::access::Permission;
use weir_policy::ids::{FeedName, FeedPosition};
use weir_policy::request_memory::Reservation;
use weir_protocol::storage::backup::{
    BackupHeader, FeedContents, ImportedFeed, ItemKind, encode_feed, to_export,
    update_encoding_bytes,
};
use weir_protocol::storage::record::feed_update_from_bytes;
use weir_session::error::NodeError;
use weir_store::feed_log::{ENTRY_OVERHEAD_BYTES, FeedError, FeedId};

use crate::Node;

/// What an export or a backup does with data that is damaged in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnDamage {
    Fail,
    /// Include what is intact.
    Salvage,
}

impl Node {
    /// Returns a backup of one feed of the caller's tenant with its reservation, or `None` if there is
    /// no such feed. It has the retained updates that were accepted before this call.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`], [`NodeError::Feed`], [`NodeError::Memory`].
    pub async fn export_feed(
        &self,
        name: FeedName,
        on_damage: OnDamage,
    ) -> Result<Option<(Vec<u8>, Reservation)>, NodeError> {
        self.require(Permission::Admin)?;
        let Some(summary) = self.feeds().await?.into_iter().find(|summary| summary.feed == name)
        else {
            return Ok(None);
        };
        let feed = FeedId { tenant: self.caller.tenant.clone(), name };
        let mut memory = self.reserve_for_export(0)?;
        let mut records = self.read_records(&feed, summary.position, &mut memory).await?;

        let environment = &self.inner.environment;
        let header = BackupHeader::new(environment.clock.wall()).for_kind(ItemKind::Feed);
        let encode = move || -> Result<_, NodeError> {
            memory.grow(retain_intact(&feed, &mut records, on_damage)?)?;
            let line = encode_feed(&feed.tenant, &feed.name, &records, &mut memory)?;
            drop(records);
            memory.resize(2 * line.len() as u64)?;
            Ok(Some((to_export(&header, &line), memory)))
        };
        environment.spawn_blocking(encode).await.map_err(|_| NodeError::Stopped)?
    }

    /// Reads the records of `feed` up to `head`. `memory` grows by their size.
    async fn read_records(
        &self,
        feed: &FeedId,
        head: FeedPosition,
        memory: &mut Reservation,
    ) -> Result<Vec<Vec<u8>>, NodeError> {
        let mut records = vec![];
        let mut position = FeedPosition(0);
        while position < head {
            let id = feed.clone();
            let page = self.inner.feeds.call(move |log| log.read(&id, position)).await?;
            position = page.entries.last().map_or(head, |entry| entry.position);
            for entry in page.entries.into_iter().filter(|entry| entry.position <= head) {
                memory.grow((entry.record.len() + ENTRY_OVERHEAD_BYTES) as u64)?;
                records.push(entry.record);
            }
        }
        Ok(records)
    }

    /// Creates a feed from a backup, with all its updates or not at all. They only make a retry a
    /// duplicate, and reach no session.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`]; [`FeedError::Exists`], or a limit or failure of the store.
    pub async fn import_feed(&self, contents: FeedContents) -> Result<ImportedFeed, NodeError> {
        let FeedContents { tenant, name, updates } = contents;
        self.for_tenant(tenant)?.restore_feed(name, updates).await
    }
}

/// Removes the damaged `records`, and returns the memory for encoding the largest of the others.
///
/// # Errors
/// Fails for a damaged record unless it may be removed, and for one from a later version.
fn retain_intact(
    feed: &FeedId,
    records: &mut Vec<Vec<u8>>,
    on_damage: OnDamage,
) -> Result<u64, FeedError> {
    let mut encoding_bytes = 0;
    let mut count = 0;
    for record in std::mem::take(records) {
        match feed_update_from_bytes(&record) {
            Ok((update, _)) => {
                encoding_bytes = encoding_bytes.max(update_encoding_bytes(&update, record.len()));
                records.push(record);
            }
            Err(error) if error.is_unsupported() => {
                return Err(FeedError::Store(error.to_string()));
            }
            Err(_) => count += 1,
        }
    }
    if count > 0 && on_damage == OnDamage::Fail {
        return Err(FeedError::Damaged { feed: feed.name.clone(), count });
    }
    Ok(encoding_bytes)
}

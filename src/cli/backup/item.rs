//! What the commands know about each line of a backup, once they have validated it.

use std::io::BufRead;

use weir_policy::names::NameKey;
use weir_protocol::storage::backup::{
    BackupError, BackupReader, ItemKind, ManifestFeed, decode_feed, decode_roster, decode_session,
    qualified_name,
};
use weir_protocol::storage::record::SessionRecord;
use weir_protocol::values::timestamp::Timestamp;
use weir_solver::Network;
use weir_solver::advanced::ByteSize;

pub(super) struct Item {
    /// `keys:TENANT`, `feed:TENANT/NAME`, or `TENANT/NAME` for a session.
    pub name: String,
    pub size: ByteSize,
    pub contents: Contents,
}

pub(super) enum Contents {
    AgentKeys { tenant: String, keys: usize },
    Feed { feed: ManifestFeed, updates: usize },
    Session(SessionSummary),
}

pub(super) struct SessionSummary {
    /// `None` for a session without a name.
    pub key: Option<NameKey>,
    pub unknowns: usize,
    pub nonzeros: usize,
    pub edges: usize,
    pub version: u64,
    pub last_activity: Timestamp,
}

impl Item {
    pub(super) fn decode(kind: ItemKind, line: &[u8]) -> Result<Self, BackupError> {
        let (name, contents) = match kind {
            ItemKind::AgentKeys => {
                let (tenant, roster) = decode_roster(line)?;
                let tenant = tenant.as_str().to_owned();
                let name = format!("keys:{}", tenant.escape_debug());
                (name, Contents::AgentKeys { tenant, keys: roster.0.len() })
            }
            ItemKind::Feed => {
                let contents = decode_feed(line)?;
                let tenant = contents.tenant.as_str().to_owned();
                let feed = ManifestFeed { tenant, name: contents.name };
                (name_of_feed(&feed), Contents::Feed { feed, updates: contents.updates.len() })
            }
            ItemKind::Session => {
                let record = decode_session(line)?;
                (name_of_session(&record), Contents::Session(SessionSummary::new(&record)))
            }
        };
        Ok(Self { name, size: ByteSize(line.len() as u64), contents })
    }

    pub(super) fn kind(&self) -> ItemKind {
        match self.contents {
            Contents::AgentKeys { .. } => ItemKind::AgentKeys,
            Contents::Feed { .. } => ItemKind::Feed,
            Contents::Session(_) => ItemKind::Session,
        }
    }

    /// Returns the tenant and name of a session that has a name.
    pub(super) fn session_key(&self) -> Option<&NameKey> {
        match &self.contents {
            Contents::Session(session) => session.key.as_ref(),
            Contents::AgentKeys { .. } | Contents::Feed { .. } => None,
        }
    }
}

impl SessionSummary {
    fn new(record: &SessionRecord) -> Self {
        Self {
            key: record.stream.name.map(|name| NameKey { tenant: record.tenant.clone(), name }),
            unknowns: record.checkpoint.b.len(),
            nonzeros: record.checkpoint.matrix.nnz(),
            edges: record.checkpoint.network.as_ref().map_or(0, Network::edge_count),
            version: record.checkpoint.version.0,
            last_activity: record.last_activity,
        }
    }
}

/// Validates the rest of a backup, and returns its items in order.
pub(super) fn read_items(
    reader: &mut BackupReader<impl BufRead>,
) -> Result<Vec<Item>, BackupError> {
    let mut items = vec![];
    while let Some(line) = reader.next_item()? {
        items.push(reader.header.kind_of(&line).and_then(|kind| Item::decode(kind, &line)));
    }
    // Damage takes precedence, because it explains an invalid item.
    let items: Vec<Item> = items.into_iter().collect::<Result<_, _>>()?;

    // A restored session creates the feeds that it follows, which then cannot be restored.
    if !items.is_sorted_by_key(Item::kind) {
        let reason = "expected the keys, then the feeds, then the sessions".to_owned();
        return Err(BackupError::InvalidItem { item: "order of lines", reason });
    }
    Ok(items)
}

pub(super) fn name_of_feed(ManifestFeed { tenant, name }: &ManifestFeed) -> String {
    format!("feed:{}/{name}", tenant.escape_debug())
}

pub(super) fn name_of_session(record: &SessionRecord) -> String {
    qualified_name(&record.tenant, record.stream.name.unwrap_or(record.session.into()))
}

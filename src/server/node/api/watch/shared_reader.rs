//! Reads of outputs that a node's watches share, so that their number does not load the session.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::Mutex as AsyncMutex;
use weir_policy::ids::SessionId;
use weir_policy::request_memory::{MemoryError, Purpose, Reservation};
use weir_policy::tenant_quota::Share;
use weir_protocol::values::id::name_bytes;
use weir_runtime::moment::Moment;
use weir_session::error::NodeError;
use weir_session::query::OutputsResult;
use weir_solver::{Id, OutputSelection};

use crate::Node;

/// Minimum time between two reads of the same outputs.
const MIN_INTERVAL: Duration = Duration::from_millis(10);

/// The values of one read, with their reservation.
#[derive(Debug)]
pub(crate) struct ReservedOutputs {
    pub result: OutputsResult,
    pub memory: Reservation,
}

pub(crate) type SharedOutputs = Arc<ReservedOutputs>;

/// The readers of a node's watches. There is at most one per open stream.
#[derive(Debug, Default)]
pub(crate) struct SharedReaders(Mutex<Vec<Weak<SharedReader>>>);

/// Reads one selection of a session's outputs for all watches of that selection.
#[derive(Debug)]
pub(crate) struct SharedReader {
    session: SessionId,
    outputs: OutputSelection,
    /// Covers `outputs`.
    _memory: Reservation,
    /// The callers that the values are charged to. Others must not get their errors.
    share: Share,
    /// Shared by the session's readers, so that they use only one of its query slots.
    query_slot: Arc<AsyncMutex<()>>,
    /// Number of queries that have begun.
    queries: AtomicU64,
    latest: AsyncMutex<Option<Reading>>,
}

#[derive(Debug)]
struct Reading {
    /// Number of queries that had begun before this one.
    number: u64,
    finished_at: Moment,
    result: Result<SharedOutputs, NodeError>,
}

impl SharedReaders {
    /// Returns the reader of a session's `outputs`. Linear in the number of readers.
    ///
    /// # Errors
    /// Fails if a new reader's list does not fit into the budget of the caller of `node`.
    pub(crate) fn get(
        &self,
        node: &Node,
        session: SessionId,
        outputs: &OutputSelection,
    ) -> Result<Arc<SharedReader>, MemoryError> {
        let share = node.share();
        let mut readers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        readers.retain(|reader| reader.strong_count() > 0);

        let mut query_slot = Arc::default();
        for reader in
            readers.iter().filter_map(Weak::upgrade).filter(|reader| reader.session == session)
        {
            if reader.outputs == *outputs && reader.share == share {
                return Ok(reader);
            }
            query_slot = Arc::clone(&reader.query_slot);
        }

        let reader = Arc::new(SharedReader {
            session,
            _memory: node.reserve(Purpose::Response, selection_bytes(outputs))?,
            outputs: outputs.clone(),
            share,
            query_slot,
            queries: 0.into(),
            latest: AsyncMutex::default(),
        });
        readers.push(Arc::downgrade(&reader));
        Ok(reader)
    }
}

fn selection_bytes(selection: &OutputSelection) -> u64 {
    let id_bytes = |id: &Id| match id {
        Id::Index(_) => size_of::<Id>() as u64,
        Id::Name(name) => name_bytes(name),
        Id::Pair(ends) => ends.iter().map(|end| name_bytes(end)).sum(),
    };
    match selection {
        OutputSelection::All | OutputSelection::Limited => 0,
        OutputSelection::Listed(ids) => ids.iter().map(id_bytes).sum(),
    }
}

impl SharedReader {
    /// Returns the result of a query that began after this call. The caller of `node` must already
    /// be authorized to read the session, because the query may be that of another caller.
    pub(crate) async fn read(&self, node: &Node) -> Result<SharedOutputs, NodeError> {
        let begun = self.queries.load(Ordering::SeqCst);
        let clock = &node.inner.environment.clock;
        let mut latest = self.latest.lock().await;
        if let Some(reading) = &*latest {
            if reading.number >= begun {
                return reading.result.clone();
            }
            clock.sleep(reading.finished_at.after(MIN_INTERVAL).since(clock.now())).await;
        }

        let _slot = self.query_slot.lock().await;
        let number = self.queries.fetch_add(1, Ordering::SeqCst);
        let node = node.at_least(None);
        let previous_bytes =
            latest.as_ref().and_then(|reading| Some(reading.result.as_ref().ok()?.memory.bytes()));
        let read = node.reserved_outputs(self.session, self.outputs.clone(), previous_bytes);
        let result = Box::pin(read)
            .await
            .map(|(result, memory)| Arc::new(ReservedOutputs { result, memory }));
        latest.insert(Reading { number, finished_at: clock.now(), result }).result.clone()
    }
}

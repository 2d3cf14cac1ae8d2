//! The export of a damaged session as it was before the damage.

use weir_policy::ids::SessionId;
use weir_policy::request_memory::Reservation;
use weir_session::error::NodeError;
use weir_session::restore::replay_intact_prefix;

use super::stored::REPLAY_EXPANSION;
use crate::Node;

impl Node {
    /// Works like [`export`](Self::export), but exports a damaged session at the last version whose
    /// records are intact, with the later updates of its feeds. The store is not changed.
    ///
    /// # Errors
    /// Any error of [`export`](Self::export); [`NodeError::ExportFailed`] if the checkpoint is damaged.
    pub async fn salvage(&self, session: SessionId) -> Result<(Vec<u8>, Reservation), NodeError> {
        let failure = match self.export(session).await {
            // Only a caller with access to the session gets this error.
            Err(failure @ NodeError::ExportFailed { .. }) => failure,
            exported => return exported,
        };
        let Some(stored) = self.read_stored(session).await? else { return Err(failure) };

        let bytes = stored.checkpoint.len() + stored.updates.iter().map(Vec::len).sum::<usize>();
        let memory = self.reserve_for_export(REPLAY_EXPANSION * bytes as u64)?;
        let replay = move || (replay_intact_prefix(session, stored), memory);
        let replayed = self.inner.environment.spawn_blocking(replay).await;
        let (prefix, memory) = replayed.map_err(|_| NodeError::Stopped)?;
        let prefix = prefix.map_err(|_| failure.clone())?;
        let record = self.with_backlog(prefix, memory).await?.map_err(|_| failure)?;
        self.encode_export(record).await
    }
}

//! A session's history, and the options that can be changed. Any node reads a history from the store
//! itself. It asks the owner only for the session's status, which also authorizes the caller.

use std::time::Duration;

use weir_policy::access::Permission;
use weir_policy::formats::Feature;
use weir_policy::ids::SessionId;
use weir_policy::request_memory::Purpose;
use weir_protocol::history::PastPoint;
use weir_protocol::live_options::{LiveOptions, OptionChanges};
use weir_protocol::status::{SessionState, SessionStatus};
use weir_session::error::NodeError;
use weir_session::history::{HistoryError, HistoryReader};
use weir_solver::CancelToken;

use crate::Node;
use crate::messages::OpenHistory;

/// How long a read waits for the versions that it needs to become durable, and how often it asks.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Node {
    /// Opens a session's history for reads up to `until`, or up to the current version. Returns it with
    /// the session's status. The reader blocks, so use it on the blocking pool.
    ///
    /// # Errors
    /// [`NodeError::History`], [`NodeError::Ended`], [`NodeError::LeaseExpired`], or any error of
    /// [`status`](Self::status).
    pub async fn open_history(
        &self,
        session: SessionId,
        until: Option<PastPoint>,
        cancel: CancelToken,
    ) -> Result<(HistoryReader, SessionStatus), NodeError> {
        // The past may be from before the link was made, and the log names senders and keys.
        self.caller.session_scope.is_none().ok_or(HistoryError::SignedLink)?;
        let clock = &self.inner.environment.clock;
        let started = clock.now();

        let mut status = self.current_status(session).await?;
        status.history.ok_or(HistoryError::Off)?;
        let latest = match until {
            Some(point @ (PastPoint::Version(version) | PastPoint::Before(version))) => {
                (version <= status.system_version).ok_or(HistoryError::Future(point))?;
                version
            }
            Some(point @ PastPoint::Time(time)) if time > clock.wall() => {
                return Err(HistoryError::Future(point).into());
            }
            Some(PastPoint::Time(_)) | None => status.system_version,
        };

        loop {
            (status.state != SessionState::Ended).ok_or(NodeError::Ended)?;
            if status.history.ok_or(HistoryError::Off)?.stored_version >= Some(latest) {
                break;
            }
            (clock.now().since(started) < STORE_TIMEOUT).ok_or(HistoryError::NotStored)?;
            clock.sleep(POLL_INTERVAL).await;
            status = self.current_status(session).await?;
        }

        let store = self.inner.store.as_ref().ok_or(HistoryError::NoStore)?;
        let history = store.address.send(OpenHistory(session)).await??;
        let memory = self.reservation(Purpose::Response);
        Ok((HistoryReader::new(session, history, latest, memory, cancel), status))
    }

    /// Returns a status that includes every acknowledged update. An owner without a lease still reports its
    /// own, and the history would seem to end there although another node has continued it.
    async fn current_status(&self, session: SessionId) -> Result<SessionStatus, NodeError> {
        let status = self.status(session).await?;
        status.outdated_ms.is_none().ok_or(NodeError::LeaseExpired)?;
        Ok(status)
    }

    /// Changes options of a live session, and returns all of them once that is durable.
    ///
    /// # Errors
    /// [`NodeError::NotLive`], [`NodeError::Overloaded`] if a history does not fit, [`NodeError::InDoubt`],
    /// or any error of [`query`](Self::query).
    pub async fn change_options(
        &self,
        session: SessionId,
        changes: OptionChanges,
    ) -> Result<LiveOptions, NodeError> {
        self.require(Permission::Solve)?;
        if changes.history.is_some_and(|period| !period.is_zero()) {
            self.inner.store.as_ref().ok_or(HistoryError::NoStore)?;
        }
        // Only a caller that can see the session may raise the store's format.
        self.status(session).await?.live.ok_or(NodeError::NotLive)?;
        self.use_feature(Feature::History).await?;
        self.query(session, changes).await
    }
}

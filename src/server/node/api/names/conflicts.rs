//! The names of restored sessions, and sessions whose name belongs to another one.
//!
//! That happens if the store loses a binding or a deletion while its author is cut off. The session
//! with the earlier binding is renamed, so that its updates stay available and it never regains the name.

use std::sync::Arc;
use std::time::Duration;

use weir_policy::access::Tenant;
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::names::{NameChange, NameKey, displaced_name};
use weir_protocol::stream::frame::EndReason;
use weir_protocol::stream::options::StreamOptions;
use weir_runtime::event::Event;
use weir_runtime::origin::Scope;
use weir_session::error::NodeError;
use weir_session::messages::StopSession;

use crate::Node;
use crate::messages::NameLookup;
use crate::name_registry::{NameState, OwnedName};

/// Time for which a renamed session may wait for its worker and its subscribers before it is restored.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// Binds the name of a session that is being restored. If this node has renamed the session, sets
    /// the new name in `stream`.
    pub(crate) async fn restore_name(
        &self,
        session: SessionId,
        tenant: &Tenant,
        stream: &mut StreamOptions,
    ) {
        let names = &self.inner.names;
        let Some(name) = names.adopt(session, tenant, stream, NameState::Unconfirmed) else {
            return;
        };
        stream.name = stream.name.and(Some(name.key.name));
        if name.state.is_unsettled() {
            // After a failure the name stays unconfirmed, and is bound later.
            let _ = self.rebind(&name).await;
        }
    }

    /// Returns the name that a session has, or will get, whose records have the name in `key`. A
    /// session that no node has loaded is not renamed yet.
    pub(crate) async fn current_name(
        &self,
        session: SessionId,
        key: NameKey,
    ) -> Result<SessionName, NodeError> {
        let holder = self.find_binding(&key).await?.map(|binding| binding.session);
        let is_taken = match holder.filter(|holder| *holder != session) {
            Some(holder) => self.release_if_gone(&key, holder).await != Ok(true),
            None => false,
        };
        Ok(if is_taken { displaced_name(session) } else { key.name })
    }

    /// Periodically binds the unsettled names, or renames their sessions.
    pub(crate) fn settle_name_conflicts(&self, lease: Option<Duration>) {
        let Some((relay, lease)) = self.inner.relay.as_ref().zip(lease) else { return };
        let node = self.clone();
        Arc::clone(relay).spawn_until_drain(move || async move {
            loop {
                node.inner.environment.clock.sleep(lease / 3).await;
                for name in node.inner.names.unsettled() {
                    // The next round retries.
                    let _ = Box::pin(node.settle_name(name)).await;
                }
            }
        });
    }

    async fn rebind(&self, name: &OwnedName) -> Result<NameLookup, NodeError> {
        self.inner.names.apply(&name.key, Some(NameChange::Rebind(name.binding))).await
    }

    async fn settle_name(&self, name: OwnedName) -> Result<(), NodeError> {
        let session = name.binding.session;
        let NameLookup { binding, is_final } = self.rebind(&name).await?;
        let holder = binding.map(|binding| binding.session);
        let Some(holder) = holder.filter(|holder| is_final && *holder != session) else {
            return Ok(());
        };
        if !self.release_if_gone(&name.key, holder).await? {
            let Some(renamed) = self.inner.names.rename(session, displaced_name(session)) else {
                return Ok(());
            };
            let OwnedName { key, .. } = name;
            let scope = Scope { tenant: Some(key.tenant), session: Some(key.name), origin: None };
            self.record(&scope, Event::NameLost { session, name: key.name, holder });
            self.rebind(&renamed).await?;
            self.reopen_as(session, renamed.key.name).await?;
        }
        Ok(())
    }

    /// Evicts and restores a persisted session, which stores its new `name`.
    async fn reopen_as(&self, session: SessionId, name: SessionName) -> Result<(), NodeError> {
        let handle = self.find_or_restore(session).await?;
        if handle.is_persisted && handle.name != name {
            let evicted = handle.address.send(StopSession(EndReason::Evicted));
            self.inner.environment.clock.timeout(EVICTION_TIMEOUT, evicted).await;
            self.find_or_restore(session).await?;
        }
        Ok(())
    }
}

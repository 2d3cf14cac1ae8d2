//! Sending a request to the owner of its session, or to a given peer.

use std::sync::Arc;

use weir_policy::access::Permission;
use weir_policy::formats::Feature;
use weir_policy::ids::SessionId;
use weir_session::error::NodeError;
use weir_store::{Contact, Peer};
use weir_swarm::connection::LinkError;
use weir_swarm::message::{Operation, Reply, Request, Response, SessionRequest};
use weir_swarm::peers::Call;

use crate::Node;
use crate::api::features::upgrade_incomplete;
use crate::messages::RevokeLease;
use crate::relay::owner_lookup::{Owner, OwnerLookup};
use crate::relay::{Relay, RelayError};

impl Node {
    /// Executes a request on the session's owner, which may be this node.
    pub(crate) async fn request(&self, session: SessionId, request: SessionRequest) -> Reply {
        self.require(request.required_permission())?;
        // The relay futures are boxed, so that a standalone server does not pay for their size.
        let reply = match (&self.inner.relay, request) {
            (None, request) => self.request_local(session, request).await,
            (Some(relay), SessionRequest::Update(updates)) => {
                Box::pin(self.relay_updates(relay, session, updates)).await.map(Response::Verdicts)
            }
            (Some(relay), request) => Box::pin(self.relay_request(relay, session, request)).await,
        };
        reply.map_err(|error| self.redact(error))
    }

    /// Routes an idempotent request to the session's owner, retrying after failures.
    async fn relay_request(
        &self,
        relay: &Relay,
        session: SessionId,
        request: SessionRequest,
    ) -> Reply {
        let mut lookup = OwnerLookup::new(self, relay, session);
        let is_delete = request == SessionRequest::Delete;

        let error = loop {
            let result = match lookup.owner().await {
                Ok(owner) => self.request_owner(relay, owner, session, request.clone()).await,
                // Delete anyway: an ended or unreadable session may still be in the store, and
                // deleting needs no capacity.
                Err(RelayError::Local(
                    NodeError::UnknownSession(_)
                    | NodeError::Overloaded(_)
                    | NodeError::RestoreFailed { .. },
                )) if is_delete => {
                    self.request_owner(relay, Owner::ThisNode, session, SessionRequest::Delete)
                        .await
                }
                // These requests read the stored records instead.
                Err(RelayError::Local(NodeError::Overloaded(_)))
                    if matches!(
                        request,
                        SessionRequest::Export | SessionRequest::PersistCursor { .. }
                    ) =>
                {
                    self.request_owner(relay, Owner::ThisNode, session, request.clone()).await
                }
                Err(failure) => Err(failure),
            };

            match result {
                Ok(response) => return Ok(response),
                Err(failure) => {
                    if let Err(error) = lookup.retry_after(failure).await {
                        break error;
                    }
                }
            }
        };

        match error {
            // The attempt whose response was lost may have deleted the session.
            NodeError::UnknownSession(_) if is_delete && lookup.has_lost_response() => {
                Ok(Response::Deleted)
            }
            error => Err(error),
        }
    }

    /// Makes one attempt to execute `request` on `owner`.
    pub(super) async fn request_owner(
        &self,
        relay: &Relay,
        owner: Owner,
        session: SessionId,
        request: SessionRequest,
    ) -> Result<Response, RelayError> {
        let Owner::Peer(peer) = owner else {
            return self.request_local(session, request).await.map_err(RelayError::Local);
        };
        if let SessionRequest::Query(query) = &request
            && let Some(feature) = query.feature()
        {
            relay.check_peer_has(peer, feature)?;
        }
        let is_read_only = request.required_permission() == Permission::Read;
        let response = self.request_peer(relay, peer, Operation::Session(session, request));
        // A read can wait for minutes, so it must not delay a drain.
        if is_read_only { relay.unless_draining(response).await } else { response.await }
    }

    /// Sends `operation` like [`call`](Self::call), and returns only its first response.
    pub(super) async fn request_peer(
        &self,
        relay: &Relay,
        peer: Contact,
        operation: Operation,
    ) -> Result<Response, RelayError> {
        let (response, _) = self.call(relay, peer, operation).await?;
        Ok(response)
    }

    /// Sends `operation` to another node on behalf of the current client. Returns the first
    /// response, and the open call on which stream frames may follow.
    pub(super) async fn call(
        &self,
        relay: &Relay,
        peer: Contact,
        operation: Operation,
    ) -> Result<(Response, Call), RelayError> {
        // An earlier version would ignore the list of sessions, and serve all of the tenant's.
        if self.caller.is_limited() && operation.is_authorized_by_receiver() {
            relay.check_peer_has(peer, Feature::Inputs)?;
        }

        let request = Request {
            caller: Arc::clone(&self.caller),
            hops: self.hops.saturating_add(1),
            at_least: self.at_least,
            origin: self.origin.clone(),
            operation,
        };

        let mut call = relay.peers.call(peer, request).await.map_err(|error| {
            if error == LinkError::ConnectionRefused {
                relay.renewer.do_send(RevokeLease(peer));
            }
            RelayError::NotSent(peer, error)
        })?;

        let reply = call.reply().await.map_err(|_| RelayError::NoResponse(peer))?;
        let response = reply.map_err(|error| RelayError::Remote(peer, error))?;
        Ok((response, call))
    }
}

impl Relay {
    /// Checks that `peer` has `feature`, for a request that leaves nothing of it in the store, and so
    /// does not raise the format.
    ///
    /// This node's list of peers suffices for that, however old it is: a lease names the key that
    /// authenticates the link, and each process generates its own.
    fn check_peer_has(&self, peer: Contact, feature: Feature) -> Result<(), RelayError> {
        let health = &self.store.health;
        let is_peer = |known: &Peer| known.key == peer.key;
        let has_feature = |known: &Peer| is_peer(known) && known.formats.newest >= feature.format();

        if health.find_peer(has_feature).is_some() {
            Ok(())
        } else if health.find_peer(is_peer).is_some() {
            Err(RelayError::Local(upgrade_incomplete(feature)))
        } else {
            Err(RelayError::NotSent(peer, LinkError::LeaseLost))
        }
    }
}

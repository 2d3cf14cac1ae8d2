//! The clients that wait for a certificate. A *reader* accepts any certificate that is recent enough.
//! A *challenger* has sent a nonce, which the validators must sign in a ballot of its own.

use std::sync::Arc;

use actix::{ActorFutureExt, AsyncContext, Context, SpawnHandle, WrapFuture};
use tokio::sync::oneshot;
use weir_policy::ids::SystemVersion;
use weir_protocol::verification::certification::{CertificateRequest, Certification, Freshness};
use weir_runtime::tasks::race;
use weir_session::error::NodeError;
use weir_session::messages::{FromCoordinator, RequestCertificate};

use super::ConsensusCoordinator;
use crate::validator_link::BallotId;

/// Maximum number of readers per session.
pub const MAX_WAITING_READERS: usize = 256;
/// Maximum number of challengers per session. It is lower, because each needs its own ballot, which
/// may retain a version of the system.
pub const MAX_WAITING_CHALLENGERS: usize = 16;

/// Numbers a session's clients in the order of their arrival.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClientId(u64);

/// A pending request for a certificate.
pub(super) struct Client {
    request: CertificateRequest,
    reply: oneshot::Sender<Result<Certification, NodeError>>,
    /// The timer that answers the client when its timeout expires or it cancels the request.
    deadline: SpawnHandle,
    /// The session's version when the request arrived. A challenger gets no earlier one.
    arrived_at: SystemVersion,
    /// The ballot of a challenger, once a solution is available.
    pub ballot: Option<BallotId>,
    /// Keeps the session from becoming idle.
    _token: Arc<()>,
}

impl Client {
    /// Returns whether a certificate for `version` is recent enough for the request. Always `false`
    /// for a request with a nonce.
    fn is_satisfied_by(&self, version: Option<SystemVersion>) -> bool {
        matches!(self.request.freshness, Freshness::AtLeast(required) if required <= version)
    }

    fn nonce(&self) -> Option<&String> {
        match &self.request.freshness {
            Freshness::Fresh(nonce) => Some(nonce),
            Freshness::AtLeast(_) => None,
        }
    }
}

impl ConsensusCoordinator {
    /// Returns the challengers that have no ballot yet and accept the current version, with their
    /// nonces.
    pub(super) fn nonces_without_ballot(&self) -> Vec<(ClientId, String)> {
        let waiting = self
            .clients
            .iter()
            .filter(|(_, client)| client.ballot.is_none() && client.arrived_at <= self.version);
        waiting.filter_map(|(id, client)| Some((*id, client.nonce()?.clone()))).collect()
    }

    /// Registers a client. A reader that the latest certificate satisfies is answered at once, even
    /// if the session has ended or too many clients are waiting.
    pub(super) fn add_client(
        &mut self,
        message: RequestCertificate,
        arrived_at: SystemVersion,
        _token: Arc<()>,
        ctx: &mut Context<Self>,
    ) {
        let RequestCertificate { mut request, reply_to: reply, cancelled } = message;
        if request.freshness == Freshness::AtLeast(None) {
            request.freshness = Freshness::AtLeast(Some(arrived_at));
        }

        self.last_client.0 += 1;
        let id = self.last_client;
        let is_challenger = matches!(request.freshness, Freshness::Fresh(_));
        let waiting =
            self.clients.values().filter(|other| other.nonce().is_some() == is_challenger).count();

        let timeout = self.context.environment.clock.sleep(request.timeout);
        let expiry = race(timeout, async { drop(cancelled.await) }).into_actor(self);
        let deadline =
            ctx.spawn(expiry.map(move |(), coordinator, ctx| coordinator.expire_client(id, ctx)));
        self.clients
            .insert(id, Client { request, reply, deadline, arrived_at, ballot: None, _token });
        self.respond_to_readers(ctx);

        let limit = if is_challenger { MAX_WAITING_CHALLENGERS } else { MAX_WAITING_READERS };
        let rejection = match &self.session {
            Err(ended) => Some(ended.clone()),
            Ok(_) => (waiting >= limit).then_some(NodeError::TooManyWaiting { waiting }),
        };
        if let Some(error) = rejection {
            self.respond(|other, _| other == id, &Err(error), ctx);
        } else if is_challenger {
            self.notify_session(FromCoordinator::WantsState);
        }
    }

    /// Responds to a client whose wait for a certificate has timed out, with the validators' votes
    /// so far if there are any, and otherwise with an error.
    fn expire_client(&mut self, id: ClientId, ctx: &mut Context<Self>) {
        let Some(client) = self.clients.get(&id) else { return };
        if let Some(ballot) = client.ballot {
            self.close_ballot(ballot, ctx);
            return;
        }

        let open = self.ballots.values().next_back().map(|open| open.ballot.outcome());
        let decided = self.decided.as_ref().map(|decided| decided.certification.clone());
        let failed = decided
            .into_iter()
            .chain(open)
            .find(|outcome| !outcome.certified && client.is_satisfied_by(self.proposed_version));
        self.respond(|other, _| other == id, &failed.ok_or(NodeError::NotCertifiedYet), ctx);
    }

    /// Sends the latest certificate to the readers that it satisfies.
    pub(super) fn respond_to_readers(&mut self, ctx: &mut Context<Self>) {
        let Some(certified) = &self.certified else { return };
        let outcome = certified.certification.clone();
        let version = self.latest_certificate().map(|latest| latest.statement.system_version);
        self.respond(|_, client| client.is_satisfied_by(version), &Ok(outcome), ctx);
    }

    /// Sends `result` to the clients that match `predicate`, and removes them.
    pub(super) fn respond(
        &mut self,
        predicate: impl Fn(ClientId, &Client) -> bool,
        result: &Result<Certification, NodeError>,
        ctx: &mut Context<Self>,
    ) {
        for (_, Client { request, reply: reply_to, deadline, .. }) in
            self.clients.extract_if(.., |id, client| predicate(*id, client))
        {
            ctx.cancel_future(deadline);
            let mut result = result.clone();
            if !request.include_solution
                && let Ok(certification) = &mut result
                && let Some(certificate) = &mut certification.certificate
            {
                certificate.x = None;
            }
            // The client may have disconnected.
            drop(reply_to.send(result));
        }
    }
}

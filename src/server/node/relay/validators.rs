//! Validator discovery, and the routing of requests to validators.
//!
//! The store is trusted to list the nodes, but not to say which of them are validators. A node
//! proves that it is a validator by signing its link key together with the digest of its validator
//! list.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use actix::Recipient;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::oneshot;
use weir_policy::access::{Caller, Permission};
use weir_policy::ids::{PublicKey, SessionId};
use weir_protocol::values::keys::Hex;
use weir_protocol::verification::certificate::ValidatorSignature;
use weir_protocol::verification::certification::{Contradiction, ValidatorStatus};
use weir_protocol::verification::validators::ValidatorInfo;
use weir_runtime::config::NodeConfig;
use weir_runtime::environment::Environment;
use weir_runtime::event::Event;
use weir_runtime::keyring::Keyring;
use weir_runtime::traced_message::Role;
use weir_session::labels::Labeled;
use weir_store::{Contact, Peer};
use weir_swarm::consensus_coordinator::CoordinatorContext;
use weir_swarm::evidence::Evidence;
use weir_swarm::message::{Operation, Request, Response};
use weir_swarm::validator::{Validator, ValidatorCall};
use weir_swarm::validator_link::CallValidator;
use weir_swarm::validator_message::{ValidatorReply, ValidatorRequest};

use super::Relay;
use crate::{Node, Placement};

/// A node's validator list, the verified identities of its peers, and its evidence of contradictory
/// votes.
pub(super) struct ValidatorRegistry {
    keys: Arc<Keyring>,
    evidence: Evidence,
    /// The mailbox of this node's actor that checks and signs solutions; `None` if the node is not
    /// a validator.
    local_validator: Option<Recipient<ValidatorCall>>,
    /// Peers that have been identified, by link key. The value is the validator name, or `None` for
    /// other nodes.
    identities: Mutex<BTreeMap<PublicKey, Option<String>>>,
}

impl ValidatorRegistry {
    /// Creates the registry and starts the local validator, if any. Returns `None` if the node has
    /// no validator list.
    pub(crate) fn start(
        config: &NodeConfig,
        environment: &Environment,
        placement: Placement,
    ) -> Option<Self> {
        let keys = environment.keys.clone()?;
        let evidence = Evidence::new(environment.recorder.clone());
        let local_validator = keys.signer.clone().map(|signer| {
            let local_validator = Validator::new(
                environment.clone(),
                config,
                keys.validators.clone(),
                signer,
                evidence.clone(),
            );
            placement.executor().start(|_| local_validator).recipient()
        });
        Some(Self { keys, evidence, local_validator, identities: Mutex::default() })
    }

    fn identities(&self) -> MutexGuard<'_, BTreeMap<PublicKey, Option<String>>> {
        self.identities.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_local(&self, name: &str) -> bool {
        self.keys.signer.as_ref().is_some_and(|signer| signer.name == name)
    }

    /// Returns the bytes that a validator signs to prove that the link key `key` is its own.
    fn identity_message(&self, key: PublicKey) -> Vec<u8> {
        [b"weir introduced 1\n".as_slice(), &self.keys.validators.digest().0, &key.0].concat()
    }
}

impl Relay {
    /// Returns the keys, evidence record and callback that sessions need to collect validators'
    /// signatures on their solutions, or `None` if this node has no validator list.
    pub(crate) fn coordinator_context(self: &Arc<Self>) -> Option<CoordinatorContext> {
        let ValidatorRegistry { keys, evidence, .. } = self.validator_registry.as_ref()?;
        let relay = Arc::clone(self);
        let call_validator: CallValidator = Arc::new(move |validator, session, request| {
            let relay = Arc::clone(&relay);
            Box::pin(async move { relay.call_validator(validator, session, request).await })
        });
        let environment = self.link_context.environment.clone();
        Some(CoordinatorContext {
            environment,
            keys: Arc::clone(keys),
            evidence: evidence.clone(),
            call_validator,
        })
    }

    /// Signs this node's connection key with its validator key, to prove to other nodes that it is
    /// that validator. Returns `None` if it is not a validator.
    pub(super) fn sign_identity(&self) -> Option<ValidatorSignature> {
        let registry = self.validator_registry.as_ref()?;
        let own = self.store.health.membership()?.own;
        Some(registry.keys.signer.as_ref()?.sign(&registry.identity_message(own.key)))
    }

    /// Sends a request to this node's own validator. Returns `None` if there is none.
    pub(super) async fn call_local_validator(
        &self,
        session: SessionId,
        request: ValidatorRequest,
    ) -> Option<ValidatorReply> {
        let (reply, response) = oneshot::channel();
        self.validator_registry.as_ref()?.local_validator.as_ref()?.do_send(ValidatorCall {
            session,
            request,
            reply,
        });
        response.await.ok()
    }

    /// Asks a peer to prove that it is a validator, unless its identity is already cached.
    pub(super) async fn identify_peer(&self, peer: Contact) {
        let is_new = |registry: &&ValidatorRegistry| !registry.identities().contains_key(&peer.key);
        let Some(registry) = self.validator_registry.as_ref().filter(is_new) else { return };
        let response = self
            .clock()
            .timeout(self.link_context.lease, self.request(peer, Operation::Identify))
            .await;
        let Some(Some(Response::Identity(signed))) = response else { return };

        let message = registry.identity_message(peer.key);
        let claims_validator = signed.is_some();
        let verified = signed.filter(|signed| {
            registry.keys.validators.verify(&signed.validator, &message, &signed.signature)
        });

        let others = self.other_nodes();
        let mut identities = registry.identities();
        identities.retain(|key, _| others.iter().any(|other| other.key == *key));
        let is_impostor = claims_validator && verified.is_none();
        let previous = identities.insert(peer.key, verified.map(|signed| signed.validator));
        if previous.is_none() && is_impostor {
            self.link_context
                .environment
                .recorder
                .record(Event::ValidatorUnverified { peer: peer.address.socket });
        }
    }

    async fn call_validator(
        &self,
        validator: usize,
        session: SessionId,
        request: ValidatorRequest,
    ) -> Option<ValidatorReply> {
        let registry = self.validator_registry.as_ref()?;
        let name = &registry.keys.validators.all()[validator].name;
        if registry.is_local(name) {
            let recorder = &self.link_context.environment.recorder;
            recorder.trace(session, || Some((Role::Coordinator, Role::Validator, request.label())));
            let reply = self.call_local_validator(session, request).await?;
            recorder.trace(session, || Some((Role::Validator, Role::Coordinator, reply.label())));
            return Some(reply);
        }

        if let Some(peer) = self.validator_contact(name) {
            match self.request(peer, Operation::Validator(session, request.clone())).await {
                Some(Response::Validator(reply)) => return Some(reply),
                // The validator may have restarted, so rediscover it. Validator requests are safe
                // to resend.
                _ => registry.identities().remove(&peer.key),
            };
        }

        let peer = self.discover_validator(name).await?;
        match self.request(peer, Operation::Validator(session, request)).await? {
            Response::Validator(reply) => Some(reply),
            _ => None,
        }
    }

    async fn discover_validator(&self, name: &str) -> Option<Contact> {
        self.refresh_for_unknown_peer().await;
        let mut requests: FuturesUnordered<_> = self
            .other_nodes()
            .iter()
            .map(Peer::contact)
            .map(|peer| self.identify_peer(peer))
            .collect();
        while self.validator_contact(name).is_none() {
            if requests.next().await.is_none() {
                break;
            }
        }
        self.validator_contact(name)
    }

    fn validator_contact(&self, name: &str) -> Option<Contact> {
        let identities = self.validator_registry.as_ref()?.identities();
        self.store
            .health
            .find_peer(|peer| identities.get(&peer.key).and_then(Option::as_deref) == Some(name))
    }

    /// Sends `operation` to another node on this node's own behalf rather than a client's. Returns
    /// the response, or `None` on any failure.
    async fn request(&self, peer: Contact, operation: Operation) -> Option<Response> {
        let request = Request {
            caller: Caller::anonymous(),
            hops: 1,
            at_least: None,
            origin: None,
            operation,
        };
        let mut call = self.peers.call(peer, request).await.ok()?;
        let reply = call.reply().await.ok()?;
        reply.ok()
    }
}

impl Node {
    /// Returns the status of each validator in list order. The result is empty if the node has no
    /// validator list.
    pub fn validators(&self) -> Vec<ValidatorStatus> {
        let Some((_, registry)) = self.validator_registry() else { return vec![] };
        let describe = |ValidatorInfo { name, public_key }: &ValidatorInfo| ValidatorStatus {
            name: name.clone(),
            public_key: Hex::from(*public_key).to_string(),
            address: self.validator_address(name),
        };
        registry.keys.validators.all().iter().map(describe).collect()
    }

    /// Returns the address of the member of the cluster that has proved to be the validator `name`.
    pub(crate) fn validator_address(&self, name: &str) -> Option<String> {
        let (relay, registry) = self.validator_registry()?;
        let address = if registry.is_local(name) {
            relay.store.health.own_address()
        } else {
            relay.validator_contact(name).map(|peer| peer.address)
        };
        address.map(|address| address.to_string())
    }

    /// Returns the validators that this node has seen sign contradictory votes. The votes are
    /// included only if the caller can read all tenants' sessions.
    pub fn contradictions(&self) -> Vec<Contradiction> {
        let mut cases = self
            .validator_registry()
            .map_or_else(Vec::new, |(_, registry)| registry.evidence.contradictions());
        if !(self.caller.can_access_all() && self.caller.has_permission(Permission::Read)) {
            for case in &mut cases {
                case.votes.clear();
            }
        }
        cases
    }

    fn validator_registry(&self) -> Option<(&Relay, &ValidatorRegistry)> {
        let relay = self.inner.relay.as_deref()?;
        Some((relay, relay.validator_registry.as_ref()?))
    }
}

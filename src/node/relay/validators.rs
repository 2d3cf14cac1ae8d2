//! Finds the node of each validator, and takes duties to its witness.
//!
//! The store says which nodes there are, and is not believed about who they are. A node proves that it is a validator by
//! signing the key of its links, with the digest of its list.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use actix::Recipient;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::oneshot;

use super::Relay;
use crate::ids::{PublicKey, SessionId};
use crate::node::{Node, Placement};
use crate::policy::access::{Caller, Right};
use crate::protocol::certificate::Signed;
use crate::protocol::certification::{Contradiction, ValidatorStatus};
use crate::protocol::keys::Hex;
use crate::protocol::validators::Validator;
use crate::runtime::config::NodeConfig;
use crate::runtime::environment::Environment;
use crate::runtime::event::Event;
use crate::runtime::keys::Keys;
use crate::runtime::storage::{Contact, Peer};
use crate::swarm::consensus_coordinator::Surroundings;
use crate::swarm::duty::{Duty, Testimony};
use crate::swarm::evidence::Evidence;
use crate::swarm::message::{Answer, Request, Task};
use crate::swarm::witness::{Summon, Witness};
use crate::swarm::witness_link::AskWitness;

/// What a node knows of the validators.
pub(super) struct Validation {
    keys: Arc<Keys>,
    evidence: Evidence,
    /// Where it is one of them.
    witness: Option<Recipient<Summon>>,
    /// Nodes that have introduced themselves, each with its name if it is a validator.
    introduced: Mutex<BTreeMap<PublicKey, Option<String>>>,
}

impl Validation {
    /// None where the node has no list.
    pub fn start(
        config: &NodeConfig,
        environment: &Environment,
        placement: Placement,
    ) -> Option<Self> {
        let (keys, evidence) =
            (environment.keys.clone()?, Evidence::new(environment.recorder.clone()));
        let witness = keys.own.clone().map(|own| {
            let witness = Witness::new(
                environment.clone(),
                config,
                keys.validators.clone(),
                own,
                evidence.clone(),
            );
            placement.place().start(|_| witness).recipient()
        });
        Some(Self { keys, evidence, witness, introduced: Mutex::default() })
    }

    fn introduced(&self) -> MutexGuard<'_, BTreeMap<PublicKey, Option<String>>> {
        self.introduced.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_own(&self, name: &str) -> bool {
        self.keys.own.as_ref().is_some_and(|own| own.name == name)
    }

    /// What a validator signs whose links have this key.
    fn introduction(&self, key: PublicKey) -> Vec<u8> {
        [b"weir introduced 1\n".as_slice(), &self.keys.validators.digest().0, &key.0].concat()
    }
}

impl Relay {
    /// What the coordinators of this node need; none where it has no list.
    pub fn for_coordinators(self: &Arc<Self>) -> Option<Surroundings> {
        let (Validation { keys, evidence, .. }, relay) =
            (self.validation.as_ref()?, Arc::clone(self));
        let ask: AskWitness = Arc::new(move |validator, session, duty| {
            let relay = Arc::clone(&relay);
            Box::pin(async move { relay.ask_witness(validator, session, duty).await })
        });
        let environment = self.endpoint.environment.clone();
        Some(Surroundings { environment, keys: Arc::clone(keys), evidence: evidence.clone(), ask })
    }

    /// Proves that this node is a validator, if it is one.
    pub(super) fn introduce(&self) -> Option<Signed> {
        let (validation, own) = (self.validation.as_ref()?, self.store.health.swarm()?.own);
        Some(validation.keys.own.as_ref()?.sign(&validation.introduction(own.key?)))
    }

    /// Asks the witness of this node, if it has one.
    pub(super) async fn summon(&self, session: SessionId, duty: Duty) -> Option<Testimony> {
        let (answer, answered) = oneshot::channel();
        self.validation.as_ref()?.witness.as_ref()?.do_send(Summon { session, duty, answer });
        answered.await.ok()
    }

    /// Asks a node whether it is a validator, unless that is known.
    pub(super) async fn get_to_know(&self, peer: Contact) {
        let is_new = |validation: &&Validation| !validation.introduced().contains_key(&peer.key);
        let Some(validation) = self.validation.as_ref().filter(is_new) else { return };
        let answer =
            self.clock().within(self.endpoint.lease, self.ask(peer, Task::Introduce)).await;
        let Some(Some(Answer::Introduction(signed))) = answer else { return };
        let message = validation.introduction(peer.key);
        let claims = signed.is_some();
        let proven = signed.filter(|it| {
            validation.keys.validators.has_signed(&it.validator, &message, &it.signature)
        });
        let (others, mut introduced) = (self.others(), validation.introduced());
        introduced.retain(|key, _| others.iter().any(|other| other.key == Some(*key)));
        let is_false = claims && proven.is_none();
        if introduced.insert(peer.key, proven.map(|signed| signed.validator)).is_none() && is_false
        {
            self.endpoint
                .environment
                .recorder
                .record(Event::ValidatorUnverified { peer: peer.address.socket });
        }
    }

    async fn ask_witness(
        &self,
        validator: usize,
        session: SessionId,
        duty: Duty,
    ) -> Option<Testimony> {
        let validation = self.validation.as_ref()?;
        let name = &validation.keys.validators.all()[validator].name;
        if validation.is_own(name) {
            return self.summon(session, duty).await;
        }
        if let Some(peer) = self.node_of(name) {
            match self.ask(peer, Task::Witness(session, duty.clone())).await {
                Some(Answer::Testimony(testimony)) => return Some(testimony),
                // It may have been started again. No duty does harm when it comes twice.
                _ => validation.introduced().remove(&peer.key),
            };
        }
        match self.ask(self.look_for(name).await?, Task::Witness(session, duty)).await? {
            Answer::Testimony(testimony) => Some(testimony),
            _ => None,
        }
    }

    async fn look_for(&self, name: &str) -> Option<Contact> {
        self.look_for_newcomers().await;
        let mut asked: FuturesUnordered<_> = self
            .others()
            .iter()
            .filter_map(Peer::contact)
            .map(|peer| self.get_to_know(peer))
            .collect();
        while self.node_of(name).is_none() && asked.next().await.is_some() {}
        self.node_of(name)
    }

    fn node_of(&self, name: &str) -> Option<Contact> {
        let introduced = self.validation.as_ref()?.introduced();
        self.store.health.find_peer(|peer| {
            peer.key.and_then(|key| introduced.get(&key)?.as_deref()) == Some(name)
        })
    }

    /// Asks on behalf of no client.
    async fn ask(&self, peer: Contact, task: Task) -> Option<Answer> {
        let request = Request { caller: Caller::anybody(), hops: 1, at_least: None, task };
        self.peers.call(peer, request).await.ok()?.reply().await.ok()?.ok()
    }
}

impl Node {
    /// In the order of their list; none without one.
    pub fn validators(&self) -> Vec<ValidatorStatus> {
        let Some((relay, validation)) = self.validation() else { return vec![] };
        let describe = |Validator { name, public_key }: &Validator| {
            let address = match validation.is_own(name) {
                true => relay.store.health.own_address(),
                false => relay.node_of(name).map(|peer| peer.address),
            };
            let (public_key, address) =
                (Hex::from(*public_key).to_string(), address.map(|it| it.to_string()));
            ValidatorStatus { name: name.clone(), public_key, address }
        };
        validation.keys.validators.all().iter().map(describe).collect()
    }

    /// Validators that this node has caught. Their votes are for callers who may read the sessions of all tenants.
    pub fn contradictions(&self) -> Vec<Contradiction> {
        let mut cases =
            self.validation().map_or_else(Vec::new, |(_, it)| it.evidence.contradictions());
        if !(self.caller.sees_all() && self.caller.may(Right::Read)) {
            cases.iter_mut().for_each(|case| case.votes.clear());
        }
        cases
    }

    fn validation(&self) -> Option<(&Relay, &Validation)> {
        let relay = self.parts.relay.as_deref()?;
        Some((relay, relay.validation.as_ref()?))
    }
}

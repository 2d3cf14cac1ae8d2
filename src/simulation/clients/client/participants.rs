//! Builds the other participants in the session that a client has opened:
//!
//! - *followers*, which are further subscribers;
//! - the *cost sender*, which sends updates and checks that they were applied;
//! - the *agents*, which report values for `b`;
//! - the *certificate client*, which requests certificates.

use futures_util::FutureExt;
use futures_util::future::join_all;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use weir_policy::ids::SessionId;

use super::{Client, ClientOutcome};
use crate::checks::reference_model::ReferenceModel;
use crate::checks::subscriber_copy::Selection;
use crate::clients::agents::Agents;
use crate::clients::certificate_client::CertificateClient;
use crate::clients::cost_sender::CostSender;
use crate::clients::follower::Follower;
use crate::clients::pool::MachinePool;
use crate::clients::unkeyed::UnkeyedUpdates;
use crate::scenario::agents_plan::AgentsPlan;
use crate::scenario::session_plan::{ClientPlan, CostsPlan};

/// The cost sender has a constant latency, which is this quantile of the link's distribution.
const MEDIAN: f64 = 0.5;

impl Client {
    /// Returns a future that runs the session's followers. It never resolves, even if they all end, so
    /// the caller can race it with the client itself.
    pub(super) fn followers(
        &mut self,
        session: SessionId,
    ) -> impl Future<Output = ClientOutcome> + use<> {
        // The followers alternate between all of `x` and a few of its entries.
        let selections = [Selection::All, Selection::Listed].into_iter().cycle();
        let mut runs = vec![];
        for (index, selection) in (0..self.plan.client.followers).zip(selections) {
            let label = format!("{}/follower-{index}", self.label);
            runs.push(self.follower(label, session, selection).run());
        }
        join_all(runs).then(|_| std::future::pending())
    }

    /// Creates a follower that sends each request to a random machine.
    fn follower(&mut self, label: String, session: SessionId, selection: Selection) -> Follower {
        let rng = ChaCha8Rng::from_rng(&mut self.rng);
        let balancer_rng = ChaCha8Rng::from_rng(&mut self.rng);
        let machines = self.machines.for_client(&label).starting_at(0).load_balanced(balancer_rng);

        Follower {
            label,
            session,
            selection,
            rng,
            clock: self.clock.clone(),
            trace: self.trace.clone(),
            machines,
            findings: self.findings.clone(),
        }
    }

    /// Returns a future that runs the session's agents, and then the final checks.
    pub(super) fn run_agents(
        &self,
        plan: AgentsPlan,
        machines: MachinePool,
        session: SessionId,
        model: &ReferenceModel,
    ) -> impl Future<Output = ()> + use<> {
        let certificates = self.certificate_client(session, model);
        let agents = Agents {
            label: self.label.clone(),
            plan,
            faults: self.agent_faults.clone(),
            clock: self.clock.clone(),
            trace: self.trace.clone(),
            session,
            session_name: self.plan.name.clone(),
            model: model.clone(),
            findings: self.findings.clone(),
            requests: self.requests.clone(),
            certificates: certificates.clone(),
            histories: Default::default(),
        };

        // The updates of cost storms are checked by a cost sender that sends none of its own.
        let has_storms = self.storm_target.is_some();
        let storm_checker = has_storms.then(|| self.cost_sender(machines.clone(), session, model));

        let rng = self.cost_rng.clone();
        let ClientPlan { sender_node, load_balanced, .. } = self.plan.client;
        // Unless the scenario says where requests go, the agents are spread over the machines.
        let is_routing_planned = sender_node.is_some() || load_balanced;
        let machines_of_agent = move |index: u8| {
            if is_routing_planned { machines.clone() } else { machines.spread(index.into()) }
        };

        async move {
            agents.run(rng, machines_of_agent).await;

            // A cost sender ends with the final check of the certificates.
            if let Some(checker) = storm_checker {
                checker.run(CostsPlan::IDLE).await;
            } else if let Some(certificates) = certificates {
                certificates.final_check().await;
            }
        }
    }

    /// Creates the sender of updates to a `session` whose system is still that of `model`.
    pub(super) fn cost_sender(
        &self,
        machines: MachinePool,
        session: SessionId,
        model: &ReferenceModel,
    ) -> CostSender {
        CostSender {
            certificates: self.certificate_client(session, model),
            label: format!("{}/costs", self.label),
            rng: self.cost_rng.clone(),
            clock: self.clock.clone(),
            trace: self.trace.clone(),
            machines,
            session,
            reconnects_after: self.plan.client.reconnects_after.map(|after| after.0),
            initial: model.clone(),
            model: model.clone(),
            sent: vec![],
            unkeyed: UnkeyedUpdates::new(model.order()),
            is_creation_durable: self.is_creation_durable,
            latest_epoch: 0,
            name: self.plan.stream_options().name,
            session_name: self.plan.name.clone(),
            findings: self.findings.clone(),
            requests: self.requests.clone(),
            requested_at: self.requested_at,
            latency: self.link.sample(MEDIAN),
            storms: self.storms.clone(),
            storm_target: self.storm_target.clone(),
        }
    }

    /// Registers `session` and its `initial` system with the auditor, and creates the client that requests
    /// its certificates. Returns `None` if the run has no auditor.
    fn certificate_client(
        &self,
        session: SessionId,
        initial: &ReferenceModel,
    ) -> Option<CertificateClient> {
        let auditor = self.auditor.clone()?;
        let label = format!("{}/certificates", self.label);
        auditor.register_session(&label, session, initial.clone());

        Some(CertificateClient {
            label,
            session,
            auditor,
            machines: self.machines.clone(),
            clock: self.clock.clone(),
            trace: self.trace.clone(),
            findings: self.findings.clone(),
            session_name: self.plan.name.clone(),
            requests: self.requests.clone(),
        })
    }
}

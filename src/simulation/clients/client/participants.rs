//! What runs beside a client on its session: further subscribers, the sender of updates, the agents
//! and the requests for certificates.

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

/// The quantile of the link's latency that the sender of updates has.
const MEDIAN: f64 = 0.5;

impl Client {
    /// Returns a future that runs the session's further subscribers, and never resolves.
    pub(super) fn followers(
        &mut self,
        session: SessionId,
    ) -> impl Future<Output = ClientOutcome> + use<> {
        let selections = [Selection::All, Selection::Listed].into_iter().cycle();
        let followers =
            (0..self.plan.client.followers).zip(selections).map(|(index, selection)| {
                let label = format!("{}/follower-{index}", self.label);
                let follower = Follower {
                    session,
                    selection,
                    rng: ChaCha8Rng::from_rng(&mut self.rng),
                    clock: self.clock.clone(),
                    trace: self.trace.clone(),
                    machines: self
                        .machines
                        .for_client(&label)
                        .starting_at(0)
                        .load_balanced(ChaCha8Rng::from_rng(&mut self.rng)),
                    findings: self.findings.clone(),
                    label,
                };
                follower.run()
            });
        join_all(followers).then(|_| std::future::pending())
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
        let has_storms = self.storm_target.is_some();
        let storm_checker = has_storms.then(|| self.cost_sender(machines.clone(), session, model));

        let rng = self.cost_rng.clone();
        let ClientPlan { sender_node, load_balanced, .. } = self.plan.client;
        let has_chosen_nodes = sender_node.is_some() || load_balanced;
        let connect = move |index: u8| {
            if has_chosen_nodes { machines.clone() } else { machines.spread(index.into()) }
        };
        async move {
            agents.run(rng, connect).await;
            match (storm_checker, certificates) {
                (Some(checker), _) => checker.run(CostsPlan::IDLE).await,
                (None, Some(certificates)) => certificates.final_check().await,
                (None, None) => {}
            }
        }
    }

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
            rollbacks_seen: 0,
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

    fn certificate_client(
        &self,
        session: SessionId,
        initial: &ReferenceModel,
    ) -> Option<CertificateClient> {
        let auditor = self.auditor.clone()?;
        let label = format!("{}/certificates", self.label);
        auditor.register_session(&label, session, initial.clone());
        let machines = self.machines.clone();
        let clock = self.clock.clone();
        let trace = self.trace.clone();
        Some(CertificateClient {
            label,
            session,
            auditor,
            machines,
            clock,
            trace,
            findings: self.findings.clone(),
            session_name: self.plan.name.clone(),
            requests: self.requests.clone(),
        })
    }
}

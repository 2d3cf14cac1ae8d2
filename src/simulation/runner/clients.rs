//! The construction of a run's clients and storms.

use std::rc::Rc;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinSet;
use weir_policy::ids::{NodeId, SessionName};
use weir_runtime::clock::Clock;
use weir_runtime::entropy::Entropy;
use weir_runtime::moment::Moment;
use weir_session::prepared::PreparedSession;

use super::Simulation;
use super::templates::SessionTemplate;
use crate::checks::edge_table::EdgeTable;
use crate::checks::findings::SharedFindings;
use crate::checks::subscriber_copy::{Selection, SubscriberCopy};
use crate::clients::agents::announce_false_reports;
use crate::clients::client::Client;
use crate::clients::history_client::HistoryClient;
use crate::clients::input_client::InputClient;
use crate::clients::name_client::NameClient;
use crate::clients::network_client::NetworkClient;
use crate::clients::pool::MachinePool;
use crate::clients::script::Script;
use crate::clients::storm::{Storm, StormTarget};
use crate::cluster::audit::Auditor;
use crate::cluster::machine::Machine;
use crate::scenario::DurabilityPlan;
use crate::scenario::faults::FaultKind;
use crate::scenario::inputs_plan::InputsPlan;
use crate::scenario::recorded_history::RecordedHistory;
use crate::scenario::session_plan::{CostsPlan, ReusePlan, SessionPlan};
use crate::scenario::storm_plan::StormPlan;
use crate::trace::Trace;

/// What every kind of simulated client is built from.
struct ClientParts {
    label: String,
    plan: SessionPlan,
    prepare: Box<dyn Fn() -> PreparedSession>,
    clock: Clock,
    trace: Trace,
    machines: MachinePool,
    findings: SharedFindings,
}

impl Simulation {
    /// Starts the storms, the announcements of false reports and the clients. A task resolves to
    /// the label of its client if that has finished as planned.
    pub(super) fn spawn_clients(
        &self,
        labels: &[String],
        templates: Vec<SessionTemplate>,
        machines: &[Machine],
        findings: &SharedFindings,
    ) -> JoinSet<Option<String>> {
        let mut tasks = JoinSet::new();
        for storm in self.storms(&templates, machines, findings) {
            tasks.spawn_local(storm.map(|()| None));
        }

        for fault in &self.scenario.faults {
            if fault.kind == FaultKind::FalseReports {
                let pool = MachinePool::new("agents", machines, 0, self.clock());
                let trace = self.trace.clone();
                actix_rt::spawn(announce_false_reports(fault.clone(), pool, self.clock(), trace));
            }
        }

        for (label, template) in labels.iter().cloned().zip(templates) {
            let client = self.client(&label, template, machines, findings);
            tasks.spawn_local(async move { client.await.then_some(label) });
        }
        tasks
    }

    /// Returns a future that runs the client of a session, and resolves to whether it finished as
    /// planned.
    fn client(
        &self,
        label: &str,
        template: SessionTemplate,
        machines: &[Machine],
        findings: &SharedFindings,
    ) -> LocalBoxFuture<'static, bool> {
        let plan = template.plan.clone();
        let table = template.table.clone();
        let history = template.history.clone();
        let storm_target = template.storm_target.clone();
        let prepare =
            move || template.prepare().expect("`build_templates` has prepared this session");

        let clock = self.clock();
        let parts = ClientParts {
            label: label.to_owned(),
            machines: MachinePool::new(label, machines, plan.node, clock.clone()),
            plan,
            prepare: Box::new(prepare),
            clock,
            trace: self.trace.clone(),
            findings: findings.clone(),
        };

        if let Some(history) = history {
            self.history_client(parts, history)
        } else if !parts.plan.script.is_empty() {
            self.script_client(parts)
        } else if let Some(reuse) = parts.plan.reuse {
            self.name_client(parts, reuse)
        } else if let Some((table, inputs)) = table.clone().zip(parts.plan.inputs) {
            self.input_client(parts, table, inputs)
        } else if let Some((table, costs)) = table.zip(parts.plan.costs) {
            self.network_client(parts, table, costs)
        } else {
            self.stream_client(parts, storm_target)
        }
    }

    fn script_client(&self, parts: ClientParts) -> LocalBoxFuture<'static, bool> {
        let ClientParts { plan, prepare, clock, trace, machines, findings, .. } = parts;
        let script = Script {
            prepare,
            time_limit: self.scenario.time_limit.0,
            plan,
            clock,
            trace,
            machines,
            latency: self.scenario.link.latency_min.0,
            findings,
            auditor: self.auditor(),
        };
        Box::pin(script.run())
    }

    fn history_client(
        &self,
        parts: ClientParts,
        history: Rc<RecordedHistory>,
    ) -> LocalBoxFuture<'static, bool> {
        let ClientParts { label, plan, prepare, clock, trace, machines, findings } = parts;
        let rng = self.rng("link", &plan.name);
        Box::pin(
            HistoryClient { label, plan, history, prepare, clock, trace, machines, findings }
                .run(rng),
        )
    }

    fn name_client(&self, parts: ClientParts, reuse: ReusePlan) -> LocalBoxFuture<'static, bool> {
        let ClientParts { label, plan, prepare, clock, trace, machines, findings } = parts;
        let rng = self.rng("costs", &plan.name);
        let client = NameClient {
            label,
            name: SessionName::new(&plan.name).expect("the scenario has been validated"),
            plan: reuse,
            prepare,
            clock,
            trace,
            machines: machines.load_balanced(self.rng("link", &plan.name)),
            findings,
            history: Default::default(),
        };
        Box::pin(client.run(rng))
    }

    fn network_client(
        &self,
        parts: ClientParts,
        table: EdgeTable,
        costs: CostsPlan,
    ) -> LocalBoxFuture<'static, bool> {
        let ClientParts { label, plan, prepare, clock, trace, machines, findings } = parts;
        let rng = self.rng("costs", &plan.name);
        let client = NetworkClient {
            label,
            name: plan.name,
            opens_at: plan.client.opens_at.0,
            has_history: plan.history.is_some(),
            prepare,
            costs,
            table,
            clock,
            trace,
            machines,
            findings,
        };
        Box::pin(client.run(rng))
    }

    fn input_client(
        &self,
        parts: ClientParts,
        table: EdgeTable,
        inputs: InputsPlan,
    ) -> LocalBoxFuture<'static, bool> {
        let ClientParts { label, plan, prepare, clock, trace, machines, findings } = parts;
        let rng = self.rng("costs", &plan.name);
        let mut fault_kinds = self.scenario.faults.iter().map(|fault| fault.kind);
        let client = InputClient {
            label,
            name: plan.name,
            plan: inputs,
            opens_at: plan.client.opens_at.0,
            table,
            has_clock_faults: fault_kinds
                .any(|kind| matches!(kind, FaultKind::ClockAhead | FaultKind::ClockBehind)),
            prepare,
            clock,
            trace,
            machines,
            findings,
        };
        Box::pin(client.run(rng))
    }

    fn stream_client(
        &self,
        parts: ClientParts,
        storm_target: Option<Rc<StormTarget>>,
    ) -> LocalBoxFuture<'static, bool> {
        let ClientParts { label, plan, prepare, clock, trace, machines, findings } = parts;
        let is_sync =
            self.scenario.node.store.is_some_and(|store| store.durability == DurabilityPlan::Sync);
        let agent_faults =
            self.scenario.faults.iter().filter(|fault| fault.corrupts_agent_of(&plan));

        let client = Client {
            is_creation_durable: is_sync && machines.is_cluster() && plan.stream_options().live,
            label,
            rng: self.rng("link", &plan.name),
            cost_rng: self.rng("costs", &plan.name),
            link: self.scenario.link,
            clock,
            trace,
            machines,
            findings,
            auditor: self.auditor(),
            was_warned: false,
            is_deleting: false,
            socket: Default::default(),
            copy: SubscriberCopy::new(Selection::All),
            requests: self.requests.clone(),
            connecting: None,
            requested_at: Moment::default(),
            storms: self.storms.clone(),
            storm_target,
            agent_faults: agent_faults.cloned().collect(),
            plan,
            prepare,
        };
        Box::pin(client.run())
    }

    /// Returns a future for each storm, which runs it.
    fn storms(
        &self,
        templates: &[SessionTemplate],
        machines: &[Machine],
        findings: &SharedFindings,
    ) -> Vec<LocalBoxFuture<'static, ()>> {
        let prepare = |(number, plan): (u32, StormPlan)| {
            let targeted = templates.iter().filter(|template| plan.targets(&template.plan));
            let targets =
                Vec::from_iter(targeted.filter_map(|template| template.storm_target.clone()));
            for target in &targets {
                target.expect_storm();
            }

            // The stream does not depend on the number, so the minimizer can remove other storms.
            let rng = self.rng("storm", plan.session.as_deref().unwrap_or_default());
            let label = format!("storm-{number}");
            let storm = Storm {
                machines: MachinePool::new(&label, machines, 0, self.clock()),
                label,
                plan,
                targets,
                activity: self.storms.clone(),
                link: self.scenario.link,
                clock: self.clock(),
                trace: self.trace.clone(),
                requests: self.requests.clone(),
                findings: findings.clone(),
            };
            storm.run(rng).boxed_local()
        };
        (1..).zip(self.scenario.storms()).map(prepare).collect()
    }

    /// Returns the random number stream of a session for one `purpose`.
    fn rng(&self, purpose: &str, session: &str) -> ChaCha8Rng {
        Entropy::seeded(self.seed, NodeId::default()).stream(&format!("{purpose}/{session}"))
    }

    fn auditor(&self) -> Option<Auditor> {
        self.validators.as_ref().map(|validators| validators.auditor.clone())
    }
}

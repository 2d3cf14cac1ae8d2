//! Simulated agents, honest and Byzantine, that report the same entries of `b` to a session.
//!
//! Each `agent` sends its reports when they are due, independently of the others. After each report,
//! `checks` verifies that the aggregate lies within the range of the true reports, and that only
//! silent agents expire.

mod agent;
mod checks;

use std::cell::RefCell;

use futures_util::future::join_all;
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;
use weir_policy::ids::SessionId;
use weir_protocol::status::cluster::TimedOperation;
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_runtime::traced_message::Label;
use weir_solver::{Change, Update};

use self::agent::Agent;
use crate::checks::findings::SharedFindings;
use crate::checks::reference_model::ReferenceModel;
use crate::clients::acknowledgement::Acknowledgement;
use crate::clients::certificate_client::CertificateClient;
use crate::clients::pool::MachinePool;
use crate::scenario::agents_plan::{AgentsPlan, agent_name};
use crate::scenario::faults::FaultPlan;
use crate::trace::Trace;
use crate::trace::request_log::{RequestId, RequestLog};

/// Number of entries of `b`, counted from row 0, for which each simulated agent reports a value.
pub(crate) const REPORTED_ROWS: usize = 3;
/// Largest change of the true value from one round to the next.
const MAX_STEP: f64 = 0.1;
/// Largest relative error of a single reported value.
const NOISE: f64 = 0.01;

/// The agents of one session.
pub(crate) struct Agents {
    pub label: String,
    pub plan: AgentsPlan,
    /// The `false_reports` faults that apply to the session.
    pub faults: Vec<FaultPlan>,
    pub clock: Clock,
    pub trace: Trace,
    pub session: SessionId,
    /// The scenario's name for the session.
    pub session_name: String,
    pub model: ReferenceModel,
    pub findings: SharedFindings,
    pub requests: RequestLog,
    /// Present if the nodes are validators.
    pub certificates: Option<CertificateClient>,
    /// What each agent has sent so far. It starts empty.
    pub histories: RefCell<Vec<ReportHistory>>,
}

/// A report that is planned for one agent.
struct Turn {
    round: u16,
    due: Moment,
    request: RequestId,
    true_value: f64,
    /// The value on which the agents that lie in this round collude.
    false_value: f64,
    /// For each row, the factor by which the reported value differs from those.
    noise: [f64; REPORTED_ROWS],
}

#[derive(Default)]
pub(crate) struct ReportHistory {
    sent: Vec<SentReport>,
    applied: Option<AppliedReport>,
}

struct SentReport {
    values: Vec<f64>,
    is_false: bool,
}

#[derive(Clone, Copy)]
struct AppliedReport {
    /// The position among the agent's sent reports.
    index: usize,
    acknowledgement: Acknowledgement,
}

impl Agents {
    /// Runs all agents until they have sent their reports, or the session is gone. `connect` returns
    /// the nodes of the agent with a given index.
    pub(crate) async fn run(mut self, mut rng: ChaCha8Rng, connect: impl Fn(u8) -> MachinePool) {
        // Set the model's `b` to 0 in the reported rows, so that its residual there is `−A x`.
        let mut zero_rows = Update::default();
        for row in 0..self.rows() {
            zero_rows.edit_b(row, Change::Set(0.0), None);
        }
        self.model.apply(&zero_rows);
        self.histories.get_mut().resize_with(self.plan.count().into(), ReportHistory::default);

        let start = |(index, turns)| {
            let machines = connect(index).for_client(&self.agent_label(index));
            Agent { group: &self, index, machines }.run(turns)
        };
        join_all((0..self.plan.count()).zip(self.schedule(&mut rng)).map(start)).await;

        if let Some(time_to_live) = self.plan.time_to_live() {
            self.check_all_expire(&connect(0), time_to_live).await;
        }
    }

    /// Returns the turns of each agent. In every round, the agents take theirs in random order.
    fn schedule(&self, rng: &mut ChaCha8Rng) -> Vec<Vec<Turn>> {
        let mut order = Vec::from_iter(0..usize::from(self.plan.count()));
        let mut turns = Vec::from_iter(order.iter().map(|_| vec![]));
        let mut due = self.clock.now();
        let mut true_value = rng.random_range(-1.0..1.0);

        for round in 1..=self.plan.rounds {
            order.shuffle(rng);
            true_value += rng.random_range(-MAX_STEP..MAX_STEP);
            let false_value = rng.random_range(-1.0..1.0) * 10_f64.powi(rng.random_range(1..28));

            for &agent in &order {
                due = due.after(self.plan.every.0);
                if rng.random_bool(self.plan.silence) {
                    continue;
                }

                let operation = TimedOperation::CostPropagation;
                let request = self.requests.begin(operation, &self.session_name, due);
                let noise = std::array::from_fn(|_| 1.0 + rng.random_range(-NOISE..NOISE));
                turns[agent].push(Turn { round, due, request, true_value, false_value, noise });
            }
        }
        turns
    }

    fn rows(&self) -> usize {
        REPORTED_ROWS.min(self.model.order())
    }

    fn agent_label(&self, index: u8) -> String {
        format!("{}/{}", self.label, agent_name(index))
    }

    /// Returns whether a report that the agent sends now is false.
    fn lies(&self, index: u8) -> bool {
        let now = self.clock.now().since(Moment::default());
        let is_active = |fault: &FaultPlan| fault.agent() == index && fault.is_active_at(now);
        index >= self.plan.honest || self.faults.iter().any(is_active)
    }
}

/// Waits for the start of a `false_reports` fault, and adds it to the trace and the statistics.
pub(crate) async fn announce_false_reports(
    fault: FaultPlan,
    machines: MachinePool,
    clock: Clock,
    trace: Trace,
) {
    clock.sleep(fault.at.0.saturating_sub(clock.now().since(Moment::default()))).await;
    machines.count_fault(fault.kind);

    let kind = fault.kind.as_str();
    let agent = agent_name(fault.agent());
    let duration = format!("for {}", fault.duration);
    trace.log(clock.now(), "fault", format!("{kind} of {agent} {duration}"));

    let label = || Label::new("fault").detail(kind).values(duration);
    machines.for_client(&format!("client/{agent}")).trace_note(label);
}

//! Agents that report the same entries of `b` to a session, some of them falsely. After each report the judge reads `x`,
//! finds `b` as `A x`, and holds it against what the honest agents have said.

use std::time::Duration;

use rand::RngExt;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;
use weir_solver::{Change, Update};

use crate::ids::{PublicKey, SessionId, SystemVersion};
use crate::policy::durability::{Persistence, life_of};
use crate::policy::invariants::Invariant;
use crate::policy::reports::{CostReport, ReportRefusal};
use crate::runtime::clock::Clock;
use crate::session::messages::{CostVerdicts, CostsUnavailable, SolutionState};
use crate::session::solve::{CostVerdict, SourcedDelta};
use crate::simulation::agents_plan::AgentsPlan;
use crate::simulation::findings::{Fault, SharedFindings};
use crate::simulation::judge::KnownSystem;
use crate::simulation::machines::Machines;
use crate::simulation::trace::Trace;

/// The first so many entries of `b` are reported.
const ROWS: usize = 3;
/// An agent that has no verdict tries again after this time.
const RETRY_AFTER: Duration = Duration::from_millis(10);
/// How long the judge waits until a report is solved.
const PATIENCE: Duration = Duration::from_secs(1);

/// The agents of one session, and their judge.
pub struct Agents {
    pub who: String,
    pub draws: ChaCha8Rng,
    pub clock: Clock,
    pub trace: Trace,
    pub machines: Machines,
    pub session: SessionId,
    /// n.
    pub order: usize,
    pub known: KnownSystem,
    pub findings: SharedFindings,
}

/// A report that has counted.
struct Counted {
    costs: Vec<(u32, f64)>,
    version: SystemVersion,
    is_kept: bool,
}

impl Agents {
    /// Sends all reports, unless the session is gone before.
    pub async fn report(mut self, plan: AgentsPlan) {
        // The judge's `b` is 0 in the reported rows, so its residual there is `−A x`.
        let mut cleared = Update::default();
        (0..ROWS.min(self.order)).for_each(|row| cleared.edit_rhs(row, Change::Set(0.0), None));
        self.known.change(&cleared);
        let mut honest: Vec<Option<Counted>> = (0..plan.honest).map(|_| None).collect();
        let mut turns: Vec<u8> = (0..plan.honest + plan.byzantine).collect();
        for round in 1..=plan.rounds {
            turns.shuffle(&mut self.draws);
            let truth = self.draws.random_range(-1.0..1.0);
            let lie =
                self.draws.random_range(-1.0..1.0) * 10_f64.powi(self.draws.random_range(1..28));
            for &agent in &turns {
                self.clock.sleep(plan.every.0).await;
                let (kind, centre, confidence) =
                    if agent < plan.honest { ("honest", truth, 0.5) } else { ("liar", lie, 1.0) };
                let rows = 0..ROWS.min(self.order) as u32;
                let report = CostReport {
                    agent: format!("{}/{kind}-{agent}", self.who),
                    sent_at: Some(round.into()),
                    confidence,
                    costs: rows
                        .map(|row| (row, centre * self.draws.random_range(0.9..1.1)))
                        .collect(),
                    ..CostReport::default()
                };
                let Some(counted) = self.deliver(report).await else { return };
                let version = counted.version;
                if let Some(latest) = honest.get_mut(usize::from(agent)) {
                    *latest = Some(counted);
                }
                self.judge(&mut honest, version).await;
            }
        }
    }

    /// Sends a report until it counts; none if it never will. Its agent joins whenever it is taken for a stranger.
    async fn deliver(&self, report: CostReport) -> Option<Counted> {
        loop {
            let process = self.machines.process().await;
            let note = |what: &str| {
                let what = format!("{what}{}", self.machines.place_of(&process));
                self.trace.note(self.clock.now(), &report.agent, what);
            };
            let sending = process
                .node
                .apply_costs(self.session, vec![SourcedDelta::of_report(report.clone())]);
            let (verdict, standing) = match self.machines.ask(&process, sending).await {
                Some(Ok(CostVerdicts { mut verdicts, standing })) => (verdicts.pop(), standing),
                Some(Err(
                    CostsUnavailable::UnknownSession(_)
                    | CostsUnavailable::Unreadable(_)
                    | CostsUnavailable::Ended,
                )) => {
                    note("finds the session gone");
                    return None;
                }
                Some(Err(_)) | None => (None, None),
            };
            match verdict {
                Some(
                    CostVerdict::Accepted { system_version }
                    | CostVerdict::Duplicate { system_version },
                ) => {
                    note(&format!("report counts from version {}", system_version.0));
                    let is_kept = standing == Some(Persistence::Durable);
                    return Some(Counted { costs: report.costs, version: system_version, is_kept });
                }
                Some(CostVerdict::Report(ReportRefusal::Stranger { .. })) => {
                    let key = PublicKey(blake3::hash(report.agent.as_bytes()).into());
                    let joined =
                        self.machines.ask(&process, process.node.join(&report.agent, key)).await;
                    note(if joined == Some(Ok(())) { "joins" } else { "cannot join" });
                }
                Some(
                    CostVerdict::OutcomeUnknown | CostVerdict::Report(ReportRefusal::Unchecked),
                )
                | None => {
                    note("report has no verdict");
                    self.machines.turn();
                }
                Some(refusal) => {
                    let fault = (
                        Invariant::ClientsAreServed,
                        format!("a sound report is refused: {refusal:?}"),
                    );
                    self.findings.borrow_mut().note(&[], &report.agent, Some(fault));
                    return None;
                }
            }
            self.clock.sleep(RETRY_AFTER).await;
        }
    }

    /// Looks at the state that solves this version, if the latest reports of all honest agents must be in it.
    async fn judge(&self, honest: &mut [Option<Counted>], version: SystemVersion) -> Option<()> {
        let process = self.machines.process().await;
        let reading = process.node.read_solved(self.session, version, PATIENCE, None);
        let reading = self.machines.ask(&process, reading).await;
        if self.machines.may_have_lost(self.session) {
            honest.fill_with(|| None);
        }
        let state = reading?.ok()?.state.filter(|state| state.system_version >= version)?;
        let must_count =
            |it: &&Counted| it.is_kept || life_of(it.version.0) == life_of(state.system_version.0);
        let honest: Vec<_> =
            honest.iter().map(|it| it.as_ref().filter(must_count)).collect::<Option<_>>()?;
        let fault = self.fault_of(&state, &honest);
        self.findings.borrow_mut().note(&[Invariant::FalseReportsAreMasked], &self.who, fault);
        Some(())
    }

    fn fault_of(&self, state: &SolutionState, honest: &[&Counted]) -> Option<Fault> {
        if !state.converged {
            let detail = format!("version {} is not solved", state.system_version.0);
            return Some((Invariant::FalseReportsAreMasked, detail));
        }
        let slack = state.residual_norm + 1e-9;
        self.known.residual_rows(&state.x).iter().take(ROWS).enumerate().find_map(
            |(row, residual)| {
                let (merged, said) = (-residual, honest.iter().map(|it| it.costs[row].1));
                let (least, most) =
                    (said.clone().fold(f64::MAX, f64::min), said.fold(f64::MIN, f64::max));
                (!(least - slack..=most + slack).contains(&merged)).then(|| {
                    let detail =
                        format!("b[{row}] is {merged:e}, honest agents say {least:e} to {most:e}");
                    (Invariant::FalseReportsAreMasked, detail)
                })
            },
        )
    }
}

//! The invariants that weir maintains under any fault. The simulator checks them and reports
//! violations by their codes.

use std::fmt;

/// A safety property, which always holds, or a liveness property, which holds soon after faults
/// stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    AcknowledgedUpdatesSurvive,
    PendingUpdatesPersist,
    LossReportsAreTrue,
    LostSessionsStop,
    LossesAreReported,
    UpdatesApplyOnce,
    QuorumsAreValid,
    ReplicasAreEqual,
    SolutionsAreCorrect,
    ResidualsAreTrue,
    StatesAreNotStale,
    NoFalseCertificates,
    AgreementIsTrue,
    SessionsHaveOneOwner,
    ClockSkewIsSafe,
    FramesAreNumbered,
    SubscribersAreExact,
    MemoryIsBounded,
    QueuesAreBounded,
    StormsDrain,
    NoLeaks,
    RequestsAreAnswered,
    DriftIsDetected,
    ClientsAreServed,
    LatencyIsBounded,
    RunsAreDeterministic,
    MinoritiesAreSilent,
    StreamsContinue,
    NamesAreStable,
    DeletionsAreFinal,
    RequestsTakeOneHop,
    FalseReportsAreMasked,
    OnlySilentAgentsExpire,
    OnlyDeadAgentsFallSilent,
    InputsHaveNewestValues,
    DoubtfulInputsAreCounted,
    OutputsAreCorrect,
    WhatIfsAreCorrect,
    WatchesAreCurrent,
    AlarmsAreExact,
    HistoryIsExact,
    FeaturesWaitForUpgrades,
    ExpectationsAreMet,
}

impl Invariant {
    pub const ALL: [Self; 43] = [
        Self::AcknowledgedUpdatesSurvive,
        Self::PendingUpdatesPersist,
        Self::LossReportsAreTrue,
        Self::LostSessionsStop,
        Self::LossesAreReported,
        Self::UpdatesApplyOnce,
        Self::QuorumsAreValid,
        Self::ReplicasAreEqual,
        Self::SolutionsAreCorrect,
        Self::ResidualsAreTrue,
        Self::StatesAreNotStale,
        Self::NoFalseCertificates,
        Self::AgreementIsTrue,
        Self::SessionsHaveOneOwner,
        Self::ClockSkewIsSafe,
        Self::FramesAreNumbered,
        Self::SubscribersAreExact,
        Self::MemoryIsBounded,
        Self::QueuesAreBounded,
        Self::StormsDrain,
        Self::NoLeaks,
        Self::RequestsAreAnswered,
        Self::DriftIsDetected,
        Self::ClientsAreServed,
        Self::LatencyIsBounded,
        Self::RunsAreDeterministic,
        Self::MinoritiesAreSilent,
        Self::StreamsContinue,
        Self::NamesAreStable,
        Self::DeletionsAreFinal,
        Self::RequestsTakeOneHop,
        Self::FalseReportsAreMasked,
        Self::OnlySilentAgentsExpire,
        Self::OnlyDeadAgentsFallSilent,
        Self::InputsHaveNewestValues,
        Self::DoubtfulInputsAreCounted,
        Self::OutputsAreCorrect,
        Self::WhatIfsAreCorrect,
        Self::WatchesAreCurrent,
        Self::AlarmsAreExact,
        Self::HistoryIsExact,
        Self::FeaturesWaitForUpgrades,
        Self::ExpectationsAreMet,
    ];

    /// Returns the invariant's identifier in simulation reports and scenarios, such as
    /// `updates-apply-once`.
    pub fn code(self) -> &'static str {
        match self {
            Self::AcknowledgedUpdatesSurvive => "acknowledged-updates-survive",
            Self::PendingUpdatesPersist => "pending-updates-persist",
            Self::LossReportsAreTrue => "loss-reports-are-true",
            Self::LostSessionsStop => "lost-sessions-stop",
            Self::LossesAreReported => "losses-are-reported",
            Self::UpdatesApplyOnce => "updates-apply-once",
            Self::QuorumsAreValid => "quorums-are-valid",
            Self::ReplicasAreEqual => "replicas-are-equal",
            Self::SolutionsAreCorrect => "solutions-are-correct",
            Self::ResidualsAreTrue => "residuals-are-true",
            Self::StatesAreNotStale => "states-are-not-stale",
            Self::NoFalseCertificates => "no-false-certificates",
            Self::AgreementIsTrue => "agreement-is-true",
            Self::SessionsHaveOneOwner => "sessions-have-one-owner",
            Self::ClockSkewIsSafe => "clock-skew-is-safe",
            Self::FramesAreNumbered => "frames-are-numbered",
            Self::SubscribersAreExact => "subscribers-are-exact",
            Self::MemoryIsBounded => "memory-is-bounded",
            Self::QueuesAreBounded => "queues-are-bounded",
            Self::StormsDrain => "storms-drain",
            Self::NoLeaks => "no-leaks",
            Self::RequestsAreAnswered => "requests-are-answered",
            Self::DriftIsDetected => "drift-is-detected",
            Self::ClientsAreServed => "clients-are-served",
            Self::LatencyIsBounded => "latency-is-bounded",
            Self::RunsAreDeterministic => "runs-are-deterministic",
            Self::MinoritiesAreSilent => "minorities-are-silent",
            Self::StreamsContinue => "streams-continue",
            Self::NamesAreStable => "names-are-stable",
            Self::DeletionsAreFinal => "deletions-are-final",
            Self::RequestsTakeOneHop => "requests-take-one-hop",
            Self::FalseReportsAreMasked => "false-reports-are-masked",
            Self::OnlySilentAgentsExpire => "only-silent-agents-expire",
            Self::OnlyDeadAgentsFallSilent => "only-dead-agents-fall-silent",
            Self::InputsHaveNewestValues => "inputs-have-newest-values",
            Self::DoubtfulInputsAreCounted => "doubtful-inputs-are-counted",
            Self::OutputsAreCorrect => "outputs-are-correct",
            Self::WhatIfsAreCorrect => "what-ifs-are-correct",
            Self::WatchesAreCurrent => "watches-are-current",
            Self::AlarmsAreExact => "alarms-are-exact",
            Self::HistoryIsExact => "history-is-exact",
            Self::FeaturesWaitForUpgrades => "features-wait-for-upgrades",
            Self::ExpectationsAreMet => "expectations-are-met",
        }
    }

    /// Returns a one-sentence statement of the invariant.
    pub fn description(self) -> &'static str {
        match self {
            Self::AcknowledgedUpdatesSurvive => {
                "An update acknowledged as durable is in every later state, despite any crash."
            }
            Self::PendingUpdatesPersist => {
                "An update acknowledged as pending is durable within the promised time, unless \
                 the store fails or the node stops first."
            }
            Self::LossReportsAreTrue => {
                "A session is reported as lost only if the store has lost acknowledged data of it."
            }
            Self::LostSessionsStop => {
                "After the store has lost a durable version, the owner acknowledges no later one, and \
                 does not continue from the older records."
            }
            Self::LossesAreReported => {
                "An owner that still runs reports a lost version, and saves a copy with every \
                 durable update if the session is in its memory."
            }
            Self::UpdatesApplyOnce => {
                "No update is applied twice, despite retries, replays and failovers."
            }
            Self::QuorumsAreValid => {
                "Every certificate is signed by more than two thirds of the validators, each \
                 counted once."
            }
            Self::ReplicasAreEqual => {
                "If a session's owner is honest, each validator's replica is bitwise equal to the \
                 submitted system with its updates."
            }
            Self::SolutionsAreCorrect => {
                "When a session is idle, x solves the submitted system with its updates, within \
                 the reported error bound."
            }
            Self::ResidualsAreTrue => {
                "A state published as solved has the reported residual for the reported version, \
                 or at most that if it is labeled as a bound."
            }
            Self::StatesAreNotStale => {
                "A state published as solved includes every update that was acknowledged before it."
            }
            Self::NoFalseCertificates => {
                "Byzantine nodes cannot get a false claim or a conflicting system certified, or \
                 an honest node blamed; an idle session gets a certificate unless its owner is \
                 still Byzantine."
            }
            Self::AgreementIsTrue => {
                "A frame reports only the agreement that validators have given to its own \
                 version, and signals convergence only with the required agreement."
            }
            Self::SessionsHaveOneOwner => {
                "No node accepts an update of a session after another has taken it over."
            }
            Self::ClockSkewIsSafe => {
                "A session has only one owner, even if the nodes' clocks are skewed."
            }
            Self::FramesAreNumbered => {
                "A subscriber receives every frame once and in order, or a frame that states \
                 that it was replaced."
            }
            Self::SubscribersAreExact => {
                "Whenever a frame says that x is settled, a subscriber that has applied its frames \
                 has the solver's values for the entries that it follows."
            }
            Self::MemoryIsBounded => "A node's memory usage stays within its limits.",
            Self::QueuesAreBounded => "An update stream holds no more updates than its window.",
            Self::StormsDrain => {
                "After a cost storm, the backlog drains and x settles within the stated time."
            }
            Self::NoLeaks => {
                "Once all sessions are removed, nothing of them remains in memory or in the store."
            }
            Self::RequestsAreAnswered => {
                "Every request is served, rejected or aborted with its connection; none is \
                 silently dropped."
            }
            Self::DriftIsDetected => {
                "Drift and corruption are detected, and a correct state is never flagged."
            }
            Self::ClientsAreServed => {
                "Once faults stop, every client finishes within the time limit."
            }
            Self::LatencyIsBounded => {
                "Without faults, updates and states are delivered within their latency limits."
            }
            Self::RunsAreDeterministic => {
                "The same scenario and seed produce a byte-identical trace."
            }
            Self::MinoritiesAreSilent => {
                "Nodes partitioned from the majority acknowledge and certify nothing, and report \
                 that they cannot."
            }
            Self::StreamsContinue => {
                "A stream continues as long as its session and the subscriber's node are running."
            }
            Self::NamesAreStable => {
                "Every node resolves a name to the session that was created with it."
            }
            Self::DeletionsAreFinal => {
                "No node serves a session after its deletion was acknowledged."
            }
            Self::RequestsTakeOneHop => "A relayed request is never relayed again.",
            Self::FalseReportsAreMasked => {
                "A minority of agents cannot move an aggregated cost or input outside the range \
                 of the honest reports."
            }
            Self::OnlySilentAgentsExpire => {
                "An agent that has reported within its time to live is an active member with its \
                 values, and one that stays silent expires."
            }
            Self::OnlyDeadAgentsFallSilent => {
                "An agent that stops reporting is marked as silent, and one that waits for an outage \
                 of the server to end is not."
            }
            Self::InputsHaveNewestValues => {
                "An input has the aggregate of its senders' newest values, however late, shuffled or \
                 repeated they arrive."
            }
            Self::DoubtfulInputsAreCounted => {
                "An input without a quorum counts as doubtful, and one whose agents are all active \
                 does not."
            }
            Self::OutputsAreCorrect => {
                "Outputs are within their error bounds for the version that they name, which \
                 includes every update that was acknowledged before the read."
            }
            Self::WhatIfsAreCorrect => {
                "What-if cases and sensitivities match a solve from scratch of the version that \
                 they name."
            }
            Self::WatchesAreCurrent => {
                "A watch reports only true values and states, and reports the current ones soon \
                 after updates and faults stop."
            }
            Self::AlarmsAreExact => {
                "Every change of an output's state in any durable version is exactly one alarm. Alarms \
                 are numbered without gaps, and never change once a client has read them."
            }
            Self::HistoryIsExact => {
                "A session's history has every durable update once and in order, and a read of a past \
                 version finds exactly the system of that version."
            }
            Self::FeaturesWaitForUpgrades => {
                "No node holds a lease while the store has a session with a feature that its version \
                 lacks."
            }
            Self::ExpectationsAreMet => {
                "Everything that a scenario expects happens on time, and nothing unexpected \
                 happens."
            }
        }
    }
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.code())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn codes_and_descriptions_are_unique() {
        let codes: BTreeSet<&str> = Invariant::ALL.into_iter().map(Invariant::code).collect();
        let descriptions: BTreeSet<&str> =
            Invariant::ALL.into_iter().map(Invariant::description).collect();
        assert_eq!((codes.len(), descriptions.len()), (Invariant::ALL.len(), Invariant::ALL.len()));
        assert!(descriptions.iter().all(|description| description.ends_with('.')));
    }
}

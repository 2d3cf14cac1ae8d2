//! What must hold of weir whatever happens to it, each said once. Simulated worlds are judged by these, and
//! whoever reports that one does not hold names it by its code.

use std::fmt;

/// Something that always holds, or holds again soon after faults have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    AcknowledgedUpdatesSurvive,
    UpdatesApplyOnce,
    DecisionsAgree,
    LogsArePrefixes,
    DecisionsAreValid,
    QuorumsAreValid,
    NoEquivocation,
    ConsensusIsLive,
    ReplicasAreEqual,
    SolutionsAreCorrect,
    ResidualsAreTrue,
    StatesAreNotStale,
    NoFalseCertificates,
    SessionsHaveOneOwner,
    ClockSkewIsSafe,
    FramesAreNumbered,
    MemoryIsBounded,
    NoLeaks,
    RequestsAreAnswered,
    DriftIsDetected,
    ClientsAreServed,
    LatencyIsBounded,
    RunsAreDeterministic,
    MinoritiesAreSilent,
    StreamsContinue,
    RequestsTakeOneHop,
    FalseReportsAreMasked,
    ExpectationsAreMet,
}

impl Invariant {
    pub const ALL: [Self; 28] = [
        Self::AcknowledgedUpdatesSurvive,
        Self::UpdatesApplyOnce,
        Self::DecisionsAgree,
        Self::LogsArePrefixes,
        Self::DecisionsAreValid,
        Self::QuorumsAreValid,
        Self::NoEquivocation,
        Self::ConsensusIsLive,
        Self::ReplicasAreEqual,
        Self::SolutionsAreCorrect,
        Self::ResidualsAreTrue,
        Self::StatesAreNotStale,
        Self::NoFalseCertificates,
        Self::SessionsHaveOneOwner,
        Self::ClockSkewIsSafe,
        Self::FramesAreNumbered,
        Self::MemoryIsBounded,
        Self::NoLeaks,
        Self::RequestsAreAnswered,
        Self::DriftIsDetected,
        Self::ClientsAreServed,
        Self::LatencyIsBounded,
        Self::RunsAreDeterministic,
        Self::MinoritiesAreSilent,
        Self::StreamsContinue,
        Self::RequestsTakeOneHop,
        Self::FalseReportsAreMasked,
        Self::ExpectationsAreMet,
    ];

    /// Its name in reports and scenarios.
    pub fn code(self) -> &'static str {
        match self {
            Self::AcknowledgedUpdatesSurvive => "acknowledged-updates-survive",
            Self::UpdatesApplyOnce => "updates-apply-once",
            Self::DecisionsAgree => "decisions-agree",
            Self::LogsArePrefixes => "logs-are-prefixes",
            Self::DecisionsAreValid => "decisions-are-valid",
            Self::QuorumsAreValid => "quorums-are-valid",
            Self::NoEquivocation => "no-equivocation",
            Self::ConsensusIsLive => "consensus-is-live",
            Self::ReplicasAreEqual => "replicas-are-equal",
            Self::SolutionsAreCorrect => "solutions-are-correct",
            Self::ResidualsAreTrue => "residuals-are-true",
            Self::StatesAreNotStale => "states-are-not-stale",
            Self::NoFalseCertificates => "no-false-certificates",
            Self::SessionsHaveOneOwner => "sessions-have-one-owner",
            Self::ClockSkewIsSafe => "clock-skew-is-safe",
            Self::FramesAreNumbered => "frames-are-numbered",
            Self::MemoryIsBounded => "memory-is-bounded",
            Self::NoLeaks => "no-leaks",
            Self::RequestsAreAnswered => "requests-are-answered",
            Self::DriftIsDetected => "drift-is-detected",
            Self::ClientsAreServed => "clients-are-served",
            Self::LatencyIsBounded => "latency-is-bounded",
            Self::RunsAreDeterministic => "runs-are-deterministic",
            Self::MinoritiesAreSilent => "minorities-are-silent",
            Self::StreamsContinue => "streams-continue",
            Self::RequestsTakeOneHop => "requests-take-one-hop",
            Self::FalseReportsAreMasked => "false-reports-are-masked",
            Self::ExpectationsAreMet => "expectations-are-met",
        }
    }

    /// What holds.
    pub fn description(self) -> &'static str {
        match self {
            Self::AcknowledgedUpdatesSurvive => {
                "An update that was acknowledged as kept is in every later state, whatever ends."
            }
            Self::UpdatesApplyOnce => {
                "No update counts twice, however often it is sent, replayed or taken over."
            }
            Self::DecisionsAgree => "No two honest nodes decide differently about the same height.",
            Self::LogsArePrefixes => "Of two honest logs one is the beginning of the other.",
            Self::DecisionsAreValid => {
                "What is decided was proposed by a node, and its payload is held by enough honest ones."
            }
            Self::QuorumsAreValid => {
                "More than two thirds of the validators have signed the statement of a certificate, each once."
            }
            Self::NoEquivocation => {
                "An honest node never signs two votes for one height, round and step, also across a restart."
            }
            Self::ConsensusIsLive => {
                "When faults have ended and enough honest nodes are connected, all of them decide again."
            }
            Self::ReplicasAreEqual => {
                "The witnesses of an honest owner hold the system that was sent and changed, to the bit."
            }
            Self::SolutionsAreCorrect => {
                "At rest x is the solution of the system that was sent and changed, within what its bound says."
            }
            Self::ResidualsAreTrue => {
                "A state that is announced as solved has that residual at the version that it names."
            }
            Self::StatesAreNotStale => {
                "No state is announced as solved that lacks an update which was acknowledged before it."
            }
            Self::NoFalseCertificates => {
                "Liars get no false claim and no second system certified, and no honest node blamed; \
                 a session at rest gets a certificate unless its owner still lies."
            }
            Self::SessionsHaveOneOwner => {
                "No two nodes hold a valid token for one session, and a stale one writes nothing."
            }
            Self::ClockSkewIsSafe => "That holds whatever the clocks of the nodes say.",
            Self::FramesAreNumbered => {
                "A listener gets every frame once and in order, or is told what replaces it."
            }
            Self::MemoryIsBounded => "What a node holds stays within its limits.",
            Self::NoLeaks => "When all sessions are gone, nothing of them is held or kept.",
            Self::RequestsAreAnswered => {
                "A request is carried out, refused or cut off with its connection; none vanishes."
            }
            Self::DriftIsDetected => {
                "A state that goes astray is noticed, and a true one is not suspected."
            }
            Self::ClientsAreServed => {
                "When faults have ended, every client comes to its end within the time limit."
            }
            Self::LatencyIsBounded => {
                "Without faults, updates and states come within the times that are promised."
            }
            Self::RunsAreDeterministic => {
                "The same scenario and seed give the same trace, to the byte."
            }
            Self::MinoritiesAreSilent => {
                "Nodes that are cut off from the majority acknowledge and certify nothing, and say so."
            }
            Self::StreamsContinue => {
                "A stream goes on as long as its session and the listener's own node do."
            }
            Self::RequestsTakeOneHop => "What was relayed is never relayed again.",
            Self::FalseReportsAreMasked => {
                "A minority of agents cannot move a merged cost beyond what the honest ones report."
            }
            Self::ExpectationsAreMet => {
                "What a scenario expects happens in its time, and what it does not expect never."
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

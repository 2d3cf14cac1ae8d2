//! What must hold of weir whatever happens to it, each said once. Simulated worlds are judged by these, and
//! whoever reports that one does not hold names it by its code.

use std::fmt;

/// Something that always holds, or holds again soon after faults have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    AcknowledgedUpdatesCount,
    UpdatesCountOnce,
    DecisionsAgree,
    LogsArePrefixes,
    DecisionsAreValid,
    QuorumsAreWhole,
    VotesAreNotTakenBack,
    DecisionsGoOn,
    ReplicasAreEqual,
    SolutionsAreRight,
    ResidualsAreTrue,
    StatesAreNotStale,
    LiarsCertifyNothing,
    SessionsHaveOneOwner,
    ClocksDecideNothing,
    FramesAreNumbered,
    MemoryIsBounded,
    NothingIsLeftBehind,
    RequestsAreAnswered,
    DriftIsFound,
    ClientsAreServed,
    LatenciesAreKept,
    WorldsRepeat,
    MinoritiesAreSilent,
    StreamsGoOn,
    RequestsTakeOneHop,
    FalseReportsAreMasked,
    ExpectationsAreMet,
}

impl Invariant {
    pub const ALL: [Self; 28] = [
        Self::AcknowledgedUpdatesCount,
        Self::UpdatesCountOnce,
        Self::DecisionsAgree,
        Self::LogsArePrefixes,
        Self::DecisionsAreValid,
        Self::QuorumsAreWhole,
        Self::VotesAreNotTakenBack,
        Self::DecisionsGoOn,
        Self::ReplicasAreEqual,
        Self::SolutionsAreRight,
        Self::ResidualsAreTrue,
        Self::StatesAreNotStale,
        Self::LiarsCertifyNothing,
        Self::SessionsHaveOneOwner,
        Self::ClocksDecideNothing,
        Self::FramesAreNumbered,
        Self::MemoryIsBounded,
        Self::NothingIsLeftBehind,
        Self::RequestsAreAnswered,
        Self::DriftIsFound,
        Self::ClientsAreServed,
        Self::LatenciesAreKept,
        Self::WorldsRepeat,
        Self::MinoritiesAreSilent,
        Self::StreamsGoOn,
        Self::RequestsTakeOneHop,
        Self::FalseReportsAreMasked,
        Self::ExpectationsAreMet,
    ];

    /// Its name in reports and scenarios.
    pub fn code(self) -> &'static str {
        match self {
            Self::AcknowledgedUpdatesCount => "acknowledged-updates-count",
            Self::UpdatesCountOnce => "updates-count-once",
            Self::DecisionsAgree => "decisions-agree",
            Self::LogsArePrefixes => "logs-are-prefixes",
            Self::DecisionsAreValid => "decisions-are-valid",
            Self::QuorumsAreWhole => "quorums-are-whole",
            Self::VotesAreNotTakenBack => "votes-are-not-taken-back",
            Self::DecisionsGoOn => "decisions-go-on",
            Self::ReplicasAreEqual => "replicas-are-equal",
            Self::SolutionsAreRight => "solutions-are-right",
            Self::ResidualsAreTrue => "residuals-are-true",
            Self::StatesAreNotStale => "states-are-not-stale",
            Self::LiarsCertifyNothing => "liars-certify-nothing",
            Self::SessionsHaveOneOwner => "sessions-have-one-owner",
            Self::ClocksDecideNothing => "clocks-decide-nothing",
            Self::FramesAreNumbered => "frames-are-numbered",
            Self::MemoryIsBounded => "memory-is-bounded",
            Self::NothingIsLeftBehind => "nothing-is-left-behind",
            Self::RequestsAreAnswered => "requests-are-answered",
            Self::DriftIsFound => "drift-is-found",
            Self::ClientsAreServed => "clients-are-served",
            Self::LatenciesAreKept => "latencies-are-kept",
            Self::WorldsRepeat => "worlds-repeat",
            Self::MinoritiesAreSilent => "minorities-are-silent",
            Self::StreamsGoOn => "streams-go-on",
            Self::RequestsTakeOneHop => "requests-take-one-hop",
            Self::FalseReportsAreMasked => "false-reports-are-masked",
            Self::ExpectationsAreMet => "expectations-are-met",
        }
    }

    /// What holds.
    pub fn sentence(self) -> &'static str {
        match self {
            Self::AcknowledgedUpdatesCount => {
                "An update that was acknowledged as kept is in every later state, whatever ends."
            }
            Self::UpdatesCountOnce => {
                "No update counts twice, however often it is sent, replayed or taken over."
            }
            Self::DecisionsAgree => "No two honest nodes decide differently about the same height.",
            Self::LogsArePrefixes => "Of two honest logs one is the beginning of the other.",
            Self::DecisionsAreValid => {
                "What is decided was proposed by a node, and its payload is held by enough honest ones."
            }
            Self::QuorumsAreWhole => {
                "More than two thirds of the validators have signed the statement of a certificate, each once."
            }
            Self::VotesAreNotTakenBack => {
                "An honest node never signs two votes for one height, round and step, also across a restart."
            }
            Self::DecisionsGoOn => {
                "When faults have ended and enough honest nodes are connected, all of them decide again."
            }
            Self::ReplicasAreEqual => {
                "The witnesses of an honest owner hold the system that was sent and changed, to the bit."
            }
            Self::SolutionsAreRight => {
                "At rest x is the solution of the system that was sent and changed, within what its bound says."
            }
            Self::ResidualsAreTrue => {
                "A state that is announced as solved has that residual at the version that it names."
            }
            Self::StatesAreNotStale => {
                "No state is announced as solved that lacks an update which was acknowledged before it."
            }
            Self::LiarsCertifyNothing => {
                "Liars get no false claim and no second system certified, and no honest node blamed; \
                 a session at rest gets a certificate unless its owner still lies."
            }
            Self::SessionsHaveOneOwner => {
                "No two nodes hold a valid token for one session, and a stale one writes nothing."
            }
            Self::ClocksDecideNothing => "That holds whatever the clocks of the nodes say.",
            Self::FramesAreNumbered => {
                "A listener gets every frame once and in order, or is told what replaces it."
            }
            Self::MemoryIsBounded => "What a node holds stays within its limits.",
            Self::NothingIsLeftBehind => {
                "When all sessions are gone, nothing of them is held or kept."
            }
            Self::RequestsAreAnswered => {
                "A request is carried out, refused or cut off with its connection; none vanishes."
            }
            Self::DriftIsFound => {
                "A state that goes astray is noticed, and a true one is not suspected."
            }
            Self::ClientsAreServed => {
                "When faults have ended, every client comes to its end within the time limit."
            }
            Self::LatenciesAreKept => {
                "Without faults, updates and states come within the times that are promised."
            }
            Self::WorldsRepeat => "The same scenario and seed give the same trace, to the byte.",
            Self::MinoritiesAreSilent => {
                "Nodes that are cut off from the majority acknowledge and certify nothing, and say so."
            }
            Self::StreamsGoOn => {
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
    fn each_has_a_name_and_a_sentence_of_its_own() {
        let codes: BTreeSet<&str> = Invariant::ALL.into_iter().map(Invariant::code).collect();
        let said: BTreeSet<&str> = Invariant::ALL.into_iter().map(Invariant::sentence).collect();
        assert_eq!((codes.len(), said.len()), (Invariant::ALL.len(), Invariant::ALL.len()));
        assert!(said.iter().all(|sentence| sentence.ends_with('.')));
    }
}

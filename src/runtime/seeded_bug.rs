//! Mistakes that could be made in weir, to be made on purpose in a simulated world: whoever judges that world
//! must find each of them. Only a build with the feature `seeded-bugs` makes any.
//!
//! The judge must find each mistake in a shipped scenario within some hundred seeds, by the invariant that it
//! breaks.

/// Something done wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SeededBug {
    /// An update is called kept before the store has it.
    AcknowledgesTooEarly,
    /// An update that is sent again counts again.
    SkipsDeduplication,
    /// Who comes back gets the frames after the first that was missed.
    ResumesOneTooLate,
    /// Frames for a listener that is slow are left out without a word.
    DropsFrames,
    /// What comes while a worker has the solve waits for the next that comes.
    LosesWakeup,
    /// What is kept of a session stays when it has ended.
    LeaksRecords,
    /// The relative residual is told for the absolute one.
    ReportsRelativeResidual,
    /// A state that meets its tolerance is told to be proven exact.
    ReportsSolvedAsExact,
    /// Something that no seed gives has a say in how long work takes.
    NondeterministicTiming,
    /// A state is told to be of the version before its own.
    ReportsStaleVersion,
    /// An update that comes while a worker has the solve is carried out and never answered.
    DropsReply,
    /// A listener that was slow once is never sent anything again.
    StarvesSlowSubscribers,
    /// Rows are looked at, and what is wrong with them is not seen.
    IgnoresCorruption,
    /// Rows are compared with those that the session was opened with.
    VerifiesAgainstInitialSystem,
    /// Sessions are let in, and grow, whether there is memory for them or not.
    IgnoresMemoryLimit,
    /// Sessions are taken up as soon as the store knows no lease of their owner, though it may have forgotten it.
    TakesOverFromLiveOwner,
    /// A node that has lost its lease goes on with sessions that others have taken up.
    ContinuesWithoutLease,
    /// What the store has forgotten is taken for kept.
    IgnoresStoreDataLoss,
    /// An update without a name is sent again when its answer was lost.
    RetriesUnkeyedUpdates,
    /// A relayed stream goes on after the first frame that its listener has not had.
    RelaysOneTooLate,
    /// A request that was relayed is relayed again.
    RelaysTwice,
    /// The listeners of other nodes are told the end of a node that drains.
    PropagatesDrain,
    /// A witness confirms what it is shown, without a look at its copy.
    SignsWithoutChecking,
    /// A vote counts once more when another witness passes it off as its own.
    CountsSignerTwice,
    /// A certificate is made of one signature less than a quorum.
    QuorumOffByOne,
    /// A witness signs without asking its ledger.
    SkipsLedger,
    /// A witness adds up the additions to one value before it applies them.
    MergesAdditions,
}

impl SeededBug {
    pub const ALL: [Self; 27] = [
        Self::AcknowledgesTooEarly,
        Self::SkipsDeduplication,
        Self::ResumesOneTooLate,
        Self::DropsFrames,
        Self::LosesWakeup,
        Self::LeaksRecords,
        Self::ReportsRelativeResidual,
        Self::ReportsSolvedAsExact,
        Self::NondeterministicTiming,
        Self::ReportsStaleVersion,
        Self::DropsReply,
        Self::StarvesSlowSubscribers,
        Self::IgnoresCorruption,
        Self::VerifiesAgainstInitialSystem,
        Self::IgnoresMemoryLimit,
        Self::TakesOverFromLiveOwner,
        Self::ContinuesWithoutLease,
        Self::IgnoresStoreDataLoss,
        Self::RetriesUnkeyedUpdates,
        Self::RelaysOneTooLate,
        Self::RelaysTwice,
        Self::PropagatesDrain,
        Self::SignsWithoutChecking,
        Self::CountsSignerTwice,
        Self::QuorumOffByOne,
        Self::SkipsLedger,
        Self::MergesAdditions,
    ];
}

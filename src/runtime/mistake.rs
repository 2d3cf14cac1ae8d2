//! Mistakes that could be made in weir, to be made on purpose in a simulated world: whoever judges that world
//! must find each of them. Only a build with the feature `mistakes` makes any.
//!
//! The judge must find each mistake in a shipped scenario within some hundred seeds, by the invariant that it
//! breaks.

/// Something done wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mistake {
    /// An update is called kept before the store has it.
    AcknowledgesTooEarly,
    /// An update that is sent again counts again.
    ForgetsWhatCounted,
    /// Who comes back gets the frames after the first that was missed.
    ResumesOneTooLate,
    /// Frames for a listener that is slow are left out without a word.
    DropsFrames,
    /// What comes while a worker has the solve waits for the next that comes.
    ForgetsToWakeUp,
    /// What is kept of a session stays when it has ended.
    LeavesRecords,
    /// The relative residual is told for the absolute one.
    TellsRelativeResidual,
    /// A state that meets its tolerance is told to be proven exact.
    TakesSolvedForExact,
    /// Something that no seed gives has a say in how long work takes.
    DependsOnTheRun,
    /// A state is told to be of the version before its own.
    TellsOldVersion,
    /// An update that comes while a worker has the solve is carried out and never answered.
    ForgetsToAnswer,
    /// A listener that was slow once is never sent anything again.
    ForgetsSlowListeners,
    /// Rows are looked at, and what is wrong with them is not seen.
    OverlooksAlterations,
    /// Rows are compared with those that the session was opened with.
    ComparesWithTheFirst,
    /// Sessions are let in, and grow, whether there is memory for them or not.
    IgnoresMemoryLimit,
    /// Sessions are taken up as soon as the store knows no lease of their owner, though it may have forgotten it.
    TakesOverTheLiving,
    /// A node that has lost its lease goes on with sessions that others have taken up.
    GoesOnWithoutLease,
    /// What the store has forgotten is taken for kept.
    BelievesForgottenLog,
    /// An update without a name is sent again when its answer was lost.
    RepeatsUnnamedUpdates,
    /// A relayed stream goes on after the first frame that its listener has not had.
    RelaysOneTooLate,
    /// A request that was relayed is relayed again.
    RelaysInCircles,
    /// The listeners of other nodes are told the end of a node that drains.
    PassesDrainingOn,
    /// A witness confirms what it is shown, without a look at its copy.
    SignsUnseen,
    /// A vote counts once more when another witness passes it off as its own.
    CountsSignerTwice,
    /// A certificate is made of one signature less than a quorum.
    AsksOneTooFew,
    /// A witness signs without asking its ledger.
    ForgetsWhatItSigned,
    /// A witness adds up the additions to one value before it applies them.
    MergesAdditions,
}

impl Mistake {
    pub const ALL: [Self; 27] = [
        Self::AcknowledgesTooEarly,
        Self::ForgetsWhatCounted,
        Self::ResumesOneTooLate,
        Self::DropsFrames,
        Self::ForgetsToWakeUp,
        Self::LeavesRecords,
        Self::TellsRelativeResidual,
        Self::TakesSolvedForExact,
        Self::DependsOnTheRun,
        Self::TellsOldVersion,
        Self::ForgetsToAnswer,
        Self::ForgetsSlowListeners,
        Self::OverlooksAlterations,
        Self::ComparesWithTheFirst,
        Self::IgnoresMemoryLimit,
        Self::TakesOverTheLiving,
        Self::GoesOnWithoutLease,
        Self::BelievesForgottenLog,
        Self::RepeatsUnnamedUpdates,
        Self::RelaysOneTooLate,
        Self::RelaysInCircles,
        Self::PassesDrainingOn,
        Self::SignsUnseen,
        Self::CountsSignerTwice,
        Self::AsksOneTooFew,
        Self::ForgetsWhatItSigned,
        Self::MergesAdditions,
    ];
}

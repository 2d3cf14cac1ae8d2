//! Deliberate bugs that test the simulator's invariant checker. They take effect only in debug
//! builds, so no released executable has them.
//!
//! The checker must detect each bug in a bundled scenario within a few hundred seeds, through the
//! invariant that the bug violates.

/// A deliberate bug that a simulation can enable, to test that the simulator's invariant checker
/// detects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SeededBug {
    /// An update is acknowledged as durable before it is persisted.
    AcknowledgesTooEarly,
    /// A `pending` update is persisted later than its acknowledgement has promised.
    PersistsTooLate,
    /// A retried update is applied a second time instead of being recognized by its
    /// idempotency key.
    SkipsDeduplication,
    /// A reconnecting subscriber does not receive the first frame that it missed.
    ResumesOneTooLate,
    /// Frames for a slow subscriber are silently dropped.
    DropsFrames,
    /// Input that arrives while a worker is running the session's solve is not processed until the
    /// next input.
    LosesWakeup,
    /// A session's records stay in the store after it has ended.
    LeaksRecords,
    /// The relative residual is reported as the absolute residual.
    ReportsRelativeResidual,
    /// A solution that only meets its tolerance is reported as proven exact.
    ReportsSolvedAsExact,
    /// The simulated duration of solver work depends on a global counter, so the
    /// same seed can give different traces.
    NondeterministicTiming,
    /// A session labels a solver state with the system version before the one that
    /// it belongs to.
    ReportsStaleVersion,
    /// An update that arrives while a worker is running the session's solve is applied but never
    /// acknowledged.
    DropsReply,
    /// A subscriber that was slow once receives no further frames.
    StarvesSlowSubscribers,
    /// Verification of a solution ignores the rows of `A x = b` that it finds
    /// faulty.
    IgnoresCorruption,
    /// Verification compares rows with the initial system instead of the current one.
    VerifiesAgainstInitialSystem,
    /// Sessions are admitted and allowed to grow regardless of the memory limit.
    IgnoresMemoryLimit,
    /// Sessions are taken over as soon as the owner's lease has expired, even just after an outage.
    TakesOverFromLiveOwner,
    /// A node that has lost its lease keeps serving sessions that other nodes have taken over.
    ContinuesWithoutLease,
    /// A write is acknowledged as durable although the store has lost the ones before it.
    IgnoresStoreDataLoss,
    /// An owner ends a session that the store has lost without reporting that.
    HidesLoss,
    /// An owner does not save its copy of a session that the store has lost.
    DiscardsCopy,
    /// A session is restored from records that its last owner has marked as behind.
    RestoresOlderRecords,
    /// A node reports a session as lost when another one has taken it over.
    ReportsTakeoverAsLoss,
    /// A new session is stored before its name is bound.
    StoresBeforeBinding,
    /// A name is freed although its session is not marked as deleted.
    FreesNameWithoutMarker,
    /// An update without an idempotency key is retried when its response is lost.
    RetriesUnkeyedUpdates,
    /// A relayed stream skips one frame when it resumes.
    RelaysOneTooLate,
    /// A node that receives a request forwarded by another node may forward it
    /// again, instead of serving only its own sessions.
    RelaysTwice,
    /// A draining node sends its shutdown frame to subscribers on other nodes.
    PropagatesDrain,
    /// A validator confirms a proposed solution without checking it against its own
    /// copy of `A` and `b`.
    SignsWithoutChecking,
    /// A vote is counted again when another validator presents it as its own.
    CountsSignerTwice,
    /// A certificate is issued with one signature fewer than a quorum.
    QuorumOffByOne,
    /// A validator signs without consulting its record of earlier signatures, so it
    /// can sign conflicting systems for one version.
    SkipsLedger,
    /// A validator sums the increments to an entry before applying them, which changes the
    /// rounding.
    MergesAdditions,
    /// A failed vote is reported with the agreement of the previous one.
    RepeatsAgreement,
    /// A subscriber that cannot replay its missed frames gets no snapshot of `x`.
    OmitsSnapshot,
    /// A lease cannot be renewed while one of the node's commits is in flight.
    RenewsLeaseBehindData,
    /// A full store rejects deletions.
    FullStoreRejectsDeletions,
    /// A full store rejects lease renewals.
    FullStoreRejectsRenewals,
    /// A node that had no peers at its last renewal ignores its lease, and the failures of its writes.
    ContinuesAlone,
    /// Outputs are labeled with the system version before the one that they belong to.
    MislabelsOutputs,
    /// A copy of a session's system is labeled with the system version before its own.
    MislabelsSystem,
    /// A watch reads the outputs only after solved states.
    WatchIgnoresErrors,
    /// A restored session ends if its first solve fails in a way that ends a new session.
    EndsRestoredSession,
    /// Renewals, takeovers, confirmations and names count without waiting for the replicas.
    AuthorityIgnoresReplicas,
    /// An update stream keeps reading, however many of its updates are pending.
    IgnoresWindow,
    /// The updates that a stream has queued behind a batch are never sent to their session.
    ForgetsQueuedUpdates,
    /// A stream reports an update whose outcome is unknown as rejected.
    RejectsUpdateInDoubt,
    /// A node uses a feature as soon as the peers that it knows support it, without asking the store.
    TrustsKnownPeers,
    /// An agent's value replaces its previous one, even if that has a later timestamp.
    IgnoresReportOrder,
    /// An update sets an input, even if that has a value with a later timestamp.
    IgnoresInputOrder,
    /// A restored session has lost the timestamps with which clients have set its inputs.
    ForgetsInputTimes,
    /// The active agents decide an input, however few of its agents they are.
    IgnoresQuorum,
    /// A restored session has lost how many agents each input has had.
    ForgetsFleet,
    /// Outputs never say that they rest on doubtful inputs.
    HidesDoubtfulInputs,
    /// A session never checks whether its agents have stopped reporting.
    OverlooksDeadAgents,
    /// A restored session counts the time for which it had no owner toward its agents' silence.
    CountsDowntimeAsSilence,
    /// Updates that arrive together are solved together, although the session has limits.
    ChecksOnlyLatest,
    /// The records of updates lack their alarms.
    StoresNoAlarms,
    /// A restored session has its alarms, but not the states that they have led to.
    ForgetsAlarmStates,
    /// A checkpoint lacks the updates that the log before it does not have.
    CheckpointSkipsHistory,
    /// A checkpoint drops the logs that it should retain.
    DropsHistory,
}

impl SeededBug {
    pub const ALL: [Self; 62] = [
        Self::AcknowledgesTooEarly,
        Self::PersistsTooLate,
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
        Self::HidesLoss,
        Self::DiscardsCopy,
        Self::RestoresOlderRecords,
        Self::ReportsTakeoverAsLoss,
        Self::StoresBeforeBinding,
        Self::FreesNameWithoutMarker,
        Self::RetriesUnkeyedUpdates,
        Self::RelaysOneTooLate,
        Self::RelaysTwice,
        Self::PropagatesDrain,
        Self::SignsWithoutChecking,
        Self::CountsSignerTwice,
        Self::QuorumOffByOne,
        Self::SkipsLedger,
        Self::MergesAdditions,
        Self::RepeatsAgreement,
        Self::OmitsSnapshot,
        Self::RenewsLeaseBehindData,
        Self::FullStoreRejectsDeletions,
        Self::FullStoreRejectsRenewals,
        Self::ContinuesAlone,
        Self::MislabelsOutputs,
        Self::MislabelsSystem,
        Self::WatchIgnoresErrors,
        Self::EndsRestoredSession,
        Self::AuthorityIgnoresReplicas,
        Self::IgnoresWindow,
        Self::ForgetsQueuedUpdates,
        Self::RejectsUpdateInDoubt,
        Self::TrustsKnownPeers,
        Self::IgnoresReportOrder,
        Self::IgnoresInputOrder,
        Self::ForgetsInputTimes,
        Self::IgnoresQuorum,
        Self::ForgetsFleet,
        Self::HidesDoubtfulInputs,
        Self::OverlooksDeadAgents,
        Self::CountsDowntimeAsSilence,
        Self::ChecksOnlyLatest,
        Self::StoresNoAlarms,
        Self::ForgetsAlarmStates,
        Self::CheckpointSkipsHistory,
        Self::DropsHistory,
    ];
}

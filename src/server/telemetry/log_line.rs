//! The level, name and message with which each event is logged.

use tracing::Level;
use weir_policy::correction::DriftKind;
use weir_protocol::problem::ProblemKind;
use weir_protocol::stream::frame::EndReason;
use weir_runtime::event::{Event, LeaveReason, RemovalReason, ServedRequest};

/// Returns the level and the value of the `event` field, or `None` if the event is never logged.
pub(crate) fn classify(event: &Event) -> Option<(Level, &'static str)> {
    Some(match event {
        Event::QuantumFailed { .. } | Event::SetupFailed { .. } => (Level::ERROR, "worker_panic"),
        Event::RestoreFailed { .. } => (Level::ERROR, "restore_failed"),
        Event::StoreFailing { .. } => (Level::ERROR, "store_failing"),
        Event::StoreUnsafe { .. } => (Level::ERROR, "store_unsafe"),
        Event::DurabilityLost { .. } => (Level::ERROR, "durability_lost"),
        Event::LedgerFailed { .. } => (Level::ERROR, "ledger_failed"),
        Event::ReplicaMismatch { .. } => (Level::ERROR, "replica_mismatch"),
        Event::DriftDetected { kind: DriftKind::Corrupted | DriftKind::Untracked, .. } => {
            (Level::ERROR, "memory_corruption")
        }
        Event::SessionEnded { reason: EndReason::Evicted, .. } => (Level::INFO, "session_evicted"),
        Event::SessionEnded { reason, .. } => (end_level(*reason), "session_ended"),
        Event::RequestServed(request) => classify_request(request),
        Event::LeaseExpired => (Level::ERROR, "lease_expired"),
        Event::StoreErased => (Level::ERROR, "store_erased"),
        Event::LeaseRegained => (Level::INFO, "lease_regained"),
        Event::SessionLost { .. } => (Level::ERROR, "session_lost"),
        Event::CopySaved { .. } => (Level::WARN, "copy_saved"),
        Event::CopyFailed { .. } => (Level::ERROR, "copy_failed"),
        Event::AccessSuspended => (Level::ERROR, "access_suspended"),
        Event::AccessResumed => (Level::INFO, "access_resumed"),
        Event::MessageDenied(..) => (Level::WARN, "request_denied"),

        Event::SubscriberLeft { cause: LeaveReason::Stalled, .. } => {
            (Level::WARN, "subscriber_dropped")
        }
        Event::SlowIteration { .. } => (Level::WARN, "slow_iteration"),
        Event::FeedGap { .. } => (Level::WARN, "feed_gap"),
        Event::PeerLost { .. } => (Level::WARN, "peer_lost"),
        Event::LinkRejected { .. } => (Level::WARN, "link_rejected"),
        Event::QuorumMissed { .. } => (Level::WARN, "quorum_missed"),
        Event::ValidatorContradicted { .. } => (Level::WARN, "validator_contradicted"),
        Event::ValidatorUnverified { .. } => (Level::WARN, "validator_unverified"),
        Event::ValidatorsMissing { .. } => (Level::WARN, "validators_missing"),
        Event::SessionOpened { .. } => (Level::INFO, "session_opened"),
        Event::SessionRestored { is_takeover: true, .. } => (Level::INFO, "session_taken_over"),
        Event::SessionRestored { .. } => (Level::INFO, "session_restored"),
        Event::SessionRemoved { .. } => (Level::INFO, "session_removed"),
        Event::StoreRecovered => (Level::INFO, "store_recovered"),
        Event::StoreSafe => (Level::INFO, "store_safe"),
        Event::QuorumRecovered { .. } => (Level::INFO, "quorum_recovered"),
        Event::PeerFound { .. } => (Level::INFO, "peer_found"),
        Event::DrainStarted { .. } => (Level::INFO, "drain_started"),
        Event::DriftDetected { .. } => (Level::INFO, "drift_detected"),
        Event::Corrected { .. } => (Level::INFO, "corrected"),
        // Another node may admit the session. If none does, the request is logged.
        Event::SessionRejected { .. } => (Level::DEBUG, "session_rejected"),
        Event::SessionEvicted { .. } => (Level::DEBUG, "memory_freed"),
        Event::SubscriberJoined { .. } => (Level::DEBUG, "subscriber_joined"),
        Event::SubscriberLeft { .. } => (Level::DEBUG, "subscriber_left"),
        Event::FramesConflated { .. } => (Level::DEBUG, "frames_conflated"),
        Event::SetupStarted { .. } => (Level::DEBUG, "setup_started"),
        Event::SetupDone { .. } => (Level::DEBUG, "setup_done"),
        Event::Prepared { .. } => (Level::DEBUG, "prepared"),
        Event::MethodSwitched { .. } => (Level::DEBUG, "method_switched"),
        Event::ReplicaFetched { .. } => (Level::DEBUG, "replica_fetched"),
        Event::SolutionConfirmed { .. } => (Level::DEBUG, "solution_confirmed"),
        Event::HeartbeatSent { .. } => (Level::TRACE, "heartbeat_sent"),
        Event::QuantumStarted { .. } => (Level::TRACE, "quantum_started"),
        Event::QuantumDone { .. } => (Level::TRACE, "quantum_done"),
        Event::CostsAccepted { .. } => (Level::TRACE, "costs_accepted"),
        Event::AlarmsRaised { .. } => (Level::DEBUG, "alarms_raised"),
        Event::AlarmsActive { .. } => (Level::DEBUG, "alarms_active"),
        Event::Relayed { .. } => (Level::TRACE, "relayed"),
        Event::Measured(_) | Event::TlsCertificateChecked { .. } => return None,
    })
}

fn end_level(reason: EndReason) -> Level {
    match reason {
        EndReason::InternalError | EndReason::Corrupted | EndReason::Lost => Level::ERROR,
        EndReason::MemoryBudget | EndReason::Moved => Level::WARN,
        _ => Level::INFO,
    }
}

fn classify_request(request: &ServedRequest) -> (Level, &'static str) {
    match (request.status, request.problem) {
        (_, Some(ProblemKind::Internal)) => (Level::ERROR, "request_failed"),
        (401 | 403 | 421 | 429, _) => (Level::WARN, "request_denied"),
        // A health check's 503 has no problem, and is a successful report of the server's state.
        (500.., Some(_)) => (Level::WARN, "request_failed"),
        (200..300, _) if request.method == "DELETE" => (Level::INFO, "request"),
        _ => (Level::DEBUG, "request"),
    }
}

/// Describes an event for an operator. The fields of the log line identify its session and request.
pub(crate) fn message(event: &Event) -> String {
    match event {
        Event::QuantumFailed { message, .. } | Event::SetupFailed { message, .. } => {
            format!("a solver worker failed: {message}")
        }
        Event::RestoreFailed { error, .. } => format!("cannot restore the session: {error}"),
        Event::StoreFailing { error } => format!("cannot use the store: {error}"),
        Event::StoreRecovered => "the store works again".to_owned(),
        Event::StoreUnsafe { reason } => reason.clone(),
        Event::StoreSafe => "the settings of Redis are safe again".to_owned(),
        Event::DurabilityLost { error, .. } => format!("cannot persist the session: {error}"),
        Event::LedgerFailed { error } => format!("cannot write the validator's ledger: {error}"),
        Event::ReplicaMismatch { version, .. } => {
            format!("a replica differs from the session's system at version {}", version.0)
        }
        Event::DriftDetected { kind: DriftKind::Corrupted | DriftKind::Untracked, .. } => {
            "verification found rows that are corrupted in memory".to_owned()
        }
        Event::DriftDetected { kind, severity, .. } => {
            format!("drift detected: {}, severity {severity:.3}", kind.as_str())
        }
        Event::Corrected { correction, .. } => format!("drift corrected: {}", correction.as_str()),
        Event::SessionOpened { unknowns, nonzeros, method, .. } => {
            format!("session opened: {unknowns} unknowns, {nonzeros} nonzeros, method {method}")
        }
        Event::SessionRestored { durable_version, epoch, is_takeover, .. } => format!(
            "session {} at version {}, in epoch {epoch}",
            if *is_takeover { "taken over from another node" } else { "restored" },
            durable_version.0
        ),
        Event::SessionEnded { reason: EndReason::Evicted, .. } => {
            "session evicted to the store, to be restored on demand".to_owned()
        }
        Event::SessionEnded { reason, .. } => format!("session ended: {}", reason.as_str()),
        Event::SessionRemoved { cause, .. } => format!(
            "session removed: {}",
            match cause {
                RemovalReason::Deleted => "deleted",
                RemovalReason::Expired => "expired",
                RemovalReason::Purged => "purged to free capacity",
            }
        ),

        Event::SubscriberLeft { cause: LeaveReason::Stalled, .. } => {
            "disconnected a subscriber that was reading too slowly".to_owned()
        }
        Event::SlowIteration { elapsed, usual, .. } => {
            format!("an iteration took {elapsed:.1?}, instead of the usual {usual:.1?}")
        }
        Event::FeedGap { feed, .. } => format!("updates of feed `{feed}` may be missing"),
        Event::PeerFound { peer } => format!("node {peer} has joined the cluster"),
        Event::PeerLost { peer } => format!("node {peer} no longer holds a lease"),
        Event::LinkRejected { peer, error } => match peer {
            Some(peer) => format!("rejected a connection with node {peer}: {error}"),
            None => format!("rejected a connection with an unknown node: {error}"),
        },
        Event::QuorumMissed { signed, quorum, reasons, .. } => {
            format!("no quorum: {signed} validators signed, and {quorum} are required; {reasons}")
        }
        Event::QuorumRecovered { .. } => "the session no longer lacks a quorum".to_owned(),
        Event::ValidatorContradicted { validator, .. } => {
            format!("validator `{validator}` signed a contradictory vote")
        }
        Event::ValidatorUnverified { peer } => {
            format!("node {peer} has a different validator list")
        }
        Event::ValidatorsMissing { .. } => "cannot certify the session".to_owned(),
        Event::DrainStarted { sessions } => format!("ending running sessions: {sessions}"),
        Event::AccessSuspended => {
            "the access file is invalid, so its keys and tokens are rejected".to_owned()
        }
        Event::AccessResumed => "the access file is valid again".to_owned(),
        Event::TlsCertificateChecked { expires_at } => {
            format!("the TLS certificate is valid until {expires_at}")
        }
        Event::LeaseExpired => {
            "the lease has expired, so no persisted session is served".to_owned()
        }
        Event::StoreErased => "the store has lost all of its data".to_owned(),
        Event::LeaseRegained => "the lease is valid again".to_owned(),
        Event::SessionLost { .. } => {
            "the store has lost durable updates, so this node has stopped the session".to_owned()
        }
        Event::CopySaved { location, .. } => format!("the lost session is saved in {location}"),
        Event::CopyFailed { error, .. } => format!("the lost session cannot be saved: {error}"),
        Event::MessageDenied(problem, _) => format!("message denied: {}", problem.title()),
        Event::RequestServed(request) => {
            let ServedRequest { method, route, status, problem, elapsed, .. } = &**request;
            match problem {
                Some(problem) => format!("{method} {route}: {status} {}", problem.title()),
                None => format!("{method} {route}: {status} in {elapsed:.1?}"),
            }
        }
        // Events at the levels `debug` and `trace` appear as in a simulation's trace.
        _ => event.to_string(),
    }
}

/// Returns what an operator should do about an event, if anything.
pub(crate) fn hint(event: &Event) -> Option<&'static str> {
    Some(match event {
        Event::QuantumFailed { .. } | Event::SetupFailed { .. } => {
            "report this bug, with the backtrace from the log"
        }
        Event::RestoreFailed { .. } => {
            "take the file that a node's `copy_saved` names, or else save what is intact with \
             `weir backup --salvage`; then delete the session, and restore it"
        }
        Event::StoreFailing { .. } | Event::DurabilityLost { .. } | Event::LeaseExpired => {
            "check that the disk or Redis of --store is reachable and has free space"
        }
        Event::SessionLost { .. } | Event::StoreErased => {
            "restore the copies that the log lines `copy_saved` name, and other sessions from a \
             backup; register the agents' keys first if Redis has lost them"
        }
        Event::StoreUnsafe { .. } => "correct the settings, because no node can start until then",
        Event::CopySaved { .. } => {
            "if the session continues on another node, export it first, because it can have later \
             updates; then delete what remains of it, and pass this file to `weir restore`"
        }
        Event::CopyFailed { .. } => {
            "make the folder writable, and do not stop this node before `copy_saved`"
        }
        Event::LedgerFailed { .. } => "check the disk that holds the validator's key",
        Event::ReplicaMismatch { .. }
        | Event::DriftDetected { kind: DriftKind::Corrupted | DriftKind::Untracked, .. } => {
            "test the machine's memory, and compare the session's system with its source"
        }
        Event::SlowIteration { .. } => "check whether the machine is short of CPU time or memory",
        Event::FeedGap { .. } => "replace the session's system with its current values",
        Event::PeerLost { .. } => "unless it was stopped, check the node and the network",
        Event::QuorumMissed { .. } => "start the missing validators, or fix why they decline",
        Event::ValidatorUnverified { .. } => "use the same --validators file on all nodes",
        Event::ValidatorsMissing { .. } => "start the server with --validators",
        Event::AccessSuspended => "fix the error that the log has as `access_reload_failed`",
        Event::TlsCertificateChecked { .. } => "replace the files of --tls-cert and --tls-key",
        _ => return None,
    })
}

//! Checks the agreement that frames report against the validators' own record of their votes.

use std::collections::{BTreeMap, BTreeSet};

use weir_policy::ids::SystemVersion;
use weir_policy::invariants::Invariant::AgreementIsTrue;
use weir_protocol::stream::frame::{Frame, FrameBody};
use weir_runtime::event::Event;
use weir_runtime::recorder::Record;

use super::VersionKey;
use crate::checks::findings::Findings;
use crate::trace::{TraceEntry, TraceLog};

/// What one frame says about the vote on a version.
struct Claim {
    version: SystemVersion,
    agreement: f64,
    /// Whether the frame signals convergence, which requires a quorum.
    is_converged: bool,
}

/// Checks that no frame counts more confirmations of its version than were cast before a client
/// received it. It may count fewer, because votes get lost, and it may count any Byzantine node.
pub(super) fn check(
    trace: &TraceLog,
    validators: usize,
    byzantine: &BTreeSet<String>,
    findings: &mut Findings,
) {
    let mut confirmed = BTreeMap::<VersionKey, BTreeSet<String>>::new();
    for entry in trace.entries() {
        match entry {
            TraceEntry::Event(Record {
                node,
                event: Event::SolutionConfirmed { session, version },
                ..
            }) => {
                let signers = confirmed.entry((*session, *version));
                signers.or_insert_with(|| byzantine.clone()).insert(node.to_string());
            }
            TraceEntry::Frame { at, source, frame } => {
                let Some(claim) = Claim::of(frame) else { continue };
                let signers = confirmed.get(&(frame.session_id, claim.version));
                let failure = claim.refute(signers.unwrap_or(byzantine).len(), validators);
                let failure = failure.map(|detail| (AgreementIsTrue, detail));
                findings.record(*at, &[AgreementIsTrue], source, failure);
            }
            TraceEntry::Event(_) | TraceEntry::Note { .. } => {}
        }
    }
}

impl Claim {
    fn of(frame: &Frame) -> Option<Self> {
        match &frame.body {
            FrameBody::IterationUpdate(update) => Some(Self {
                version: frame.system_version,
                agreement: update.swarm_consensus.agreement_level?,
                is_converged: false,
            }),
            FrameBody::ConvergenceSignal(signal) if signal.criteria.swarm_agreement.is_some() => {
                Some(Self {
                    version: signal.settled_version.unwrap_or(frame.system_version),
                    agreement: signal.current_state.swarm_consensus.unwrap_or(0.0),
                    is_converged: signal.converged,
                })
            }
            _ => None,
        }
    }

    /// Describes why the claim is false if only `signers` of the `validators` can have confirmed.
    fn refute(&self, signers: usize, validators: usize) -> Option<String> {
        let claimed = (self.agreement * validators as f64).round() as usize;
        let version = self.version.0;
        if claimed > signers {
            return Some(format!(
                "{claimed} confirmations of version {version} were reported, but at most \
                 {signers} were cast"
            ));
        }
        (self.is_converged && 3 * claimed <= 2 * validators).then(|| {
            format!("version {version} converged with {claimed} of {validators} confirmations")
        })
    }
}

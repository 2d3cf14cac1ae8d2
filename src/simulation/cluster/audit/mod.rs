//! The invariant checker for certificates.
//!
//! The auditor collects the votes that clients and Byzantine nodes have seen. At the end of the run
//! it checks them against its own history of each system, with an independent implementation of
//! quorums, digests and residuals.
//!
//! A statement is treated as certified if the Byzantine nodes could complete a quorum with their
//! keys, whether or not a certificate was actually assembled.

mod agreement;
mod history;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use weir_policy::durability::epoch_of;
use weir_policy::ids::{NodeId, SessionId, SystemVersion};
use weir_policy::invariants::Invariant::{
    self, NoFalseCertificates, QuorumsAreValid, ReplicasAreEqual,
};
use weir_protocol::verification::certificate::{
    Certificate, Digest, Statement, ValidatorSignature, Vote, VoteKind,
};
use weir_protocol::verification::validators::ValidatorSet;
use weir_runtime::event::Event;
use weir_runtime::moment::Moment;
use weir_runtime::recorder::Record;
use weir_solver::advanced::LinearSystem;

use self::history::SystemHistory;
use crate::checks::checker::{ReferenceModel, vector_digest};
use crate::checks::findings::{CheckFailure, Findings};
use crate::cluster::store::Store;
use crate::trace::{TraceEntry, TraceLog};

/// Collects the votes that validators sign during a simulation, and checks at the end that no false
/// or conflicting statement about a solution could have been certified. Clones share state. The
/// lock is never contended, because a run is single-threaded.
#[derive(Debug, Clone)]
pub struct Auditor(Arc<Mutex<AuditState>>);

type VersionKey = (SessionId, SystemVersion);

#[derive(Debug)]
struct AuditState {
    validators: ValidatorSet,
    byzantine: BTreeSet<String>,
    /// For each session, its client's name in the trace, and the record of updates from which `A`
    /// and `b` can be rebuilt at any version.
    histories: BTreeMap<SessionId, (String, SystemHistory)>,
    confirmed: BTreeMap<VersionKey, Vec<Confirmation>>,
    solutions: BTreeMap<Digest, Arc<Vec<f64>>>,
    forged: BTreeMap<VersionKey, ReferenceModel>,
    /// Versions that were proposed only to validators that had already signed in a later epoch.
    stale_epoch_versions: BTreeSet<VersionKey>,
    /// Time of the last Byzantine fault committed by a session's owner, keyed by session and epoch.
    last_owner_fault: BTreeMap<(SessionId, u64), Moment>,
}

/// A claim that an `x` solves one version of a session's system, and the honest validators that
/// have signed it as true.
#[derive(Debug)]
struct Confirmation {
    statement: Statement,
    signers: BTreeSet<String>,
}

impl Auditor {
    pub fn new(validators: ValidatorSet, byzantine: BTreeSet<String>) -> Self {
        let (histories, confirmed, solutions, forged, stale_epoch_versions, last_owner_fault) =
            Default::default();
        let state = AuditState {
            validators,
            byzantine,
            histories,
            confirmed,
            solutions,
            forged,
            stale_epoch_versions,
            last_owner_fault,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    pub(crate) fn register_session(
        &self,
        label: &str,
        session: SessionId,
        initial: ReferenceModel,
    ) {
        self.state().histories.insert(session, (label.to_owned(), SystemHistory::new(initial)));
    }

    pub(crate) fn is_registered(&self, session: SessionId) -> bool {
        self.state().histories.contains_key(&session)
    }

    /// Calls `write` on the record of a registered session's sent and applied updates, from which
    /// its system is rebuilt when certificates are checked.
    pub(crate) fn with_history(&self, session: SessionId, write: impl FnOnce(&mut SystemHistory)) {
        write(
            &mut self
                .state()
                .histories
                .get_mut(&session)
                .expect("the session was registered when it was opened")
                .1,
        );
    }

    /// Records the votes of a certificate. Returns a failure if any signature is invalid or
    /// repeated, or if the signers do not form a quorum.
    pub(crate) fn observe_certificate(
        &self,
        Certificate { statement, signatures, x }: &Certificate,
    ) -> Option<CheckFailure> {
        if let Some(x) = x {
            self.observe_solution(x);
        }
        let mut state = self.state();
        let valid = signatures.iter().filter(|signed| state.record_confirmation(statement, signed));
        let signers = valid.map(|signed| &signed.validator).collect::<BTreeSet<_>>().len();
        let signature_count = signatures.len();
        let validator_count = state.validators.all().len();
        (signers < signature_count || !state.is_quorum(signers)).then(|| {
            let names = list(signatures.iter().map(|signed| &signed.validator));
            let detail = format!(
                "the certificate of version {} has {signature_count} signatures ({names}), with \
                 valid ones from {signers} of {validator_count} validators",
                statement.system_version.0
            );
            (QuorumsAreValid, detail)
        })
    }

    pub(crate) fn observe_vote(&self, vote: &Vote) {
        if vote.stance == VoteKind::Confirmed {
            self.state().record_confirmation(&vote.statement, &vote.signed);
        }
    }

    pub(crate) fn observe_solution(&self, x: &Arc<Vec<f64>>) {
        self.state().solutions.insert(vector_digest(x), Arc::clone(x));
    }

    pub(crate) fn observe_forged_system(&self, statement: &Statement, system: &LinearSystem) {
        self.state().forged.insert(version_key(statement), ReferenceModel::new(system, 0.0));
    }

    pub(crate) fn observe_stale_epoch(&self, statement: &Statement) {
        self.state().stale_epoch_versions.insert(version_key(statement));
    }

    pub(crate) fn observe_owner_fault(&self, statement: &Statement, now: Moment) {
        self.state()
            .last_owner_fault
            .insert((statement.session_id, epoch_of(statement.system_version.0)), now);
    }

    /// Returns, for each session, the latest statement that the honest validator `node` is known to
    /// have confirmed.
    pub(crate) fn latest_votes(&self, node: NodeId) -> BTreeMap<SessionId, Statement> {
        let state = self.state();
        let name = node.to_string();
        let own = state
            .confirmed
            .values()
            .flatten()
            .filter(|confirmation| confirmation.signers.contains(&name));
        own.map(|confirmation| (confirmation.statement.session_id, confirmation.statement.clone()))
            .collect()
    }

    /// Returns the time of the owner's last Byzantine fault in the epoch of `version`, or the start
    /// of the run if there was none.
    pub(crate) fn last_owner_fault_at(&self, session: SessionId, version: SystemVersion) -> Moment {
        self.state()
            .last_owner_fault
            .get(&(session, epoch_of(version.0)))
            .copied()
            .unwrap_or_default()
    }

    /// Checks all signed statements, and the mismatches and accusations that honest nodes reported.
    ///
    /// If `store` has lost a takeover and issued an epoch again, honest owners may have had two
    /// systems for one version. From that epoch on, only conflicting signatures are checked.
    pub fn check(&self, trace: &TraceLog, store: &Store, findings: &mut Findings) {
        let is_ambiguous = |(session, version): VersionKey| {
            store.first_reissued_epoch(session).is_some_and(|epoch| epoch <= epoch_of(version.0))
        };
        let mut state = self.state();
        agreement::check(trace, state.validators.all().len(), &state.byzantine, findings);

        let mut record = |at: Moment,
                          invariant: Invariant,
                          label: &str,
                          version: Option<SystemVersion>,
                          detail: Option<String>| {
            let suffix =
                version.map_or(String::new(), |version| format!(" at version {}", version.0));
            findings.record(
                at,
                &[invariant],
                label,
                detail.map(|detail| (invariant, detail + &suffix)),
            );
        };

        let mut last_votes = BTreeMap::new();
        for entry in trace.entries() {
            let TraceEntry::Event(Record { at, node, event }) = entry else { continue };
            match event {
                Event::SolutionConfirmed { session, version } => {
                    last_votes.insert((*session, *version), *at);
                }
                Event::SessionRestored { session, durable_version, epoch, .. } => {
                    state.histories.entry(*session).and_modify(|(_, history)| {
                        history.record_restore(*epoch, *durable_version)
                    });
                }
                Event::ReplicaMismatch { session, version }
                    if is_ambiguous((*session, *version)) => {}
                Event::ValidatorContradicted { session, .. }
                    if store.first_reissued_epoch(*session).is_some() => {}
                Event::ReplicaMismatch { session, version } => {
                    let detail = (!state.has_forged((*session, *version)))
                        .then(|| "the replica differs from the owner's system".to_owned());
                    record(*at, ReplicasAreEqual, &node.to_string(), Some(*version), detail);
                }
                Event::ValidatorContradicted { validator, .. }
                    if !state.byzantine.contains(&node.to_string()) =>
                {
                    let detail = (!state.byzantine.contains(validator))
                        .then(|| format!("the honest validator {validator} was accused"));
                    record(*at, NoFalseCertificates, &node.to_string(), None, detail);
                }
                _ => {}
            }
        }

        for (version, confirmed) in &state.confirmed {
            // A session has no history if its client never received the response to its open
            // request.
            let Some((label, history)) = state.histories.get(&version.0) else { continue };
            let at = last_votes.get(version).copied().unwrap_or_default();
            record(
                at,
                NoFalseCertificates,
                label,
                Some(version.1),
                state.find_conflict(*version, confirmed),
            );
            if is_ambiguous(*version) {
                continue;
            }

            let systems = history.systems_at(version.1);
            let systems: BTreeMap<_, _> = systems
                .iter()
                .chain(state.forged.get(version))
                .map(|system| (system.digests(), system))
                .collect();
            for Confirmation { statement, signers } in
                confirmed.iter().filter(|confirmation| state.is_certified(confirmation))
            {
                let system = systems.get(&statement.system_digests());
                let blame = |detail: String| {
                    let signers = list(signers);
                    let x = statement.solution_digest.to_string();
                    format!("{detail}: the honest validators {signers} confirmed x {}", &x[..6])
                };
                let detail = system
                    .is_none()
                    .then(|| blame("a system that no client submitted was certified".to_owned()));
                record(at, ReplicasAreEqual, label, Some(version.1), detail);
                record(
                    at,
                    NoFalseCertificates,
                    label,
                    Some(version.1),
                    system.and_then(|system| state.check_claim(statement, system)).map(blame),
                );
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, AuditState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AuditState {
    /// Verifies a validator's signature confirming `statement`, and returns whether it is valid.
    /// Records it if it is valid and the signer is honest.
    fn record_confirmation(
        &mut self,
        statement: &Statement,
        ValidatorSignature { validator, signature }: &ValidatorSignature,
    ) -> bool {
        let is_valid = self.validators.verify(
            validator,
            &statement.signed_bytes(VoteKind::Confirmed),
            signature,
        );
        if is_valid && !self.byzantine.contains(validator) {
            let confirmations = self.confirmed.entry(version_key(statement)).or_default();
            match confirmations.iter_mut().find(|confirmation| confirmation.statement == *statement)
            {
                Some(existing) => existing.signers.extend([validator.clone()]),
                None => confirmations.push(Confirmation {
                    statement: statement.clone(),
                    signers: [validator.clone()].into(),
                }),
            }
        }
        is_valid
    }

    fn is_quorum(&self, signers: usize) -> bool {
        3 * signers > 2 * self.validators.all().len()
    }

    fn is_certified(&self, confirmed: &Confirmation) -> bool {
        self.is_quorum(confirmed.signers.len() + self.byzantine.len())
    }

    /// Returns whether a session's Byzantine owner sent a validator a forged copy of the system at
    /// or before this version, in the same epoch.
    fn has_forged(&self, (session, version): VersionKey) -> bool {
        let last = self.forged.range(..=(session, version)).next_back();
        last.is_some_and(|((last_session, last_version), _)| {
            (*last_session, epoch_of(last_version.0)) == (session, epoch_of(version.0))
        })
    }

    /// Describes a signature that should not exist for `version`, even if its statement is true:
    /// one for a stale epoch, or for a second, different system with the same version.
    fn find_conflict(&self, version: VersionKey, confirmed: &[Confirmation]) -> Option<String> {
        if self.stale_epoch_versions.contains(&version) {
            let signers = BTreeSet::from_iter(
                confirmed.iter().flat_map(|confirmation| &confirmation.signers),
            );
            return Some(format!("{} signed for a stale epoch", list(signers)));
        }
        let pairs =
            confirmed.iter().flat_map(|one| confirmed.iter().map(move |other| (one, other)));
        pairs
            .filter(|(one, other)| {
                one.statement.system_digests() != other.statement.system_digests()
            })
            .find_map(|(one, other)| {
                if self.is_certified(one) && self.is_certified(other) {
                    let [one, other] = [one, other].map(|confirmation| list(&confirmation.signers));
                    return Some(format!(
                        "two different systems were certified, one by {one} and one by {other}"
                    ));
                }
                one.signers
                    .intersection(&other.signers)
                    .next()
                    .map(|name| format!("the honest validator {name} signed two different systems"))
            })
    }

    /// Recomputes the residual of a certified `x` in `system`, and describes why `statement` is
    /// false: the residual exceeds a claimed bound, or `x` is unknown. Returns `None` if it holds.
    fn check_claim(&self, statement: &Statement, system: &ReferenceModel) -> Option<String> {
        let Some(x) = self.solutions.get(&statement.solution_digest) else {
            return Some("an unknown x was certified".to_owned());
        };
        let claimed = [statement.residual_norm_bound, statement.relative_residual_bound];
        let (found, claimed) = system
            .residual_lower_bounds(x)
            .into_iter()
            .zip(claimed)
            .find(|(found, claimed)| found > claimed)?;
        Some(format!("a residual of {found:.3e} was certified to be at most {claimed:.3e}"))
    }
}

fn list<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    Vec::from_iter(names.into_iter().map(String::as_str)).join(", ")
}

fn version_key(statement: &Statement) -> VersionKey {
    (statement.session_id, statement.system_version)
}

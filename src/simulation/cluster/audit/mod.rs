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
use crate::checks::findings::{CheckFailure, Findings};
use crate::checks::reference_model::{ReferenceModel, vector_digest};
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
    sessions: BTreeMap<SessionId, AuditedSession>,
    confirmed: BTreeMap<VersionKey, Vec<Confirmation>>,
    /// Each `x` that was seen in a proposal or a certificate, by its digest.
    solutions: BTreeMap<Digest, Arc<Vec<f64>>>,
    /// The systems that Byzantine owners have sent to validators in place of the true ones.
    forged: BTreeMap<VersionKey, ReferenceModel>,
    /// Versions that were proposed only to validators that had already signed in a later epoch.
    stale_epoch_versions: BTreeSet<VersionKey>,
    /// Time of the last Byzantine fault committed by a session's owner, keyed by session and epoch.
    last_owner_fault: BTreeMap<(SessionId, u64), Moment>,
}

#[derive(Debug)]
struct AuditedSession {
    /// The name of the session's client in the trace.
    label: String,
    /// The record of updates from which `A` and `b` can be rebuilt at any version.
    history: SystemHistory,
}

/// A claim that an `x` solves one version of a session's system, and the honest validators that
/// have signed it as true.
#[derive(Debug)]
struct Confirmation {
    statement: Statement,
    signers: BTreeSet<String>,
}

/// The time, the client or node, and the version to which a check is attributed.
struct Subject<'a> {
    at: Moment,
    label: &'a str,
    version: Option<SystemVersion>,
}

impl Subject<'_> {
    /// Counts a check of `invariant`, which has failed if there is a `detail`.
    fn record(&self, findings: &mut Findings, invariant: Invariant, detail: Option<String>) {
        let failure = detail.map(|detail| match self.version {
            Some(version) => (invariant, format!("{detail} at version {}", version.0)),
            None => (invariant, detail),
        });
        findings.record(self.at, &[invariant], self.label, failure);
    }
}

impl Auditor {
    pub fn new(validators: ValidatorSet, byzantine: BTreeSet<String>) -> Self {
        let state = AuditState {
            validators,
            byzantine,
            sessions: BTreeMap::new(),
            confirmed: BTreeMap::new(),
            solutions: BTreeMap::new(),
            forged: BTreeMap::new(),
            stale_epoch_versions: BTreeSet::new(),
            last_owner_fault: BTreeMap::new(),
        };
        Self(Arc::new(Mutex::new(state)))
    }

    pub(crate) fn register_session(
        &self,
        label: &str,
        session: SessionId,
        initial: ReferenceModel,
    ) {
        let history = SystemHistory::new(initial);
        self.state().sessions.insert(session, AuditedSession { label: label.to_owned(), history });
    }

    pub(crate) fn is_registered(&self, session: SessionId) -> bool {
        self.state().sessions.contains_key(&session)
    }

    /// Calls `write` on the record of a registered session's sent and applied updates, from which
    /// its system is rebuilt when certificates are checked.
    pub(crate) fn with_history(&self, session: SessionId, write: impl FnOnce(&mut SystemHistory)) {
        let mut state = self.state();
        let audited = state.sessions.get_mut(&session);
        write(&mut audited.expect("the session was registered when it was opened").history);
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
        let mut valid_signers = BTreeSet::new();
        for signed in signatures {
            if state.record_confirmation(statement, signed) {
                valid_signers.insert(&signed.validator);
            }
        }

        let signers = valid_signers.len();
        let signature_count = signatures.len();
        let validator_count = state.validators.all().len();
        (signers < signature_count || !state.is_quorum(signers)).then(|| {
            let names = join_names(signatures.iter().map(|signed| &signed.validator));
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
        let signed = state
            .confirmed
            .values()
            .flatten()
            .filter(|confirmation| confirmation.signers.contains(&name));
        signed
            .map(|confirmation| (confirmation.statement.session_id, confirmation.statement.clone()))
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
        let mut state = self.state();
        agreement::check(trace, state.validators.all().len(), &state.byzantine, findings);
        state.record_restores(trace);
        state.check_reports(trace, store, findings);
        state.check_confirmations(trace, store, findings);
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
                Some(existing) => {
                    existing.signers.insert(validator.clone());
                }
                None => confirmations.push(Confirmation {
                    statement: statement.clone(),
                    signers: [validator.clone()].into(),
                }),
            }
        }
        is_valid
    }

    fn record_restores(&mut self, trace: &TraceLog) {
        for entry in trace.entries() {
            let TraceEntry::Event(Record { event, .. }) = entry else { continue };
            if let Event::SessionRestored { session, durable_version, epoch, .. } = event
                && let Some(AuditedSession { history, .. }) = self.sessions.get_mut(session)
            {
                history.record_restore(*epoch, *durable_version);
            }
        }
    }

    /// Checks that a Byzantine node is the cause of each mismatch and accusation in `trace`.
    fn check_reports(&self, trace: &TraceLog, store: &Store, findings: &mut Findings) {
        for entry in trace.entries() {
            let TraceEntry::Event(Record { at, node, event }) = entry else { continue };
            match event {
                Event::ReplicaMismatch { session, version } => {
                    if is_ambiguous(store, (*session, *version)) {
                        continue;
                    }

                    let detail = (!self.has_forged((*session, *version)))
                        .then(|| "the replica differs from the owner's system".to_owned());
                    let reporter = node.to_string();
                    let subject = Subject { at: *at, label: &reporter, version: Some(*version) };
                    subject.record(findings, ReplicasAreEqual, detail);
                }
                Event::ValidatorContradicted { session, validator, .. } => {
                    let reporter = node.to_string();
                    let has_reissued_epoch = store.first_reissued_epoch(*session).is_some();
                    if has_reissued_epoch || self.byzantine.contains(&reporter) {
                        continue;
                    }

                    let detail = (!self.byzantine.contains(validator))
                        .then(|| format!("the honest validator {validator} was accused"));
                    let subject = Subject { at: *at, label: &reporter, version: None };
                    subject.record(findings, NoFalseCertificates, detail);
                }
                _ => {}
            }
        }
    }

    /// Checks the statements that honest validators have signed, version by version.
    fn check_confirmations(&self, trace: &TraceLog, store: &Store, findings: &mut Findings) {
        let last_votes = last_vote_times(trace);
        for (&key, confirmed) in &self.confirmed {
            let (session, version) = key;
            // A session has no history if its client never received the response to its open
            // request.
            let Some(AuditedSession { label, history }) = self.sessions.get(&session) else {
                continue;
            };
            let at = last_votes.get(&key).copied().unwrap_or_default();
            let subject = Subject { at, label, version: Some(version) };

            subject.record(findings, NoFalseCertificates, self.find_conflict(key, confirmed));
            if is_ambiguous(store, key) {
                continue;
            }

            let submitted = history.systems_at(version);
            let candidates = submitted.iter().chain(self.forged.get(&key));
            let systems: BTreeMap<_, _> =
                candidates.map(|system| (system.digests(), system)).collect();
            for confirmation in confirmed {
                if self.is_certified(confirmation) {
                    let system = systems.get(&confirmation.statement.system_digests()).copied();
                    self.check_certified(confirmation, system, &subject, findings);
                }
            }
        }
    }

    /// Checks that a certified statement is about a known `system`, and is true of it.
    fn check_certified(
        &self,
        Confirmation { statement, signers }: &Confirmation,
        system: Option<&ReferenceModel>,
        subject: &Subject<'_>,
        findings: &mut Findings,
    ) {
        let blame = |detail: String| {
            let signers = join_names(signers);
            let x = statement.solution_digest.to_string();
            format!("{detail}: the honest validators {signers} confirmed x {}", &x[..6])
        };

        let unknown_system = system
            .is_none()
            .then(|| blame("a system that no client submitted was certified".to_owned()));
        subject.record(findings, ReplicasAreEqual, unknown_system);

        let false_claim = system.and_then(|system| self.check_claim(statement, system));
        subject.record(findings, NoFalseCertificates, false_claim.map(blame));
    }

    /// Returns whether `signers` are more than two thirds of the validators.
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
            return Some(format!("{} signed for a stale epoch", join_names(signers)));
        }

        for one in confirmed {
            for other in confirmed {
                if one.statement.system_digests() == other.statement.system_digests() {
                    continue;
                }
                if self.is_certified(one) && self.is_certified(other) {
                    let one = join_names(&one.signers);
                    let other = join_names(&other.signers);
                    return Some(format!(
                        "two different systems were certified, one by {one} and one by {other}"
                    ));
                }
                if let Some(name) = one.signers.intersection(&other.signers).next() {
                    return Some(format!(
                        "the honest validator {name} signed two different systems"
                    ));
                }
            }
        }
        None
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

/// Returns whether `store` has issued the epoch of a version, or an earlier one, more than once.
fn is_ambiguous(store: &Store, (session, version): VersionKey) -> bool {
    store.first_reissued_epoch(session).is_some_and(|epoch| epoch <= epoch_of(version.0))
}

/// Returns the time at which a validator last confirmed a solution of each version.
fn last_vote_times(trace: &TraceLog) -> BTreeMap<VersionKey, Moment> {
    let mut times = BTreeMap::new();
    for entry in trace.entries() {
        let TraceEntry::Event(Record { at, event, .. }) = entry else { continue };
        if let Event::SolutionConfirmed { session, version } = event {
            times.insert((*session, *version), *at);
        }
    }
    times
}

fn join_names<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    Vec::from_iter(names.into_iter().map(String::as_str)).join(", ")
}

fn version_key(statement: &Statement) -> VersionKey {
    (statement.session_id, statement.system_version)
}

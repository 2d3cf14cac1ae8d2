//! Judges what the validators of a world have signed. It gathers the votes that clients and liars have seen, and holds them
//! against its own account of each system when the world ends. It has its own quorum, digests and residuals.
//!
//! A statement counts as certified if the liars could complete a quorum with their keys, whether anybody has or not.

mod history;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use weir_solver::advanced::LinearSystem;

use crate::ids::{NodeId, SessionId, SystemVersion};
use crate::policy::durability::epoch_of;
use crate::policy::invariants::Invariant::{
    self, NoFalseCertificates, QuorumsAreValid, ReplicasAreEqual,
};
use crate::protocol::certificate::{
    Certificate, Digest, Statement, ValidatorSignature, Vote, VoteKind,
};
use crate::protocol::validators::ValidatorSet;
use crate::runtime::event::Event;
use crate::runtime::moment::Moment;
use crate::runtime::recorder::Record;
use crate::simulation::checker::{ReferenceModel, vector_digest};
use crate::simulation::findings::{CheckFailure, Findings};
use crate::simulation::trace::{TraceEntry, TraceLog};

use self::history::SystemHistory;

/// Clones are the same one. The lock is never contended: a world has one thread.
#[derive(Debug, Clone)]
pub struct Auditor(Arc<Mutex<AuditState>>);

type VersionKey = (SessionId, SystemVersion);

#[derive(Debug)]
struct AuditState {
    validators: ValidatorSet,
    byzantine: BTreeSet<String>,
    /// Each with the name of its client.
    histories: BTreeMap<SessionId, (String, SystemHistory)>,
    confirmed: BTreeMap<VersionKey, Vec<Confirmation>>,
    solutions: BTreeMap<Digest, Arc<Vec<f64>>>,
    forged: BTreeMap<VersionKey, ReferenceModel>,
    /// Versions that were proposed only to witnesses that had signed in a later life.
    stale_epoch_versions: BTreeSet<VersionKey>,
    /// When the owner of a session has lied last, in each life.
    last_owner_fault: BTreeMap<(SessionId, u64), Moment>,
}

/// A statement, and the honest validators that have confirmed it.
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

    pub fn register_session(&self, label: &str, session: SessionId, initial: ReferenceModel) {
        self.state().histories.insert(session, (label.to_owned(), SystemHistory::new(initial)));
    }

    /// Writes to the account of a session, which was opened before.
    pub fn with_history(&self, session: SessionId, write: impl FnOnce(&mut SystemHistory)) {
        write(&mut self.state().histories.get_mut(&session).expect("it was opened").1);
    }

    /// Takes the votes of a certificate, and says why they are no quorum.
    pub fn observe_certificate(
        &self,
        Certificate { statement, signatures, x }: &Certificate,
    ) -> Option<CheckFailure> {
        x.iter().for_each(|x| self.observe_solution(x));
        let mut state = self.state();
        let valid = signatures.iter().filter(|signed| state.record_confirmation(statement, signed));
        let signers = valid.map(|signed| &signed.validator).collect::<BTreeSet<_>>().len();
        let (signature_count, validator_count) = (signatures.len(), state.validators.all().len());
        (signers < signature_count || !state.is_quorum(signers)).then(|| {
            (QuorumsAreValid, format!("a certificate has {signature_count} signatures, and {signers} of {validator_count} validators have signed it"))
        })
    }

    pub fn observe_vote(&self, vote: &Vote) {
        if vote.stance == VoteKind::Confirmed {
            self.state().record_confirmation(&vote.statement, &vote.signed);
        }
    }

    pub fn observe_solution(&self, x: &Arc<Vec<f64>>) {
        self.state().solutions.insert(vector_digest(x), Arc::clone(x));
    }

    pub fn observe_forged_system(&self, statement: &Statement, system: &LinearSystem) {
        self.state().forged.insert(version_key(statement), ReferenceModel::new(system, 0.0));
    }

    pub fn observe_stale_epoch(&self, statement: &Statement) {
        self.state().stale_epoch_versions.insert(version_key(statement));
    }

    pub fn observe_owner_fault(&self, statement: &Statement, now: Moment) {
        self.state()
            .last_owner_fault
            .insert((statement.session_id, epoch_of(statement.system_version.0)), now);
    }

    /// For each session the latest statement that this honest validator is known to have confirmed.
    pub fn latest_votes(&self, node: NodeId) -> BTreeMap<SessionId, Statement> {
        let (state, name) = (self.state(), node.to_string());
        let own = state.confirmed.values().flatten().filter(|it| it.signers.contains(&name));
        own.map(|it| (it.statement.session_id, it.statement.clone())).collect()
    }

    /// Since when the owner has put nothing in the way of a certificate of this version.
    pub fn last_owner_fault_at(&self, session: SessionId, version: SystemVersion) -> Moment {
        self.state()
            .last_owner_fault
            .get(&(session, epoch_of(version.0)))
            .copied()
            .unwrap_or_default()
    }

    /// Judges all that was signed, and what honest nodes have made of it.
    ///
    /// If the store has let a session begin a life twice, honest owners have had two systems for one version, and there is
    /// no account of them. Then it is judged only that no witness has signed both.
    pub fn check(&self, trace: &TraceLog, findings: &mut Findings) {
        let mut state = self.state();
        let mut record = |invariant: Invariant,
                          label: &str,
                          version: Option<SystemVersion>,
                          detail: Option<String>| {
            let suffix =
                version.map_or(String::new(), |version| format!(" at version {}", version.0));
            findings.record(
                &[invariant],
                label,
                detail.map(|detail| (invariant, detail + &suffix)),
            );
        };
        for entry in trace.entries() {
            let TraceEntry::Event(Record { node, event, .. }) = entry else { continue };
            match event {
                Event::SessionRestored { session, durable_version, epoch } => {
                    state
                        .histories
                        .entry(*session)
                        .and_modify(|it| it.1.record_restore(*epoch, *durable_version));
                }
                Event::ReplicaMismatch { session, .. }
                | Event::ValidatorContradicted { session, .. }
                    if trace.has_repeated_epoch(*session) => {}
                Event::ReplicaMismatch { session, version } => {
                    let detail = (!state.has_forged((*session, *version)))
                        .then(|| "its copy is not the owner's system".to_owned());
                    record(ReplicasAreEqual, &node.to_string(), Some(*version), detail);
                }
                Event::ValidatorContradicted { validator, .. }
                    if !state.byzantine.contains(&node.to_string()) =>
                {
                    let detail = (!state.byzantine.contains(validator))
                        .then(|| format!("it names the honest {validator}"));
                    record(NoFalseCertificates, &node.to_string(), None, detail);
                }
                _ => {}
            }
        }
        for (version, confirmed) in &state.confirmed {
            // A session has no account if its client never learnt that it was opened.
            let Some((label, history)) = state.histories.get(&version.0) else { continue };
            record(
                NoFalseCertificates,
                label,
                Some(version.1),
                state.find_conflict(*version, confirmed),
            );
            if trace.has_repeated_epoch(version.0) {
                continue;
            }
            let systems = history.systems_at(version.1);
            let systems: BTreeMap<_, _> = systems
                .iter()
                .chain(state.forged.get(version))
                .map(|it| (it.digests(), it))
                .collect();
            for Confirmation { statement, .. } in
                confirmed.iter().filter(|it| state.is_certified(it))
            {
                let system = systems.get(&statement.system_digests());
                let detail = system
                    .is_none()
                    .then(|| "a system that nobody has sent is certified".to_owned());
                record(ReplicasAreEqual, label, Some(version.1), detail);
                record(
                    NoFalseCertificates,
                    label,
                    Some(version.1),
                    system.and_then(|it| state.check_claim(statement, it)),
                );
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, AuditState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AuditState {
    /// Says whether it is genuine.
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
            match confirmations.iter_mut().find(|it| it.statement == *statement) {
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

    /// Whether the owner has sent a false copy in the life of this version, up to it.
    fn has_forged(&self, (session, version): VersionKey) -> bool {
        let last = self.forged.range(..=(session, version)).next_back();
        last.is_some_and(|((last_session, last_version), _)| {
            (*last_session, epoch_of(last_version.0)) == (session, epoch_of(version.0))
        })
    }

    /// What should not have been signed for one version, whether it is true or not.
    fn find_conflict(&self, version: VersionKey, confirmed: &[Confirmation]) -> Option<String> {
        if self.stale_epoch_versions.contains(&version) {
            return Some("an honest validator has gone back to an earlier life".to_owned());
        }
        let pairs =
            confirmed.iter().flat_map(|one| confirmed.iter().map(move |other| (one, other)));
        pairs
            .filter(|(one, other)| {
                one.statement.system_digests() != other.statement.system_digests()
            })
            .find_map(|(one, other)| {
                if self.is_certified(one) && self.is_certified(other) {
                    return Some("two systems are certified".to_owned());
                }
                one.signers
                    .intersection(&other.signers)
                    .next()
                    .map(|name| format!("the honest {name} has signed two systems"))
            })
    }

    /// Why a statement is not true of the system that it names.
    fn check_claim(&self, statement: &Statement, system: &ReferenceModel) -> Option<String> {
        let Some(x) = self.solutions.get(&statement.solution_digest) else {
            return Some("an x that nobody has seen is certified".to_owned());
        };
        let claimed = [statement.residual_norm_bound, statement.relative_residual_bound];
        let (found, claimed) = system
            .residual_lower_bounds(x)
            .into_iter()
            .zip(claimed)
            .find(|(found, claimed)| found > claimed)?;
        Some(format!("a residual of {found:.3e} is certified to be at most {claimed:.3e}"))
    }
}

fn version_key(statement: &Statement) -> VersionKey {
    (statement.session_id, statement.system_version)
}

//! Judges what the validators of a world have signed. It gathers the votes that clients and liars have seen, and holds them
//! against its own account of each system when the world ends. It has its own quorum, digests and residuals.
//!
//! A statement counts as certified if the liars could complete a quorum with their keys, whether anybody has or not.

mod account;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use weir_solver::advanced::LinearSystem;

use crate::ids::{NodeId, SessionId, SystemVersion};
use crate::policy::durability::life_of;
use crate::policy::invariants::Invariant::{
    self, LiarsCertifyNothing, QuorumsAreWhole, ReplicasAreEqual,
};
use crate::protocol::certificate::{Certificate, Digest, Signed, Stance, Statement, Vote};
use crate::protocol::validators::Validators;
use crate::runtime::event::Event;
use crate::runtime::moment::Moment;
use crate::runtime::recorder::Record;
use crate::simulation::findings::{Fault, Findings};
use crate::simulation::judge::{KnownSystem, digest_of};
use crate::simulation::trace::{Line, Story};

use self::account::Account;

/// Clones are the same one. The lock is never contended: a world has one thread.
#[derive(Debug, Clone)]
pub struct Audit(Arc<Mutex<Seen>>);

type Version = (SessionId, SystemVersion);

#[derive(Debug)]
struct Seen {
    validators: Validators,
    liars: BTreeSet<String>,
    /// Each with the name of its client.
    accounts: BTreeMap<SessionId, (String, Account)>,
    confirmed: BTreeMap<Version, Vec<Confirmed>>,
    solutions: BTreeMap<Digest, Arc<Vec<f64>>>,
    made_up: BTreeMap<Version, KnownSystem>,
    /// Versions that were proposed only to witnesses that had signed in a later life.
    outlived: BTreeSet<Version>,
    /// When the owner of a session has lied last, in each life.
    owner_lies: BTreeMap<(SessionId, u64), Moment>,
}

/// A statement, and the honest validators that have confirmed it.
#[derive(Debug)]
struct Confirmed {
    statement: Statement,
    by: BTreeSet<String>,
}

impl Audit {
    pub fn new(validators: Validators, liars: BTreeSet<String>) -> Self {
        let (accounts, confirmed, solutions, made_up, outlived, owner_lies) = Default::default();
        let seen = Seen {
            validators,
            liars,
            accounts,
            confirmed,
            solutions,
            made_up,
            outlived,
            owner_lies,
        };
        Self(Arc::new(Mutex::new(seen)))
    }

    pub fn open_account(&self, who: &str, session: SessionId, first: KnownSystem) {
        self.seen().accounts.insert(session, (who.to_owned(), Account::new(first)));
    }

    /// Writes to the account of a session, which was opened before.
    pub fn account(&self, session: SessionId, write: impl FnOnce(&mut Account)) {
        write(&mut self.seen().accounts.get_mut(&session).expect("it was opened").1);
    }

    /// Takes the votes of a certificate, and says why they are no quorum.
    pub fn see_certificate(
        &self,
        Certificate { statement, signatures, x }: &Certificate,
    ) -> Option<Fault> {
        x.iter().for_each(|x| self.see_solution(x));
        let mut seen = self.seen();
        let genuine = signatures.iter().filter(|signed| seen.take_confirmation(statement, signed));
        let signers = genuine.map(|signed| &signed.validator).collect::<BTreeSet<_>>().len();
        let (shown, all) = (signatures.len(), seen.validators.all().len());
        (signers < shown || !seen.is_quorum(signers)).then(|| {
            (QuorumsAreWhole, format!("a certificate has {shown} signatures, and {signers} of {all} validators have signed it"))
        })
    }

    pub fn see_vote(&self, vote: &Vote) {
        if vote.stance == Stance::Confirmed {
            self.seen().take_confirmation(&vote.statement, &vote.signed);
        }
    }

    pub fn see_solution(&self, x: &Arc<Vec<f64>>) {
        self.seen().solutions.insert(digest_of(x), Arc::clone(x));
    }

    pub fn see_made_up(&self, statement: &Statement, system: &LinearSystem) {
        self.seen().made_up.insert(version_of(statement), KnownSystem::new(system, 0.0));
    }

    pub fn see_outlived(&self, statement: &Statement) {
        self.seen().outlived.insert(version_of(statement));
    }

    pub fn see_owner_lie(&self, about: &Statement, now: Moment) {
        self.seen().owner_lies.insert((about.session_id, life_of(about.system_version.0)), now);
    }

    /// For each session the latest statement that this honest validator is known to have confirmed.
    pub fn latest_votes(&self, node: NodeId) -> BTreeMap<SessionId, Statement> {
        let (seen, name) = (self.seen(), node.to_string());
        let own = seen.confirmed.values().flatten().filter(|it| it.by.contains(&name));
        own.map(|it| (it.statement.session_id, it.statement.clone())).collect()
    }

    /// Since when the owner has put nothing in the way of a certificate of this version.
    pub fn unhindered_since(&self, session: SessionId, version: SystemVersion) -> Moment {
        self.seen().owner_lies.get(&(session, life_of(version.0))).copied().unwrap_or_default()
    }

    /// Judges all that was signed, and what honest nodes have made of it.
    ///
    /// If the store has let a session begin a life twice, honest owners have had two systems for one version, and there is
    /// no account of them. Then it is judged only that no witness has signed both.
    pub fn judge(&self, story: &Story, findings: &mut Findings) {
        let mut seen = self.seen();
        let mut note = |invariant: Invariant,
                        who: &str,
                        version: Option<SystemVersion>,
                        detail: Option<String>| {
            let at = version.map_or(String::new(), |version| format!(" at version {}", version.0));
            findings.note(&[invariant], who, detail.map(|detail| (invariant, detail + &at)));
        };
        for line in story.all() {
            let Line::Event(Record { node, event, .. }) = line else { continue };
            match event {
                Event::SessionRestored { session, durable_version, life } => {
                    seen.accounts
                        .entry(*session)
                        .and_modify(|it| it.1.restore(*life, *durable_version));
                }
                Event::ReplicaMismatch { session, .. } | Event::Contradicted { session, .. }
                    if story.has_repeated_a_life(*session) => {}
                Event::ReplicaMismatch { session, version } => {
                    let detail = (!seen.has_made_up((*session, *version)))
                        .then(|| "its copy is not the owner's system".to_owned());
                    note(ReplicasAreEqual, &node.to_string(), Some(*version), detail);
                }
                Event::Contradicted { validator, .. }
                    if !seen.liars.contains(&node.to_string()) =>
                {
                    let detail = (!seen.liars.contains(validator))
                        .then(|| format!("it names the honest {validator}"));
                    note(LiarsCertifyNothing, &node.to_string(), None, detail);
                }
                _ => {}
            }
        }
        for (version, confirmed) in &seen.confirmed {
            // A session has no account if its client never learnt that it was opened.
            let Some((who, account)) = seen.accounts.get(&version.0) else { continue };
            note(LiarsCertifyNothing, who, Some(version.1), seen.conflict(*version, confirmed));
            if story.has_repeated_a_life(version.0) {
                continue;
            }
            let systems = account.systems_at(version.1);
            let systems: BTreeMap<_, _> = systems
                .iter()
                .chain(seen.made_up.get(version))
                .map(|it| (it.digests(), it))
                .collect();
            for Confirmed { statement, .. } in confirmed.iter().filter(|it| seen.is_certified(it)) {
                let system = systems.get(&statement.system());
                let detail = system
                    .is_none()
                    .then(|| "a system that nobody has sent is certified".to_owned());
                note(ReplicasAreEqual, who, Some(version.1), detail);
                note(
                    LiarsCertifyNothing,
                    who,
                    Some(version.1),
                    system.and_then(|it| seen.falsehood(statement, it)),
                );
            }
        }
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Seen {
    /// Says whether it is genuine.
    fn take_confirmation(
        &mut self,
        statement: &Statement,
        Signed { validator, signature }: &Signed,
    ) -> bool {
        let is_genuine =
            self.validators.has_signed(validator, &statement.message(Stance::Confirmed), signature);
        if is_genuine && !self.liars.contains(validator) {
            let all = self.confirmed.entry(version_of(statement)).or_default();
            match all.iter_mut().find(|it| it.statement == *statement) {
                Some(known) => known.by.extend([validator.clone()]),
                None => all.push(Confirmed {
                    statement: statement.clone(),
                    by: [validator.clone()].into(),
                }),
            }
        }
        is_genuine
    }

    fn is_quorum(&self, signers: usize) -> bool {
        3 * signers > 2 * self.validators.all().len()
    }

    fn is_certified(&self, confirmed: &Confirmed) -> bool {
        self.is_quorum(confirmed.by.len() + self.liars.len())
    }

    /// Whether the owner has sent a false copy in the life of this version, up to it.
    fn has_made_up(&self, (session, version): Version) -> bool {
        let last = self.made_up.range(..=(session, version)).next_back();
        last.is_some_and(|((of, at), _)| (*of, life_of(at.0)) == (session, life_of(version.0)))
    }

    /// What should not have been signed for one version, whether it is true or not.
    fn conflict(&self, version: Version, confirmed: &[Confirmed]) -> Option<String> {
        if self.outlived.contains(&version) {
            return Some("an honest validator has gone back to an earlier life".to_owned());
        }
        let pairs =
            confirmed.iter().flat_map(|one| confirmed.iter().map(move |other| (one, other)));
        pairs.filter(|(one, other)| one.statement.system() != other.statement.system()).find_map(
            |(one, other)| {
                if self.is_certified(one) && self.is_certified(other) {
                    return Some("two systems are certified".to_owned());
                }
                one.by
                    .intersection(&other.by)
                    .next()
                    .map(|name| format!("the honest {name} has signed two systems"))
            },
        )
    }

    /// Why a statement is not true of the system that it names.
    fn falsehood(&self, statement: &Statement, system: &KnownSystem) -> Option<String> {
        let Some(x) = self.solutions.get(&statement.solution_digest) else {
            return Some("an x that nobody has seen is certified".to_owned());
        };
        let claimed = [statement.residual_norm_bound, statement.relative_residual_bound];
        let (found, claimed) = system
            .least_residuals(x)
            .into_iter()
            .zip(claimed)
            .find(|(found, claimed)| found > claimed)?;
        Some(format!("a residual of {found:e} is certified to be at most {claimed:e}"))
    }
}

fn version_of(statement: &Statement) -> Version {
    (statement.session_id, statement.system_version)
}

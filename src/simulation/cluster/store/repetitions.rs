//! Bindings of names and deletions that the store has lost. Only their author can repeat them.

use weir_policy::ids::SessionId;
use weir_policy::names::NameTable;
use weir_runtime::moment::Moment;

use super::{Contents, Store, Writer};
use crate::checks::findings::LossCause;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ChangeKind {
    Binding,
    Deletion,
}

#[derive(Debug, Clone)]
pub(super) struct LostChange {
    session: SessionId,
    kind: ChangeKind,
    author: Writer,
    at: Moment,
    /// Whether the author's lease has expired before the repetition.
    was_cut_off: bool,
    /// Whether a node has rewritten the deleted session, which it took over on a former primary.
    was_overruled: bool,
    repeated_at: Option<Moment>,
}

/// Why other nodes could not know of a lost change.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Excuse {
    pub cause: LossCause,
    /// Time at which the author returned and repeated the change.
    pub repeated_at: Option<Moment>,
}

impl Store {
    /// Returns an excuse for each time that the store has lost this change of `session`, and its
    /// author has not repeated it in time.
    pub(crate) fn excuses(&self, session: SessionId, kind: ChangeKind) -> Vec<Excuse> {
        let contents = self.contents();
        let excuse = |lost: &LostChange| {
            let pending = lost.repeated_at.is_none().then_some(lost.author);
            let absence = pending.and_then(|author| contents.absence(author, lost.at));
            let cut_off = lost.was_cut_off.then_some(LossCause::OwnerCutOff);
            let overruled = lost.was_overruled.then_some(LossCause::TwoPrimaries);
            let cause = absence.or(cut_off).or(overruled)?;
            Some(Excuse { cause, repeated_at: lost.repeated_at })
        };
        let changes = contents.evidence.lost_changes.iter();
        changes
            .filter(|lost| (lost.session, lost.kind) == (session, kind))
            .filter_map(excuse)
            .collect()
    }

    /// Returns whether `session` has lost its name to one that the other of two primaries has given
    /// it to. Both creations may have been acknowledged, so no rule can preserve both names.
    pub(crate) fn is_displaced(&self, session: SessionId) -> bool {
        self.contents().evidence.displaced.contains(&session)
    }
}

impl Contents {
    pub(super) fn record_change(&mut self, session: SessionId, kind: ChangeKind, author: Writer) {
        self.evidence.authors.insert((session, kind), author);
    }

    /// Ends the excuses for `author`'s lost changes of a session, whether or not its attempt succeeds.
    pub(super) fn record_attempt(&mut self, session: SessionId, kind: ChangeKind, author: Writer) {
        self.note_expired_lease(author);
        let now = self.clock.now();
        for lost in &mut self.evidence.lost_changes {
            if (lost.session, lost.kind, lost.author) == (session, kind, author) {
                lost.repeated_at.get_or_insert(now);
            }
        }
    }

    /// Marks the changes that `author` has yet to repeat, if its lease has expired.
    pub(super) fn note_expired_lease(&mut self, author: Writer) {
        let has_expired = self.has_lease_expired(author);
        for lost in self.evidence.lost_changes.iter_mut().filter(|lost| lost.author == author) {
            lost.was_cut_off |= has_expired && lost.repeated_at.is_none();
        }
    }

    /// Marks the deletions of `session` that nodes other than `writer` have yet to repeat. `writer` could
    /// not know of them, because their leases had expired on its former primary.
    pub(super) fn overrule_deletions(&mut self, session: SessionId, writer: Writer) {
        for lost in &mut self.evidence.lost_changes {
            let is_pending = lost.repeated_at.is_none() && lost.author != writer;
            lost.was_overruled |=
                is_pending && (lost.session, lost.kind) == (session, ChangeKind::Deletion);
        }
    }

    /// Records which `names` of a former primary the current one lacks.
    pub(super) fn record_former_names(&mut self, names: &NameTable) {
        for (key, binding) in &names.0 {
            if self.names.0.get(key).is_none_or(|current| current.session != binding.session) {
                self.evidence.named_by_former_primary.insert(binding.session);
            }
        }
    }

    /// Records that a name which was bound to `earlier` is now bound to `later`.
    pub(super) fn record_rebinding(&mut self, earlier: SessionId, later: SessionId) {
        let former = &self.evidence.named_by_former_primary;
        if earlier != later && (former.contains(&earlier) || former.contains(&later)) {
            self.evidence.displaced.insert(earlier);
        }
    }

    /// Records the loss of those `names` that the store no longer has.
    pub(super) fn record_lost_names(&mut self, names: NameTable) {
        for (key, binding) in names.0 {
            if self.names.0.get(&key) != Some(&binding) {
                self.record_lost_change(binding.session, ChangeKind::Binding);
            }
        }
    }

    /// Records the loss of a session's deletion, unless the store still has it.
    pub(super) fn record_lost_deletion(&mut self, session: SessionId) {
        if !self.sessions.get(&session).is_some_and(|entry| entry.has_ended) {
            self.record_lost_change(session, ChangeKind::Deletion);
        }
    }

    fn record_lost_change(&mut self, session: SessionId, kind: ChangeKind) {
        self.evidence.lost_changes.push(LostChange {
            session,
            kind,
            author: self.evidence.authors[&(session, kind)],
            at: self.clock.now(),
            was_cut_off: false,
            was_overruled: false,
            repeated_at: None,
        });
    }
}

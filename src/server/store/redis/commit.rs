//! Writes the records of sessions, and verifies that this process still owns them.
//!
//! The writes of one session become one script, which is fenced if another node has taken the session
//! over. The scripts of many sessions share a round trip.

use std::collections::BTreeMap;

use ::redis::Cmd;
use weir_policy::history::History;
use weir_policy::ids::SessionId;
use weir_policy::ownership::Ownership;

use super::connection::Reply;
use super::listing::register;
use super::records::{self, Claim, Outcome, Write, WriteKind};
use super::{MAX_COMMANDS, OwnedSession, RedisStorage};
use crate::{Deletion, Storage, StorageError, StorageWrite, WriteFailures, fail_all};

/// The commands that apply the writes of one session.
struct PreparedWrite {
    /// The reply to the first is the outcome.
    commands: Vec<Cmd>,
    /// The session's history if they succeed, or `None` for a deletion.
    history: Option<History>,
    /// Whether parts of a large record are waiting in Redis.
    has_staged: bool,
}

/// What is needed to interpret the replies to a [`PreparedWrite`].
struct SentWrite {
    session: SessionId,
    command_count: usize,
    history: Option<History>,
}

impl RedisStorage {
    pub(super) fn commit_writes(
        &mut self,
        writes: &[StorageWrite],
        ownership: Ownership,
    ) -> Result<(), WriteFailures> {
        let mut by_session: BTreeMap<SessionId, Vec<&StorageWrite>> = BTreeMap::new();
        for write in writes {
            by_session.entry(write.session()).or_default().push(write);
        }

        let fail = |error: StorageError| fail_all(writes, &error);
        let mut failures = WriteFailures::new();
        let mut unsent = vec![];
        let mut sent = vec![];
        let mut replies = vec![];
        for (&session, session_writes) in &by_session {
            let prepared = match self.prepare(session, session_writes, ownership) {
                Ok(prepared) => prepared,
                Err(error) => {
                    failures.insert(session, error);
                    continue;
                }
            };
            let PreparedWrite { commands, history, has_staged } = prepared;
            sent.push(SentWrite { session, command_count: commands.len(), history });
            unsent.extend(commands);

            // Staged parts would expire behind the large records of other sessions.
            if has_staged || unsent.len() >= MAX_COMMANDS {
                let batch = std::mem::take(&mut unsent);
                replies.extend(self.connection.write_all(&batch).map_err(fail)?);
            }
        }
        replies.extend(self.connection.write_all(&unsent).map_err(fail)?);

        self.apply_replies(sent, replies, &mut failures);
        if failures.is_empty() { Ok(()) } else { Err(failures) }
    }

    /// Advances the histories of the sessions that were written, disowns those that were deleted or
    /// fenced, and adds the errors to `failures`.
    fn apply_replies(
        &mut self,
        sent: Vec<SentWrite>,
        replies: Vec<Reply>,
        failures: &mut WriteFailures,
    ) {
        let mut replies = replies.into_iter();
        let mut gone = vec![];
        for SentWrite { session, command_count, history } in sent {
            let first_reply = replies.next().expect("each command has a reply");
            let mut outcome = self.check_outcome(session, first_reply);
            for reply in replies.by_ref().take(command_count - 1) {
                outcome = outcome.and(reply.map(drop));
            }

            match (outcome, history) {
                (Ok(()), Some(history)) => self.set_history(session, history),
                (Ok(()), None) => gone.push(session),
                (Err(error), _) => {
                    if error == StorageError::Fenced {
                        gone.push(session);
                    }
                    failures.insert(session, error);
                }
            }
        }
        self.disown(&gone);
    }

    /// Checks each owned session against the store, and returns those that were lost or fenced.
    pub(super) fn verify_claims(
        &mut self,
        ownership: Ownership,
    ) -> Result<WriteFailures, StorageError> {
        self.sequence += 1;
        let mut commands = vec![];
        let mut histories = vec![];
        for OwnedSession { claim, last_write } in self.owned.values() {
            let history = ownership.extend(claim.history.clone(), self.sequence);
            commands.push(claim.verify_command(*last_write, &history, self.time_to_live));
            commands.push(register(claim.owner.address, claim.session));
            histories.push((claim.session, history));
        }

        // Each session has two commands, of which only the first has a reply that matters.
        let replies = self.connection.write_all(&commands)?.into_iter().step_by(2);
        let replies = replies.collect::<Result<Vec<_>, _>>()?;

        let mut failures = WriteFailures::new();
        let mut fenced = vec![];
        for (reply, (session, history)) in replies.into_iter().zip(histories) {
            let outcome = self.check_outcome(session, Ok(reply));
            if outcome == Err(StorageError::Fenced) {
                fenced.push(session);
            } else {
                self.set_history(session, history);
            }
            if let Err(error) = outcome {
                failures.insert(session, error);
            }
        }
        self.disown(&fenced);
        Ok(failures)
    }

    /// Prepares the writes of one session, and stages any large record. A deletion supersedes all
    /// other writes, and a checkpoint those before it.
    fn prepare(
        &mut self,
        session: SessionId,
        writes: &[&StorageWrite],
        ownership: Ownership,
    ) -> Result<PreparedWrite, StorageError> {
        let owner = self.identity.owner();
        let mut replacement = None;
        let mut records: Vec<&[u8]> = vec![];
        for write in writes {
            match write {
                StorageWrite::Delete(_) => {
                    let history = self.next_history(session, ownership);
                    let deletion = Deletion { history, is_final: false };
                    return Ok(self.prepare_deletion(session, &deletion));
                }
                StorageWrite::DeleteAgain { deletion, .. } => {
                    return Ok(self.prepare_deletion(session, deletion));
                }
                StorageWrite::Checkpoint { epoch, record, .. } => {
                    // The first checkpoint of a new session claims it.
                    let history = History::new(self.next_term());
                    let claim = Claim { session, epoch: *epoch, owner, history };
                    self.owned.entry(session).or_insert(OwnedSession::new(claim));

                    replacement = Some(WriteKind::Replace);
                    records = vec![record.as_slice()];
                }
                StorageWrite::Updates { record, .. } => records.push(record.as_slice()),
            }
        }

        let history = self.next_history(session, ownership).ok_or(StorageError::DataLost)?;
        let versions = writes.iter().filter_map(|write| write.version());
        let history = versions.fold(history, History::with_update);

        let owned = self.owned.get_mut(&session).ok_or(StorageError::DataLost)?;
        let previous = std::mem::replace(&mut owned.last_write, self.sequence);
        let write = Write {
            claim: Claim { history, ..owned.claim.clone() },
            sequence: self.sequence,
            kind: replacement.unwrap_or(WriteKind::Append { previous }),
            records,
        };
        self.stage(write)
    }

    /// Sends all parts of `write` but the last, and returns the commands that complete it.
    fn stage(&mut self, write: Write<'_>) -> Result<PreparedWrite, StorageError> {
        let mut has_staged = false;
        let commit = write.stage(|command| {
            has_staged = true;
            // Waiting keeps the replicas from falling so far behind that lease renewals time out.
            self.connection.write(command)
        });
        if matches!(commit, Err(StorageError::Full)) {
            // Otherwise the parts expire.
            let _ = self.connection.query(&write.discard_command());
        }

        let mut commands = vec![commit?];
        if let WriteKind::Replace = write.kind {
            commands.push(register(self.identity.address, write.claim.session));
        }
        Ok(PreparedWrite { commands, history: Some(write.claim.history), has_staged })
    }

    fn prepare_deletion(&self, session: SessionId, deletion: &Deletion) -> PreparedWrite {
        let owner = self.identity.owner();
        let command = records::delete_command(session, deletion, owner, self.time_to_live);
        PreparedWrite { commands: vec![command], history: None, has_staged: false }
    }

    /// Advances the sequence number, and returns the history that `session` has after that write, if
    /// this process owns it.
    fn next_history(&mut self, session: SessionId, ownership: Ownership) -> Option<History> {
        self.sequence += 1;
        let history = self.history(session)?.clone();
        Some(ownership.extend(history, self.sequence))
    }

    /// Converts the reply to a write of `session`. If it is fenced, notes the versions that are lost.
    fn check_outcome(&mut self, session: SessionId, reply: Reply) -> Result<(), StorageError> {
        match Outcome::parse(reply)? {
            Outcome::Applied => Ok(()),
            Outcome::Lost => Err(StorageError::DataLost),
            Outcome::Fenced(stored) => {
                if let Some(stored) = stored
                    && let Some(history) = self.history(session)
                    && let Some(lost_versions) = history.versions_missing_from(&stored)
                {
                    self.discarded.push((session, lost_versions));
                }
                Err(StorageError::Fenced)
            }
        }
    }

    fn set_history(&mut self, session: SessionId, history: History) {
        if let Some(owned) = self.owned.get_mut(&session) {
            owned.claim.history = history;
        }
    }
}

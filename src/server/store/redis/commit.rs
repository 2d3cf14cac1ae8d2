//! Writes the records of sessions. The writes of one session become one script, and the scripts of many
//! sessions share a round trip.

use std::collections::BTreeMap;

use ::redis::Cmd;
use weir_policy::claim::{Claim, WriteId};
use weir_policy::history::ArchivePlan;
use weir_policy::ids::SessionId;

use super::connection::Reply;
use super::history::{read_log_bytes, read_segments};
use super::listing::register;
use super::records::{DeletionScope, Outcome, Write, WriteKind, delete_command};
use super::{MAX_COMMANDS, RedisStorage};
use crate::{StorageError, StorageWrite, WriteFailures, fail_all};

/// The commands that apply the writes of one session.
struct PreparedWrite {
    /// The reply to the first is the outcome.
    commands: Vec<Cmd>,
    /// `None` for a deletion.
    id: Option<WriteId>,
    /// Whether parts of a large record are waiting in Redis.
    has_staged: bool,
}

/// What is needed to interpret the replies to a [`PreparedWrite`].
struct SentWrite {
    session: SessionId,
    command_count: usize,
    id: Option<WriteId>,
}

impl RedisStorage {
    pub(super) fn commit_writes(&mut self, writes: &[StorageWrite]) -> Result<(), WriteFailures> {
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
            let prepared = match self.prepare(session, session_writes) {
                Ok(prepared) => prepared,
                // Every further session would wait for the same timeout.
                Err(error) if error.is_partitioned() => return Err(fail(error)),
                Err(error) => {
                    failures.insert(session, error);
                    continue;
                }
            };
            let PreparedWrite { commands, id, has_staged } = prepared;
            sent.push(SentWrite { session, command_count: commands.len(), id });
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

    /// Advances the claims of the sessions that were written, disowns those that were deleted, fenced or
    /// lost, and adds the errors to `failures`.
    fn apply_replies(
        &mut self,
        sent: Vec<SentWrite>,
        replies: Vec<Reply>,
        failures: &mut WriteFailures,
    ) {
        let mut replies = replies.into_iter();
        let mut gone = vec![];
        for SentWrite { session, command_count, id } in sent {
            let first_reply = replies.next().expect("each command has a reply");
            let mut result = self.check_outcome(session, id, first_reply);
            for reply in replies.by_ref().take(command_count - 1) {
                result = result.and(reply.map(drop));
            }

            match (result, id) {
                (Ok(()), Some(id)) => {
                    self.claims.entry(session).and_modify(|claim| claim.acknowledge(id));
                }
                (Ok(()), None) => gone.push(session),
                (Err(error), _) => {
                    if error.ends_ownership() {
                        gone.push(session);
                    }
                    failures.insert(session, error);
                }
            }
        }
        self.disown(&gone);
    }

    /// Interprets the reply to the write `id`, or to a deletion.
    fn check_outcome(
        &mut self,
        session: SessionId,
        id: Option<WriteId>,
        reply: Reply,
    ) -> Result<(), StorageError> {
        match (Outcome::parse(reply)?, id) {
            (Outcome::Applied, _) => Ok(()),
            (Outcome::Rejected(found), None) => {
                // The session has another owner, which it also has if Redis has lost its takeover.
                self.check_claim(session, found.as_ref())?;
                Err(StorageError::Fenced)
            }
            (Outcome::Rejected(found), Some(_)) => {
                self.check_claim(session, found.as_ref())?;
                Err(StorageError::NeedsCheckpoint)
            }
        }
    }

    /// Prepares the writes of one session, and stages any large record. A deletion supersedes all
    /// other writes, and a checkpoint those before it.
    fn prepare(
        &mut self,
        session: SessionId,
        writes: &[&StorageWrite],
    ) -> Result<PreparedWrite, StorageError> {
        let owner = self.identity.owner();
        let mut kind = WriteKind::Append;
        let mut records: Vec<&[u8]> = vec![];
        for write in writes {
            match write {
                StorageWrite::Delete(_) => return self.prepare_deletion(session),
                StorageWrite::Checkpoint { epoch, record, .. } => {
                    // The first checkpoint of a new session claims it.
                    if *epoch == 0 {
                        let claim = Claim::of_new_session(owner.process());
                        self.claims.entry(session).or_insert(claim);
                    }
                    if self.claims.get(&session).is_none_or(|claim| claim.epoch() != *epoch) {
                        return Err(StorageError::Fenced);
                    }
                    kind = WriteKind::Checkpoint;
                    records = vec![record.as_slice()];
                }
                StorageWrite::Updates { record, .. } => records.push(record.as_slice()),
            }
        }

        let archive = match StorageWrite::last_archive(writes.iter().copied()) {
            Some(archive) => {
                let segments = read_segments(&mut self.connection, session)?;
                archive.plan(&segments, read_log_bytes(&mut self.connection, session)?)
            }
            None => ArchivePlan::default(),
        };

        let claim = self.claims.get_mut(&session).ok_or(StorageError::Fenced)?;
        let id = claim.begin_write(writes.iter().filter_map(|write| write.version()).max());
        let claim = claim.clone();
        self.stage(&Write { session, owner, claim, id, kind, records, archive })
    }

    /// Sends all parts of `write` but the last, and returns the commands that complete it.
    fn stage(&mut self, write: &Write<'_>) -> Result<PreparedWrite, StorageError> {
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
        if write.kind == WriteKind::Checkpoint {
            commands.push(register(self.identity.address, write.session));
        }
        Ok(PreparedWrite { commands, id: Some(write.id), has_staged })
    }

    fn prepare_deletion(&mut self, session: SessionId) -> Result<PreparedWrite, StorageError> {
        let scope = if self.claims.contains_key(&session) {
            DeletionScope::Process(self.identity.owner())
        } else {
            DeletionScope::Node(self.identity.address)
        };
        let segments = read_segments(&mut self.connection, session)?;
        let command = delete_command(session, scope, self.time_to_live, &segments);
        Ok(PreparedWrite { commands: vec![command], id: None, has_staged: false })
    }
}

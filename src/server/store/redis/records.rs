//! A session's keys in Redis, and the commands that read and change them. `scripts/` has the Lua.
//!
//! | key | contents |
//! |---|---|
//! | `weir:session:{ID}` | hash: the fields below |
//! | `weir:session:{ID}:log` | list: the checkpoint and later updates, each after its length, cut into parts |
//! | `weir:session:{ID}:WRITE` | list: the parts of a large write until its last one arrives; it expires |
//! | `weir:session:{ID}:segments` | set: the names of the earlier logs that make up its history |
//! | `weir:session:{ID}:segment:NAME` | list: such a log |
//!
//! | field | contents |
//! |---|---|
//! | `epoch`, `sequence`, `version`, `author`, `handovers` | those of [`StoredState`]; the last one in JSON |
//! | `owner` | the address and run of a process, `deleted`, or nothing for a released or stopped session |
//! | `parts` | the length that the log must have |
//! | `bytes` | the size of the log |
//! | `confirmations` | how often owners have confirmed the session |
//! | `behind` | present if an owner has stopped the session, because durable versions are missing |
//! | `was_missing` | present in the marker of a session that Redis lacked when it was deleted |
//! | `token`, `history` | present in a session of format 12 or 16, whose former owner they fence |

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use ::redis::{Cmd, cmd};
use weir_policy::claim::{Claim, ProcessId, StoredState, WriteId};
use weir_policy::history::{ArchivePlan, Segment};
use weir_policy::ids::{SessionId, SystemVersion};

use super::connection::{ROUND_TRIP_BYTES, Reply, parse_reply, script};
use super::identity::Owner;
use super::scripts::{COMMIT, CONFIRM, DELETE, READ_LOG, STAGE, START_EPOCH, STATE, STOP};
use crate::StorageError;

/// Maximum size of one part of a log, slightly less than what one round trip carries.
pub(super) const PART_BYTES: usize = ROUND_TRIP_BYTES - 4_096;

/// The hash of a session.
#[derive(Debug, Clone)]
pub(crate) struct SessionHash {
    pub state: StoredState,
    pub owner: Option<Owner>,
    confirmations: u64,
    pub is_behind: bool,
}

/// The reply of a script that does not apply its change: the hash's fields, and the length of the log.
type StateReply = (BTreeMap<String, String>, u64);

impl SessionHash {
    /// Parses the reply to [`state_command`] or [`confirm_command`]. Returns `None` for a missing session.
    pub(crate) fn parse(reply: Reply) -> Result<Option<Self>, StorageError> {
        Self::from_fields(parse_reply(reply?)?)
    }

    fn from_fields((fields, log_length): StateReply) -> Result<Option<Self>, StorageError> {
        let Some(owner_text) = fields.get("owner") else { return Ok(None) };
        let owner = Owner::parse(owner_text);
        // A marker has no `parts`. Format 16 lacks the later fields, and can have the sequence number -1.
        let number = |name| {
            let text = fields.get(name).filter(|text| *text != "-1");
            text.map(|text| u64::from_str(text)).transpose().map_err(malformed)
        };
        let handovers = fields.get("handovers").map(|json| serde_json::from_str(json));

        let state = StoredState {
            epoch: number("epoch")?.unwrap_or_default(),
            sequence: number("sequence")?.unwrap_or_default(),
            owner: owner.map(Owner::process),
            version: SystemVersion(number("version")?.unwrap_or_default()),
            author: number("author")?.map(ProcessId),
            handovers: handovers.transpose().map_err(malformed)?.unwrap_or_default(),
            is_complete: number("parts")? == Some(log_length),
            is_deleted: owner_text == "deleted" || owner_text == "ended",
            was_missing: fields.contains_key("was_missing"),
        };
        let confirmations = number("confirmations")?.unwrap_or_default();
        Ok(Some(Self { state, owner, confirmations, is_behind: fields.contains_key("behind") }))
    }

    /// Returns the command that starts the next epoch with `owner`, unless the hash has changed.
    pub(crate) fn start_epoch_command(&self, session: SessionId, owner: Option<Owner>) -> Cmd {
        let handovers = serde_json::to_string(&self.state.next_handovers());
        let mut command = session_script(&START_EPOCH, session);
        command.arg(owner_text(owner)).arg(handovers.expect("handovers are numbers"));
        command.arg(owner_text(self.owner)).arg(self.state.epoch).arg(self.state.sequence);
        command.arg(self.confirmations);
        command
    }
}

fn owner_text(owner: Option<Owner>) -> String {
    owner.map(|owner| owner.to_string()).unwrap_or_default()
}

fn malformed<E>(_: E) -> StorageError {
    StorageError::new("invalid session in Redis; make sure that only weir writes to `weir:*` keys")
}

/// The result of a script that changes a session.
#[derive(Debug)]
pub(crate) enum Outcome {
    Applied,
    /// Redis has this instead of what the caller has expected. It is `None` if the session is missing.
    Rejected(Option<SessionHash>),
}

impl Outcome {
    pub(crate) fn parse(reply: Reply) -> Result<Self, StorageError> {
        match parse_reply(reply?)? {
            None => Ok(Self::Applied),
            Some(found) => SessionHash::from_fields(found).map(Self::Rejected),
        }
    }

    pub(crate) fn is_applied(&self) -> bool {
        matches!(self, Self::Applied)
    }
}

/// How a write relates to the stored log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteKind {
    /// Replaces the log. It never expires, because only a running node knows whether a session is idle.
    Checkpoint,
    Append,
}

/// The records that one commit writes for a session.
pub(crate) struct Write<'a> {
    pub session: SessionId,
    pub owner: Owner,
    pub claim: Claim,
    pub id: WriteId,
    pub kind: WriteKind,
    pub records: Vec<&'a [u8]>,
    pub archive: ArchivePlan,
}

impl Write<'_> {
    /// Sends all parts but the last through `send`, one at a time, and returns the command that
    /// completes the write.
    pub(crate) fn stage(&self, mut send: impl FnMut(&Cmd) -> Reply) -> Result<Cmd, StorageError> {
        let mut part = vec![];
        let mut staged_parts = 0;
        for &record in &self.records {
            let length = (record.len() as u64).to_le_bytes();
            for mut bytes in [length.as_slice(), record] {
                while part.len() + bytes.len() > PART_BYTES {
                    let (head, rest) = bytes.split_at(PART_BYTES - part.len());
                    part.extend_from_slice(head);
                    bytes = rest;

                    let mut command = script(&STAGE, &[self.staging_key()]);
                    command.arg(staged_parts).arg(std::mem::take(&mut part));
                    send(&command)?;
                    staged_parts += 1;
                }
                part.extend_from_slice(bytes);
            }
        }

        let kind = match self.kind {
            WriteKind::Checkpoint => "checkpoint",
            WriteKind::Append => "append",
        };
        let acknowledged = self.claim.acknowledged().map(|sequence| sequence.to_string());
        let ArchivePlan { added, dropped } = &self.archive;
        let mut keys = vec![state_key(self.session), log_key(self.session), self.staging_key()];
        if added.is_some() || !dropped.is_empty() {
            keys.push(segments_key(self.session));
            keys.extend(
                added.iter().chain(dropped).map(|&segment| segment_key(self.session, segment)),
            );
        }
        let bytes: usize = self.records.iter().map(|record| size_of::<u64>() + record.len()).sum();

        let mut command = script(&COMMIT, &keys);
        command.arg(self.owner.to_string()).arg(self.claim.epoch());
        command.arg(self.id.sequence).arg(self.id.version.0);
        command.arg(kind).arg(acknowledged.unwrap_or_default());
        command.arg(staged_parts).arg(part);
        command.arg(bytes).arg(u8::from(added.is_some()));
        // `None` adds no argument.
        command.arg(self.id.author.map(|process| process.0));
        Ok(command)
    }

    /// Returns the command that frees the staged parts after a failure.
    pub(crate) fn discard_command(&self) -> Cmd {
        let mut command = cmd("UNLINK");
        command.arg(self.staging_key());
        command
    }

    fn staging_key(&self) -> String {
        let write = format!("{}-{}-{}", self.owner.run, self.claim.epoch(), self.id.sequence);
        format!("{}:{write}", state_key(self.session))
    }
}

pub(crate) fn state_command(session: SessionId) -> Cmd {
    session_script(&STATE, session)
}

pub(crate) fn confirm_command(session: SessionId, owner: Owner) -> Cmd {
    let mut command = session_script(&CONFIRM, session);
    command.arg(owner.to_string());
    command
}

pub(crate) fn stop_command(session: SessionId, claim: &Claim) -> Cmd {
    let mut command = session_script(&STOP, session);
    command.arg(claim.epoch());
    command
}

/// Returns the command that reads a page of the log that ends with write `sequence` of `epoch`.
pub(crate) fn read_log_command(session: SessionId, epoch: u64, sequence: u64, first: usize) -> Cmd {
    let mut command = session_script(&READ_LOG, session);
    command.arg(epoch).arg(sequence).arg(first).arg(PART_BYTES);
    command
}

/// Whose session a deletion may remove.
#[derive(Debug, Clone, Copy)]
pub(crate) enum DeletionScope {
    Process(Owner),
    /// That of any run of a node.
    Node(SocketAddr),
    /// None. Only a missing session is marked as deleted.
    Missing,
}

/// `segments` must be all that the session has, because a script must name the keys that it deletes.
pub(crate) fn delete_command(
    session: SessionId,
    scope: DeletionScope,
    time_to_live: Duration,
    segments: &[Segment],
) -> Cmd {
    let mut keys = vec![state_key(session), log_key(session), segments_key(session)];
    keys.extend(segments.iter().map(|&segment| segment_key(session, segment)));
    let mut command = script(&DELETE, &keys);
    match scope {
        DeletionScope::Process(owner) => command.arg(owner.to_string()).arg(""),
        DeletionScope::Node(address) => command.arg("").arg(address.to_string()),
        DeletionScope::Missing => command.arg("").arg(""),
    };
    command.arg(time_to_live.as_millis() as u64);
    command
}

fn session_script(source: &str, session: SessionId) -> Cmd {
    script(source, &[state_key(session), log_key(session)])
}

/// The braces make Redis Cluster place a session's keys on one node.
pub(super) fn state_key(session: SessionId) -> String {
    format!("weir:session:{{{session}}}")
}

pub(super) fn log_key(session: SessionId) -> String {
    format!("{}:log", state_key(session))
}

pub(super) fn segments_key(session: SessionId) -> String {
    format!("{}:segments", state_key(session))
}

pub(super) fn segment_key(session: SessionId, segment: Segment) -> String {
    format!("{}:segment:{segment}", state_key(session))
}

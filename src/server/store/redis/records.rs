//! A session's records in Redis, and the Lua scripts that change them atomically.
//!
//! | key | contents |
//! |---|---|
//! | `weir:session:{ID}` | hash: `epoch`, `owner`, `history`, the `sequence` of the last write, and the number of `parts` |
//! | `weir:session:{ID}:log` | list: the checkpoint and later updates, each after its length, cut into parts |
//! | `weir:session:{ID}:WRITE` | list: the parts of a large write until its last one arrives; it expires |
//!
//! A script rejects any writer but the owner, unless the stored history is an ancestor of the writer's.
//! `owner` is empty for a released session, and `ended` for a deleted one, or `deleted` if the deletion
//! is final. A script that has deleted something may write although Redis is out of memory, which
//! takeovers and deletions rely on.

use std::time::Duration;

use ::redis::{Cmd, cmd};
use weir_policy::history::History;
use weir_policy::ids::SessionId;

use super::connection::{ROUND_TRIP_BYTES, Reply, parse_reply, script};
use super::identity::Owner;
use crate::{Deletion, StorageError};

/// Maximum size of one part of a log, slightly less than what one round trip carries.
const PART_BYTES: usize = ROUND_TRIP_BYTES - 2_048;

/// Lua code that starts every script but [`STAGE`]. The first three arguments are the [`Caller`].
///
/// | variable | meaning |
/// |---|---|
/// | `epoch`, `owner`, `history` | those of the caller |
/// | `found` | the stored epoch, owner, sequence number, number of parts and history |
/// | `stored` | the stored epoch, or −1 if the session is missing |
/// | `term`, `write`, `version` | the first three fields of the stored history |
/// | `is_ancestor` | whether the caller's history extends the stored one, as in `History::extends` |
/// | `is_own` | whether the caller is the stored owner, in the stored epoch |
/// | `is_fenced` | whether the caller must not write |
/// | `is_complete` | whether the log has all its parts |
const PRELUDE: &str = "
local state, log, epoch, owner, history = KEYS[1], KEYS[2], tonumber(ARGV[1]), ARGV[2], ARGV[3]
local found = redis.call('HMGET', state, 'epoch', 'owner', 'sequence', 'parts', 'history')
local stored, stored_history = tonumber(found[1]) or -1, found[5] or ''
local term, write, version = stored_history:match('^(%x+):(%d+):(%d+)')
local known_write = term and history:match(term .. ':(%d+)')
local is_ancestor = not term or known_write and tonumber(write) <= tonumber(known_write)
local is_own = stored == epoch and found[2] == owner
local is_fenced = not is_own and not is_ancestor or found[2] == 'deleted'
local fenced = 'fenced ' .. stored_history
local function set_owner(owner, history, sequence)
  redis.call('HDEL', state, 'owner')
  redis.call('HSET', state, 'epoch', epoch, 'owner', owner, 'history', history, 'sequence', sequence)
end
local is_complete = redis.call('LLEN', log) == tonumber(found[4])
";

/// Returns the fields of a [`StoredState`], or nil if the session is missing.
const STATE: &str =
    "return stored >= 0 and {stored, found[2], stored_history, is_complete and 1 or 0}";

/// Checks that the log ends with write `sequence`, and makes the caller the owner unless it is fenced.
/// The history keeps the version of the stored data, as in `History::with_data_of`.
///
/// An acquisition by the owner itself that has returned an error is undone. Its term continues only if
/// the data was complete, and its epoch was never used.
const VERIFY: &str = "
local sequence, new_history, time_to_live = unpack(ARGV, 4)
if found[2] == owner and stored == epoch + 1 and term == history:sub(1, 16) then
  is_own, is_fenced, found[3] = true, false, sequence
end
if is_fenced then return fenced end
new_history = new_history:gsub('^(%x+:%d+):%d+', '%1:' .. (version or 0))
set_owner(owner, new_history, is_own and found[3] or -1)
if stored < 0 then redis.call('PEXPIRE', state, time_to_live) end
return is_own and is_complete and tonumber(found[3]) >= tonumber(sequence) and 'ok' or 'lost'
";

/// Adds the part with the given index, unless a previous attempt has.
const STAGE: &str = "
if redis.call('LLEN', KEYS[1]) == tonumber(ARGV[1]) then redis.call('RPUSH', KEYS[1], ARGV[2]) end
redis.call('PEXPIRE', KEYS[1], 60000)
";

/// Makes the staged parts and the last one visible: as the whole log, or after write `previous`.
const COMMIT: &str = "
local sequence, previous, count, part = unpack(ARGV, 4)
if is_fenced then return fenced end
if is_own and tonumber(found[3]) >= tonumber(sequence) then return 'ok' end
if previous ~= '' and not (is_own and is_complete and found[3] == previous)
  or redis.call('LLEN', KEYS[3]) ~= tonumber(count) then return 'lost' end
local pushed = redis.pcall('RPUSH', KEYS[3], part)
if type(pushed) == 'table' then redis.call('UNLINK', KEYS[3]) return pushed end
if previous == '' then redis.call('RENAME', KEYS[3], log)
else while redis.call('LMOVE', KEYS[3], log, 'LEFT', 'RIGHT') do end end
set_owner(owner, history, sequence)
redis.call('HSET', state, 'parts', redis.call('LLEN', log))
if previous == '' then redis.call('PERSIST', state) redis.call('PERSIST', log) end
return 'ok'
";

/// Starts `epoch` if `from` is 0, and the stored history is still the one that the caller has read.
/// Returns the number of parts and a page of them, or nil if the epoch is not the caller's.
const ACQUIRE: &str = "
local from, budget, page, width = tonumber(ARGV[4]), tonumber(ARGV[5]), {}, 1
if not is_complete then return false end
if from == 0 and stored == epoch - 1 and stored_history == ARGV[6] then set_owner(owner, history, 0)
elseif not is_own then return false end
while budget > 0 and from + #page < tonumber(found[4]) do
  for _, part in ipairs(redis.call('LRANGE', log, from + #page, from + #page + width - 1)) do
    if budget <= 0 then break end
    page[#page + 1], budget, width = part, budget - #part, #part > 8192 and 1 or 64
  end
end
return {found[4], page}
";

/// Starts an epoch without an owner, if the caller owns the session.
const RELEASE: &str = "
if not is_own then return end
epoch = epoch + 1
set_owner('', stored_history, 0)
";

/// Leaves a marker that keeps former owners from writing the session again. An empty `history` means
/// that the caller has not acquired the session, but an earlier run at its address may have.
const DELETE: &str = "
local time_to_live, marker = unpack(ARGV, 4)
if found[2] == 'deleted' or history == '' and stored < 0 then return 'ok' end
if marker == 'ended' and not is_ancestor then
  if found[2] == 'ended' then return 'ok' end
  local is_local = history == '' and (found[2] == '' or found[2]:match('^%S+') == owner:match('^%S+'))
  if found[2] ~= owner and not is_local then return fenced end
end
redis.call('UNLINK', state, log)
set_owner(marker, history == '' and stored_history or history, 0)
redis.call('PEXPIRE', state, time_to_live)
return 'ok'
";

/// What Redis has of a session.
#[derive(Debug, Clone)]
pub(crate) struct StoredState {
    pub epoch: u64,
    /// `None` if the session was released or has ended.
    pub owner: Option<Owner>,
    pub history: History,
    /// Whether the session can be restored.
    pub is_complete: bool,
    pub has_ended: bool,
}

impl StoredState {
    pub(crate) fn command(session: SessionId) -> Cmd {
        let caller = Caller { epoch: 0, owner: String::new(), history: None };
        session_script(STATE, session, None, caller)
    }

    pub(crate) fn parse(reply: Reply) -> Result<Option<Self>, StorageError> {
        let found: Option<(u64, String, String, bool)> = parse_reply(reply?)?;
        let Some((epoch, owner, history, is_complete)) = found else { return Ok(None) };
        let history = History::parse(&history).ok_or_else(|| {
            StorageError::new(
                "invalid session history in Redis; make sure that only weir writes to `weir:*` keys",
            )
        })?;
        let has_ended = owner == "ended" || owner == "deleted";
        Ok(Some(Self { epoch, owner: Owner::parse(&owner), history, is_complete, has_ended }))
    }

    /// Returns whether Redis lacks all or part of the log, although the session was not deleted.
    pub(crate) fn is_lost(&self) -> bool {
        !self.is_complete && !self.has_ended
    }
}

/// A session as one process holds it, or intends to.
#[derive(Debug, Clone)]
pub(crate) struct Claim {
    pub session: SessionId,
    pub epoch: u64,
    pub owner: Owner,
    pub history: History,
}

/// The result of a script that writes a session.
#[derive(Debug)]
pub(crate) enum Outcome {
    Applied,
    Lost,
    /// The store has this other history.
    Fenced(Option<History>),
}

impl Outcome {
    pub(crate) fn parse(reply: Reply) -> Result<Self, StorageError> {
        let reply = parse_reply::<String>(reply?)?;
        Ok(match reply.strip_prefix("fenced ") {
            Some(history) => Self::Fenced(History::parse(history)),
            None if reply == "ok" => Self::Applied,
            None => Self::Lost,
        })
    }
}

/// How a write relates to the stored log.
#[derive(Debug, Clone, Copy)]
pub(crate) enum WriteKind {
    /// Replaces the log. It never expires, because only a running node knows whether a session is idle.
    Replace,
    /// Follows the write whose sequence number is `previous`.
    Append { previous: u64 },
}

/// The records that one commit writes for a session.
pub(crate) struct Write<'a> {
    pub claim: Claim,
    pub sequence: u64,
    pub kind: WriteKind,
    pub records: Vec<&'a [u8]>,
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

                    let mut command = script(STAGE, &[self.staging_key()]);
                    command.arg(staged_parts).arg(std::mem::take(&mut part));
                    send(&command)?;
                    staged_parts += 1;
                }
                part.extend_from_slice(bytes);
            }
        }

        let previous = match self.kind {
            WriteKind::Replace => String::new(),
            WriteKind::Append { previous } => previous.to_string(),
        };
        let mut command = self.claim.script(COMMIT, Some(self.staging_key()));
        command.arg(self.sequence).arg(previous).arg(staged_parts).arg(part);
        Ok(command)
    }

    /// Returns the command that frees the staged parts after a failure.
    pub(crate) fn discard_command(&self) -> Cmd {
        let mut command = cmd("UNLINK");
        command.arg(self.staging_key());
        command
    }

    fn staging_key(&self) -> String {
        format!("{}:{}-{}", state_key(self.claim.session), self.claim.owner.run, self.sequence)
    }
}

impl Claim {
    /// Returns the command that acquires the session in the state `parent` if `from` is 0, and reads
    /// parts from there on.
    pub(crate) fn acquire_command(&self, parent: &History, from: usize) -> Cmd {
        let mut command = self.script(ACQUIRE, None);
        command.arg(from).arg(PART_BYTES).arg(parent.to_string());
        command
    }

    /// Returns the command that verifies the last write, and continues the claim with `new_history`.
    /// If Redis has lost the session, the claim expires after `time_to_live`.
    pub(crate) fn verify_command(
        &self,
        sequence: u64,
        new_history: &History,
        time_to_live: Duration,
    ) -> Cmd {
        let mut command = self.script(VERIFY, None);
        command.arg(sequence).arg(new_history.to_string()).arg(time_to_live.as_millis() as u64);
        command
    }

    pub(crate) fn release_command(&self) -> Cmd {
        self.script(RELEASE, None)
    }

    fn script(&self, body: &str, staged: Option<String>) -> Cmd {
        let caller = Caller {
            epoch: self.epoch,
            owner: self.owner.to_string(),
            history: Some(&self.history),
        };
        session_script(body, self.session, staged, caller)
    }
}

/// Returns the command with which `owner` deletes a session.
pub(crate) fn delete_command(
    session: SessionId,
    deletion: &Deletion,
    owner: Owner,
    time_to_live: Duration,
) -> Cmd {
    let caller = Caller { epoch: 0, owner: owner.to_string(), history: deletion.history.as_ref() };
    let marker = if deletion.is_final { "deleted" } else { "ended" };
    let mut command = session_script(DELETE, session, None, caller);
    command.arg(time_to_live.as_millis() as u64).arg(marker);
    command
}

/// Splits the concatenated parts of a log into its checkpoint and its updates. A damaged length
/// gives a damaged record, which its checksum reveals.
pub(crate) fn split_log(mut log: &[u8]) -> (Vec<u8>, Vec<Vec<u8>>) {
    let mut records = std::iter::from_fn(|| {
        let Some((length, rest)) = log.split_first_chunk() else {
            // A length that is cut off becomes an empty record, which no reader accepts.
            return (!std::mem::take(&mut log).is_empty()).then(Vec::new);
        };
        let length = u64::from_le_bytes(*length).min(rest.len() as u64);
        let (record, rest) = rest.split_at(length as usize);
        log = rest;
        Some(record.to_vec())
    });
    (records.next().unwrap_or_default(), records.collect())
}

/// The process that runs a script, as [`PRELUDE`] compares it with the stored owner.
struct Caller<'h> {
    epoch: u64,
    owner: String,
    history: Option<&'h History>,
}

/// Returns the command that runs `body` after [`PRELUDE`]. `staged` is the key of any staged parts.
fn session_script(
    body: &str,
    session: SessionId,
    staged: Option<String>,
    caller: Caller<'_>,
) -> Cmd {
    let Caller { epoch, owner, history } = caller;
    let keys = [state_key(session), format!("{}:log", state_key(session))];
    let keys: Vec<String> = keys.into_iter().chain(staged).collect();
    let mut command = script(&[PRELUDE, body].concat(), &keys);
    command.arg(epoch).arg(owner).arg(history.map(History::to_string).unwrap_or_default());
    command
}

/// The braces make Redis Cluster place a session's keys on one node.
pub(crate) fn state_key(session: SessionId) -> String {
    format!("weir:session:{{{session}}}")
}

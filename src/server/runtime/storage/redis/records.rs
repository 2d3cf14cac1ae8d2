//! A session's records in Redis, and the Lua scripts that change them atomically.
//!
//! | key | contents |
//! |---|---|
//! | `weir:session:{ID}` | hash: `epoch`, `owner`, `token`, the `sequence` of the last write, and the number of `parts` |
//! | `weir:session:{ID}:log` | list: the checkpoint and later updates, each after its length, cut into parts |
//! | `weir:session:{ID}:WRITE` | list: the parts of a large write until its last one arrives; it expires |
//!
//! A script rejects any writer but the owner, unless its fencing token is larger. `owner` is empty for
//! a released session, and `ended` for a deleted one. A script that has deleted something may write
//! although Redis is out of memory, which takeovers and deletions rely on.

use std::time::Duration;

use ::redis::{Cmd, cmd};
use weir_policy::ids::SessionId;

use super::connection::{ROUND_TRIP_BYTES, Reply, parse_reply, script};
use super::identity::Owner;
use crate::storage::StorageError;

const PART_BYTES: usize = ROUND_TRIP_BYTES - 2_048;

const PRELUDE: &str = "
local state, log, epoch, owner, token = KEYS[1], KEYS[2], tonumber(ARGV[1]), ARGV[2], tonumber(ARGV[3])
local found = redis.call('HMGET', state, 'epoch', 'owner', 'sequence', 'parts', 'token')
local stored, stored_token = tonumber(found[1]) or -1, tonumber(found[5]) or -1
local is_own = stored == epoch and found[2] == owner
local is_fenced = stored_token >= token and not is_own
local function set_owner(owner, token, sequence)
  redis.call('HDEL', state, 'owner')
  token = string.format('%.0f', math.max(token, stored_token))
  redis.call('HSET', state, 'epoch', epoch, 'owner', owner, 'token', token, 'sequence', sequence)
end
local is_complete = redis.call('LLEN', log) == tonumber(found[4])
";

const STATE: &str =
    "return stored >= 0 and {stored, found[2], stored_token, is_complete and 1 or 0}";

/// Checks that the log ends with write `sequence`, and makes the caller the owner unless it is fenced.
const VERIFY: &str = "
local sequence, new_token, time_to_live = unpack(ARGV, 4)
if is_fenced then return 'fenced' end
set_owner(owner, tonumber(new_token), is_own and found[3] or -1)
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
local sequence, previous, count, time_to_live, part = unpack(ARGV, 4)
if is_fenced then return 'fenced' end
if is_own and tonumber(found[3]) >= tonumber(sequence) then return 'ok' end
if previous ~= '' and not (is_own and is_complete and found[3] == previous)
  or redis.call('LLEN', KEYS[3]) ~= tonumber(count) then return 'lost' end
local pushed = redis.pcall('RPUSH', KEYS[3], part)
if type(pushed) == 'table' then redis.call('UNLINK', KEYS[3]) return pushed end
if previous == '' then redis.call('RENAME', KEYS[3], log)
else while redis.call('LMOVE', KEYS[3], log, 'LEFT', 'RIGHT') do end end
if previous == '' then set_owner(owner, token, sequence) end
redis.call('HSET', state, 'sequence', sequence, 'parts', redis.call('LLEN', log))
for key = 1, previous == '' and 2 or 0 do
  if time_to_live == '' then redis.call('PERSIST', KEYS[key])
  else redis.call('PEXPIRE', KEYS[key], time_to_live) end
end
return 'ok'
";

/// Starts `epoch` if it is the next one and `from` is 0. Returns the number of parts and a page of
/// them, or nil if the epoch is not the caller's.
const ACQUIRE: &str = "
local from, budget, page, width = tonumber(ARGV[4]), tonumber(ARGV[5]), {}, 1
if not is_complete then return false end
if from == 0 and stored == epoch - 1 and not is_fenced then set_owner(owner, token, 0)
elseif not is_own then return false end
while budget > 0 and from + #page < tonumber(found[4]) do
  for _, part in ipairs(redis.call('LRANGE', log, from + #page, from + #page + width - 1)) do
    if budget <= 0 then break end
    page[#page + 1], budget, width = part, budget - #part, #part > 8192 and 1 or 64
  end
end
return {found[4], page}
";

const RELEASE: &str = "
if not is_own then return end
epoch = epoch + 1
set_owner('', token, 0)
";

/// Leaves a marker that keeps former owners from writing the session again. A `token` of -1 means
/// that the caller has not acquired the session, but an earlier run at its address may have.
const DELETE: &str = "
if found[2] == 'ended' and stored_token >= token or token < 0 and stored < 0 then return 'ok' end
local is_local = token < 0 and (found[2] == '' or found[2]:match('^%S+') == owner:match('^%S+'))
if is_fenced and found[2] ~= owner and not is_local then return 'fenced' end
redis.call('UNLINK', state, log)
set_owner('ended', token, 0)
redis.call('PEXPIRE', state, ARGV[4])
return 'ok'
";

/// What Redis has of a session.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StoredState {
    pub epoch: u64,
    /// `None` if the session was released or has ended.
    pub owner: Option<Owner>,
    pub token: u64,
    /// Whether the session can be restored.
    pub is_complete: bool,
    /// Whether Redis lacks all or part of the log, although the session was not deleted.
    pub is_lost: bool,
}

impl StoredState {
    pub(crate) fn command(session: SessionId) -> Cmd {
        session_script(STATE, session, None, (0, String::new(), 0))
    }

    pub(crate) fn parse(reply: Reply) -> Result<Option<Self>, StorageError> {
        let found: Option<(u64, String, u64, bool)> = parse_reply(reply?)?;
        Ok(found.map(|(epoch, owner, token, is_complete)| Self {
            epoch,
            owner: Owner::parse(&owner),
            token,
            is_complete,
            is_lost: !is_complete && owner != "ended",
        }))
    }
}

/// A session as one process holds it, or intends to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Claim {
    pub session: SessionId,
    pub epoch: u64,
    pub owner: Owner,
    pub token: u64,
}

/// How a write relates to the stored log.
#[derive(Debug, Clone, Copy)]
pub(crate) enum WriteKind {
    /// Replaces the log, which expires after this time unless it is `None`.
    Replace(Option<Duration>),
    /// Follows the write with this sequence number.
    Append(u64),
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
        let (mut part, mut count) = (vec![], 0);
        let lengths: Vec<[u8; 8]> =
            self.records.iter().map(|it| (it.len() as u64).to_le_bytes()).collect();
        for mut bytes in
            lengths.iter().zip(&self.records).flat_map(|(length, record)| [length, *record])
        {
            while part.len() + bytes.len() > PART_BYTES {
                let head;
                (head, bytes) = bytes.split_at(PART_BYTES - part.len());
                part.extend_from_slice(head);
                send(
                    script(STAGE, &[self.staging_key()]).arg(count).arg(std::mem::take(&mut part)),
                )?;
                count += 1;
            }
            part.extend_from_slice(bytes);
        }
        let (previous, time_to_live) = match self.kind {
            WriteKind::Replace(time) => (None, time.map(|it| it.as_millis() as u64)),
            WriteKind::Append(previous) => (Some(previous), None),
        };
        let text = |number: Option<u64>| number.map_or(String::new(), |it| it.to_string());
        let mut command = self.claim.script(COMMIT, Some(self.staging_key()));
        command.arg(self.sequence).arg(text(previous)).arg(count).arg(text(time_to_live)).arg(part);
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
    /// Returns the command that acquires the session if `from` is 0, and reads parts from there on.
    pub(crate) fn acquire_command(&self, from: usize) -> Cmd {
        let mut command = self.script(ACQUIRE, None);
        command.arg(from).arg(PART_BYTES);
        command
    }

    /// Returns the command that verifies the last write, and continues the claim with `new_token`.
    /// If Redis has lost the session, the claim expires after `time_to_live`.
    pub(crate) fn verify_command(
        &self,
        sequence: u64,
        new_token: u64,
        time_to_live: Duration,
    ) -> Cmd {
        let mut command = self.script(VERIFY, None);
        command.arg(sequence).arg(new_token).arg(time_to_live.as_millis() as u64);
        command
    }

    pub(crate) fn release_command(&self) -> Cmd {
        self.script(RELEASE, None)
    }

    fn script(&self, body: &str, staged: Option<String>) -> Cmd {
        session_script(
            body,
            self.session,
            staged,
            (self.epoch, self.owner.to_string(), self.token as i64),
        )
    }
}

/// Returns the command that deletes a session, which `owner` holds with `token` if that is known.
pub(crate) fn delete_command(
    session: SessionId,
    token: Option<u64>,
    owner: Owner,
    time_to_live: Duration,
) -> Cmd {
    let token = token.map_or(-1, |token| token as i64);
    let mut command = session_script(DELETE, session, None, (0, owner.to_string(), token));
    command.arg(time_to_live.as_millis() as u64);
    command
}

/// Converts the reply to a write or a deletion.
pub(crate) fn parse_outcome(reply: Reply) -> Result<(), StorageError> {
    match parse_reply::<String>(reply?)?.as_str() {
        "ok" => Ok(()),
        "fenced" => Err(StorageError::Fenced),
        _ => Err(StorageError::DataLost),
    }
}

/// Splits the concatenated parts of a log into its checkpoint and its updates. A damaged length
/// gives a damaged record, which its checksum reveals.
pub(crate) fn split_log(mut log: &[u8]) -> (Vec<u8>, Vec<Vec<u8>>) {
    let mut records = std::iter::from_fn(|| {
        let (length, rest) = log.split_first_chunk()?;
        let record;
        (record, log) = rest.split_at(u64::from_le_bytes(*length).min(rest.len() as u64) as usize);
        Some(record.to_vec())
    });
    (records.next().unwrap_or_default(), records.collect())
}

fn session_script(
    body: &str,
    session: SessionId,
    staged: Option<String>,
    (epoch, owner, token): (u64, String, i64),
) -> Cmd {
    let keys = [state_key(session), format!("{}:log", state_key(session))];
    let keys: Vec<String> = keys.into_iter().chain(staged).collect();
    let mut command = script(&[PRELUDE, body].concat(), &keys);
    command.arg(epoch).arg(owner).arg(token);
    command
}

/// The braces make Redis Cluster place a session's keys on one node.
pub(crate) fn state_key(session: SessionId) -> String {
    format!("weir:session:{{{session}}}")
}

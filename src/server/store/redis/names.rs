//! Session names in Redis. Each change is one Lua script and is therefore atomic.
//!
//! | key | contents |
//! |---|---|
//! | `weir:names:{TENANT}` | hash: the bindings of a tenant's persistent sessions, by name |
//! | `weir:names:{TENANT}:NAME` | the binding of any other session; it expires unless the session's node binds it again |
//!
//! A binding is the session's internal ID, its token, and the digest of the request that created it.

use std::collections::BTreeMap;

use ::redis::{Cmd, cmd};
use weir_policy::access::Tenant;
use weir_policy::ids::SessionName;
use weir_policy::names::{Binding, NameChange, NameKey};

use crate::StorageError;
use crate::redis::connection::parse_reply;
use crate::redis::{RedisStorage, hash_tag};

/// The equivalent of `NameTable::apply`. Returns the binding and whether it is persistent, or nil.
/// Its first deletion lets it write although Redis is full, so that running sessions regain their names.
/// A malformed binding is replaced or released, so that it cannot stop a repair.
const APPLY: &str = "
local persistent, expiring = KEYS[1], KEYS[2]
local name, action, session, token, digest, time_to_live = unpack(ARGV)
local function read()
  local bound = redis.call('HGET', persistent, name)
  if bound then return {bound, 1} end
  bound = redis.call('GET', expiring)
  return bound and {bound, 0}
end
local function free()
  redis.call('HDEL', persistent, name)
  redis.call('DEL', expiring)
end
local function write(token)
  free()
  local value = session .. ' ' .. token .. ' ' .. digest
  if time_to_live == '' then redis.call('HSET', persistent, name, value)
  else redis.call('SET', expiring, value, 'PX', time_to_live) end
end
local function now()
  local time = redis.call('TIME')
  return string.format('%.0f', time[1] * 1e6 + time[2])
end
local bound = read()
local holder, held = (bound and bound[1] or ''):match('^(%S+) (%d+) %x+$')
if action == 'bind' and (not bound or holder == session and held == '0') then
  write(now())
elseif action == 'rebind' and (not holder or tonumber(held) < tonumber(token)) then
  write(token)
elseif action == 'rebind' and holder == session then
  write(held)
elseif action == 'release' and bound and (holder or session) == session then
  free()
end
return read()
";

impl RedisStorage {
    pub(super) fn apply_name_changes(
        &mut self,
        changes: &[(NameKey, Option<NameChange>)],
    ) -> Result<Vec<Option<Binding>>, StorageError> {
        let commands: Vec<Cmd> =
            changes.iter().map(|(key, change)| self.name_command(key, *change)).collect();
        let replies = if changes.iter().any(|(_, change)| change.is_some()) {
            self.connection.write_all(&commands)?
        } else {
            self.connection.query_all(&commands)?
        };

        let bindings = replies.into_iter().zip(changes).map(|(reply, (key, _))| {
            let parse = |(value, is_persistent): (String, bool)| {
                parse_binding(&value, is_persistent)
                    .ok_or_else(|| malformed(&names_key(&key.tenant)))
            };
            parse_reply::<Option<_>>(reply?)?.map(parse).transpose()
        });
        bindings.collect()
    }

    fn name_command(&self, NameKey { tenant, name }: &NameKey, change: Option<NameChange>) -> Cmd {
        let key = names_key(tenant);
        let mut script = cmd("EVAL");
        script.arg(APPLY).arg(2).arg(&key).arg(format!("{key}:{name}")).arg(name.as_str());
        match change {
            None => script.arg("read"),
            Some(NameChange::Release(session)) => script.arg("release").arg(session.to_string()),
            Some(NameChange::Rebind(binding)) => {
                script.arg("rebind").arg(self.binding_arguments(binding))
            }
            Some(NameChange::Bind { binding }) => {
                script.arg("bind").arg(self.binding_arguments(binding))
            }
        };
        script
    }

    /// Returns the arguments `session`, `token`, `digest` and `time_to_live` of [`APPLY`].
    fn binding_arguments(&self, binding: Binding) -> Vec<String> {
        let Binding { session, request_digest, is_persistent, token } = binding;
        let time_to_live =
            if is_persistent { String::new() } else { self.time_to_live.as_millis().to_string() };
        vec![session.to_string(), token.to_string(), format!("{request_digest:x}"), time_to_live]
    }

    pub(super) fn read_persistent_names(
        &mut self,
        tenant: &Tenant,
    ) -> Result<Vec<(SessionName, Binding)>, StorageError> {
        let key = names_key(tenant);
        let stored: BTreeMap<String, String> =
            parse_reply(self.connection.query(cmd("HGETALL").arg(&key))?)?;
        let parse = |(name, value): (&String, &String)| {
            SessionName::new(name).zip(parse_binding(value, true)).ok_or_else(|| malformed(&key))
        };
        stored.iter().map(parse).collect()
    }
}

fn names_key(tenant: &Tenant) -> String {
    format!("weir:names:{}", hash_tag(tenant))
}

fn parse_binding(value: &str, is_persistent: bool) -> Option<Binding> {
    let (session, rest) = value.split_once(' ')?;
    let (token, digest) = rest.split_once(' ')?;
    let request_digest = u128::from_str_radix(digest, 16).ok()?;
    Some(Binding {
        session: session.parse().ok()?,
        request_digest,
        is_persistent,
        token: token.parse().ok()?,
    })
}

fn malformed(key: &str) -> StorageError {
    StorageError::new(format!(
        "invalid session name in Redis under `{key}`; make sure that only weir writes to `weir:*` keys"
    ))
}

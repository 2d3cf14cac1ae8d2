//! Session names in Redis. Each change is one Lua script and is therefore atomic.
//!
//! | key | contents |
//! |---|---|
//! | `weir:names:{TENANT}` | hash: the bindings of a tenant's persistent sessions, by name |
//! | `weir:names:{TENANT}:NAME` | the binding of any other session; it expires unless the session's node binds it again |
//!
//! A binding is the session's internal ID and the digest of the request that created it.

use std::collections::BTreeMap;

use ::redis::{Cmd, cmd};

use crate::ids::SessionName;
use crate::policy::access::Tenant;
use crate::policy::names::{Binding, NameChange, NameKey};
use crate::runtime::storage::StorageError;
use crate::runtime::storage::redis::connection::parse_reply;
use crate::runtime::storage::redis::{RedisStorage, hash_tag};

/// The equivalent of `NameTable::apply`. Returns the binding and whether it is persistent, or nil.
/// Its first deletion lets it write although Redis is full, so that running sessions regain their names.
const APPLY: &str = "
local persistent, expiring = KEYS[1], KEYS[2]
local name, action, value, limit = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local function read()
  local bound = redis.call('HGET', persistent, name)
  if bound then return {bound, 1} end
  bound = redis.call('GET', expiring)
  return bound and {bound, 0}
end
local bound = read()
if action ~= 'read' and not bound then redis.call('DEL', expiring) end
if action == 'bind' and not bound then
  redis.call('SET', expiring, value, 'PX', limit)
elseif action == 'bind' and bound[1] == value then
  redis.call('PEXPIRE', expiring, limit)
elseif action == 'persist' and not bound and redis.call('HLEN', persistent) < tonumber(limit) then
  redis.call('HSET', persistent, name, value)
elseif action == 'release' and bound and bound[1]:sub(1, #value) == value then
  redis.call('HDEL', persistent, name)
  redis.call('DEL', expiring)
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
        let replies = match changes.iter().any(|(_, change)| change.is_some()) {
            true => self.connection.write_all(&commands)?,
            false => self.connection.query_all(&commands)?,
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
        let (key, mut script) = (names_key(tenant), cmd("EVAL"));
        script.arg(APPLY).arg(2).arg(&key).arg(format!("{key}:{name}")).arg(name.as_str());
        match change {
            None => script.arg("read"),
            Some(NameChange::Release(session)) => script.arg("release").arg(session.to_string()),
            Some(NameChange::Bind { binding, max_persistent }) => {
                let value = format!("{} {:x}", binding.session, binding.request_digest);
                match binding.is_persistent {
                    true => script.arg("persist").arg(value).arg(max_persistent),
                    false => {
                        script.arg("bind").arg(value).arg(self.time_to_live.as_millis() as u64)
                    }
                }
            }
        };
        script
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
    let (session, digest) = value.split_once(' ')?;
    let request_digest = u128::from_str_radix(digest, 16).ok()?;
    Some(Binding { session: session.parse().ok()?, request_digest, is_persistent })
}

fn malformed(key: &str) -> StorageError {
    StorageError::new(format!(
        "invalid session name in Redis under `{key}`; make sure that only weir writes to `weir:*` keys"
    ))
}

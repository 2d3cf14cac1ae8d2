//! Session names in Redis. Each change is one Lua script and is therefore atomic.
//!
//! | key | contents |
//! |---|---|
//! | `weir:names:{TENANT}` | hash: the bindings of a tenant's persistent sessions, by name |
//! | `weir:names:{TENANT}:NAME` | the binding of any other session; it expires unless the session's node renews it |
//!
//! A binding is the session's internal ID and the digest of the request that created it. In format 16, a
//! number stands between them.

use std::collections::BTreeMap;

use ::redis::{Cmd, cmd};
use weir_policy::access::Tenant;
use weir_policy::ids::SessionName;
use weir_policy::names::{Binding, NameChange, NameKey};

use super::connection::{Reply, parse_reply, script};
use super::scripts::NAME;
use super::{RedisStorage, hash_tag};
use crate::StorageError;

impl RedisStorage {
    pub(super) fn apply_name_changes(
        &mut self,
        changes: &[(NameKey, Option<NameChange>)],
    ) -> Result<Vec<Option<Binding>>, StorageError> {
        let commands: Vec<Cmd> =
            changes.iter().map(|(key, change)| self.name_command(key, *change)).collect();
        let replies = self.connection.write_all(&commands)?;
        replies.into_iter().zip(changes).map(|(reply, (key, _))| parse_name(key, reply)).collect()
    }

    fn name_command(&self, NameKey { tenant, name }: &NameKey, change: Option<NameChange>) -> Cmd {
        let key = names_key(tenant);
        let mut command = script(&NAME, &[key.clone(), format!("{key}:{name}")]);
        command.arg(name.as_str());
        match change {
            None => command.arg("read"),
            Some(NameChange::Bind(binding)) => {
                command.arg("bind").arg(self.binding_arguments(binding))
            }
            Some(NameChange::Renew(binding)) => {
                command.arg("renew").arg(self.binding_arguments(binding))
            }
            Some(NameChange::Release(session)) => command.arg("release").arg(session.to_string()),
        };
        command
    }

    /// Returns the arguments `session`, `digest` and `time_to_live` of `name.lua`.
    fn binding_arguments(&self, binding: Binding) -> Vec<String> {
        let Binding { session, request_digest, is_persistent } = binding;
        let time_to_live =
            if is_persistent { String::new() } else { self.time_to_live.as_millis().to_string() };
        vec![session.to_string(), format!("{request_digest:x}"), time_to_live]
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

fn parse_name(key: &NameKey, reply: Reply) -> Result<Option<Binding>, StorageError> {
    let parse = |(value, is_persistent): (String, bool)| {
        parse_binding(&value, is_persistent).ok_or_else(|| malformed(&names_key(&key.tenant)))
    };
    parse_reply::<Option<_>>(reply?)?.map(parse).transpose()
}

fn parse_binding(value: &str, is_persistent: bool) -> Option<Binding> {
    let mut fields = value.split(' ');
    let session = fields.next()?.parse().ok()?;
    let request_digest = u128::from_str_radix(fields.next_back()?, 16).ok()?;
    Some(Binding { session, request_digest, is_persistent })
}

fn malformed(key: &str) -> StorageError {
    StorageError::new(format!(
        "invalid session name in Redis under `{key}`; make sure that only weir writes to `weir:*` keys"
    ))
}

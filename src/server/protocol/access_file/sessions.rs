//! The sessions to which a key or a token is limited.

use std::collections::BTreeSet;

use weir_policy::access::{Permission, Permissions};
use weir_policy::ids::SessionName;

use super::{AccessFileError, invalid_value};

/// Maximum number of sessions of one credential. A node sends the list with each request that it relays.
pub(super) const MAX_SESSIONS: usize = 256;

/// Parses the field `sessions` of the entry at `path`, which grants `permissions`.
pub(super) fn parse_sessions(
    path: &str,
    names: &[String],
    permissions: Permissions,
) -> Result<BTreeSet<SessionName>, AccessFileError> {
    check_can_be_limited(path, permissions)?;

    let path = format!("{path}.sessions");
    if !(1..=MAX_SESSIONS).contains(&names.len()) {
        let expected = "1 to 256 names, or no such field for all sessions";
        return Err(invalid_value(&path, expected, &names.len().to_string()));
    }
    let parse_one = |name: &String| {
        SessionName::new(name).ok_or_else(|| invalid_value(&path, SessionName::EXPECTED, name))
    };
    names.iter().map(parse_one).collect()
}

/// Rejects the permissions that concern the whole server, for an entry that is limited to given sessions.
pub(super) fn check_can_be_limited(
    path: &str,
    permissions: Permissions,
) -> Result<(), AccessFileError> {
    let server_wide = [Permission::Admin, Permission::Metrics];
    match server_wide.into_iter().find(|permission| permissions.contains(*permission)) {
        Some(permission) => {
            let expected = "only read, report, change and solve in an entry with given sessions";
            Err(invalid_value(&format!("{path}.permissions"), expected, permission.as_str()))
        }
        None => Ok(()),
    }
}

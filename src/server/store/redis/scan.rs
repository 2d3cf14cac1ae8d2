//! Finds keys by a pattern, on every primary.

use std::collections::BTreeSet;

use super::connection::{REPLY_TIMEOUT, RedisConnection, parse_reply, script};
use super::primaries::MarkerKeys;
use super::scripts::SCAN;
use crate::StorageError;

/// Returns the keys that match the glob `pattern`. Costs one round trip per 1,000 keys in Redis.
pub(super) fn scan_keys(
    connection: &mut RedisConnection,
    pattern: &str,
) -> Result<BTreeSet<String>, StorageError> {
    let mut keys = BTreeSet::new();
    for marker in MarkerKeys::default().list(connection, REPLY_TIMEOUT)? {
        let mut cursor = 0;
        loop {
            let mut command = script(&SCAN, std::slice::from_ref(&marker));
            let reply = connection.write(command.arg(cursor).arg(pattern))?;
            let (next_cursor, page): (u64, Vec<String>) = parse_reply(reply)?;
            keys.extend(page);

            cursor = next_cursor;
            if cursor == 0 {
                break;
            }
        }
    }
    Ok(keys)
}

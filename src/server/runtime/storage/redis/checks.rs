//! Checks that a node may use a store: the format must match, and the node's address must be free.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use weir_protocol::storage::record::FORMAT_VERSION;

use super::connection::{RedisConnection, parse_reply, script};
use super::leases::Nodes;
use crate::storage::{StorageError, check_format};

/// Timeout for probing whether another server is running at this node's address.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the store's format version, which is set first if there is none, even if Redis is full.
const FORMAT: &str = "
if redis.call('EXISTS', KEYS[1]) == 0 then redis.call('DEL', KEYS[1]) redis.call('SET', KEYS[1], ARGV[1]) end
return redis.call('GET', KEYS[1])
";

/// Marks an empty store with the current format, and fails if a store has another one.
pub(super) fn check_store_format(connection: &mut RedisConnection) -> Result<(), StorageError> {
    let format =
        connection.query(script(FORMAT, &["weir:format".to_owned()]).arg(FORMAT_VERSION))?;
    check_format(&parse_reply::<String>(format)?)
}

/// Fails if a running node already holds a lease for this node's address. A stale lease left by a
/// killed node is ignored, because nothing responds at the address.
pub(super) fn check_address_unused(
    connection: &mut RedisConnection,
    address: SocketAddr,
) -> Result<(), StorageError> {
    let nodes = Nodes::parse(connection.query(&Nodes::read_command()))?;
    if let Some(node) = nodes.valid(address)
        && is_reachable(address)
    {
        return Err(StorageError::new(format!(
            "another node, on host {}, is already running at {address}; set `--advertise` to this \
             node's own address",
            node.lease.host
        )));
    }
    Ok(())
}

/// Returns whether a server at `address` responds within [`HEALTH_CHECK_TIMEOUT`].
fn is_reachable(address: SocketAddr) -> bool {
    let probe = || -> std::io::Result<usize> {
        let mut socket = TcpStream::connect_timeout(&address, HEALTH_CHECK_TIMEOUT)?;
        socket.set_read_timeout(Some(HEALTH_CHECK_TIMEOUT))?;
        socket.write_all(b"GET /api/v1/health HTTP/1.0\r\n\r\n")?;
        socket.read(&mut [0; 16])
    };
    probe().is_ok_and(|read| read > 0)
}

//! Checks that a node may use a store: the format must match, and the node's address must be free.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use ::redis::{Cmd, cmd};
use weir_policy::formats::{FORMATS, FormatRange};

use super::connection::{RedisConnection, parse_reply, script};
use super::leases::{NodeLease, Nodes};
use super::scripts::FORMAT;
use crate::StorageError;
use crate::layout::{check_mark, check_required_format};

const FORMAT_KEY: &str = "weir:format";

/// Timeout for probing whether another server is running at this node's address.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// Fails if the store has a format that a node with `formats` cannot open. Writes nothing.
pub(super) fn check_format_known(
    connection: &mut RedisConnection,
    formats: FormatRange,
) -> Result<(), StorageError> {
    let mark: Option<String> = parse_reply(connection.query(cmd("GET").arg(FORMAT_KEY))?)?;
    mark.as_deref().map(check_mark).transpose()?;
    let nodes = Nodes::parse(connection.query(&Nodes::read_command()))?;
    check_required_format(nodes.required_format, formats)
}

/// Marks the store with the current layout. Fails if this version cannot open it, or if a node of an
/// earlier version still uses it, which could not take over the sessions of this one.
pub(super) fn check_store_format(connection: &mut RedisConnection) -> Result<(), StorageError> {
    let mark: String = parse_reply(connection.query(&mark_command(""))?)?;
    if check_mark(&mark)? >= FORMATS.oldest {
        return Ok(());
    }

    check_no_earlier_node(connection, FORMATS)?;
    let mark: String = parse_reply(connection.query(&mark_command(&mark))?)?;
    check_mark(&mark).map(drop)
}

/// Fails while a node holds a lease whose formats are all older than `formats`. It then blocks for half of
/// that lease, within which a running node renews it.
///
/// A response at the node's address would not show that it runs. When a cluster is stopped and started
/// again, a new node listens there while the lease of a killed one lasts.
///
/// # Errors
/// [`StorageError::Partitioned`] if the lease was not renewed, because it is then about to expire.
pub(super) fn check_no_earlier_node(
    connection: &mut RedisConnection,
    formats: FormatRange,
) -> Result<(), StorageError> {
    let Some((_, first)) = find_earlier_node(connection, formats)? else { return Ok(()) };
    #[expect(clippy::disallowed_methods, reason = "calls of a real store block")]
    std::thread::sleep(Duration::from_millis(first.lease.lease_ms / 2));
    let Some((address, second)) = find_earlier_node(connection, formats)? else { return Ok(()) };

    let reason = format!(
        "the node at {address} holds a lease, and runs an earlier version of weir that lacks store \
         format {}; stop all nodes of that version first",
        formats.oldest
    );
    if second.expiry_ms > first.expiry_ms {
        Err(StorageError::new(reason))
    } else {
        Err(StorageError::Partitioned(reason))
    }
}

/// Returns the valid lease that expires last among those whose formats are all older than `formats`.
fn find_earlier_node(
    connection: &mut RedisConnection,
    formats: FormatRange,
) -> Result<Option<(SocketAddr, NodeLease)>, StorageError> {
    let nodes = Nodes::parse(connection.query(&Nodes::read_command()))?;
    let earlier = nodes
        .leases
        .into_iter()
        .filter(|(_, node)| node.is_valid() && node.lease.formats.newest < formats.oldest);
    Ok(earlier.max_by_key(|(_, node)| node.expiry_ms))
}

fn mark_command(replaced: &str) -> Cmd {
    let mut command = script(&FORMAT, &[FORMAT_KEY.to_owned()]);
    command.arg(FORMATS.oldest).arg(replaced);
    command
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

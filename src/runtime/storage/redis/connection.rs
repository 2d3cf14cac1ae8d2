//! A pipelined connection to a standalone Redis or a Redis Cluster. Each command in a pipeline gets
//! its own result.

use std::time::Duration;

use ::redis::cluster::{ClusterClient, ClusterConnection, cluster_pipe};
use ::redis::{Client, Cmd, ConnectionLike, ErrorKind, RedisError, RedisResult, Value};

use crate::runtime::clock::Clock;
use crate::runtime::moment::Moment;
use crate::runtime::storage::StorageError;

/// Timeout for connecting. Together with `REPLY_TIMEOUT`, it leaves time for a second attempt
/// within the 10 s for which an update may wait.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const REPLY_TIMEOUT: Duration = Duration::from_secs(4);

/// Time after a timeout during which queries fail immediately, so that callers do not each wait for
/// their own timeout.
const TIMEOUT_COOLDOWN: Duration = Duration::from_secs(1);

/// Oldest supported Redis version, which introduced `XADD … NOMKSTREAM` and `XTRIM … MINID`.
const MIN_VERSION: (u32, u32) = (6, 2);

pub type Reply = Result<Value, StorageError>;

/// A Redis connection that connects on demand and reconnects after a failure.
pub struct RedisConnection {
    target: Target,
    open: Option<OpenConnection>,
    reconnected: bool,
    clock: Clock,
    /// When a Redis command last timed out. Further commands fail immediately for a short cooldown
    /// after it.
    timed_out_at: Option<Moment>,
    pub warnings: Vec<String>,
}

#[derive(Clone)]
enum Target {
    Standalone(Client),
    Cluster(ClusterClient),
}

enum OpenConnection {
    Standalone(Box<::redis::Connection>),
    Cluster(Box<ClusterConnection>),
}

impl RedisConnection {
    /// Connects to `address`, checks the server's configuration and detects cluster mode.
    ///
    /// # Errors
    /// Fails if the URL is invalid, or the server is unreachable, too old or a replica.
    pub fn open(address: &str) -> Result<Self, StorageError> {
        // This fails harmlessly if a crypto provider is already installed.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let target = Target::Standalone(Client::open(address).map_err(to_storage_error)?);
        let (clock, warnings) = (Clock::system(), vec![]);
        let mut connection =
            Self { target, open: None, reconnected: false, clock, timed_out_at: None, warnings };
        let info: String = parse_reply(connection.query(&::redis::cmd("INFO"))?)?;
        connection.warnings = check_server_info(&info)?;
        if info_field(&info, "cluster_enabled") == Some("1") {
            let client = ClusterClient::builder([address])
                .connection_timeout(CONNECT_TIMEOUT)
                .response_timeout(REPLY_TIMEOUT)
                .build();
            (connection.target, connection.open) =
                (Target::Cluster(client.map_err(to_storage_error)?), None);
        }
        Ok(connection)
    }

    /// Returns a separate connection to the same Redis. It connects on first use.
    pub fn duplicate(&self) -> Self {
        let (target, clock) = (self.target.clone(), self.clock.clone());
        Self { target, open: None, reconnected: false, clock, timed_out_at: None, warnings: vec![] }
    }

    /// Waits until `replicas` Redis replicas have acknowledged all previous writes on this
    /// connection.
    ///
    /// # Errors
    /// Fails if too few do so within 2 s.
    pub fn await_replicas(&mut self, replicas: u32) -> Result<(), StorageError> {
        const WAIT_TIMEOUT_MS: u64 = 2_000;
        if replicas == 0 {
            return Ok(());
        }
        let mut wait = ::redis::cmd("WAIT");
        wait.arg(replicas).arg(WAIT_TIMEOUT_MS);
        let found: u32 = parse_reply(self.query(&wait)?)?;
        let too_few = || {
            StorageError::new(format!(
                "only {found} of {replicas} Redis replicas acknowledged the write; check the \
             replicas, or lower `replicas` in the `--store` URL"
            ))
        };
        if found < replicas { Err(too_few()) } else { Ok(()) }
    }

    pub fn is_cluster(&self) -> bool {
        matches!(self.target, Target::Cluster(_))
    }

    /// Returns whether earlier writes may have been lost. This is the case from a reconnect until
    /// the next `take_reconnected`, and always for Redis Cluster, whose client reconnects silently.
    pub fn may_have_lost_data(&self) -> bool {
        self.reconnected || self.is_cluster()
    }

    /// Returns whether a new connection to Redis has been opened since the previous call, in which
    /// case Redis may have restarted and lost writes.
    pub fn take_reconnected(&mut self) -> bool {
        std::mem::take(&mut self.reconnected)
    }

    /// Runs `commands` in order as one pipeline. They are resent if the connection turns out to be
    /// broken, so they must be idempotent.
    ///
    /// # Errors
    /// Fails on a connection error or timeout. Any of the commands may have been executed.
    pub fn query_all(&mut self, commands: &[Cmd]) -> Result<Vec<Reply>, StorageError> {
        if commands.is_empty() {
            return Ok(vec![]);
        }
        if self
            .timed_out_at
            .is_some_and(|timed_out_at| self.clock.now().since(timed_out_at) < TIMEOUT_COOLDOWN)
        {
            return Err(StorageError::new(
                "Redis timed out less than a second ago; check that it is running and reachable",
            ));
        }
        let replies = self.run(commands);
        if replies.as_ref().is_err_and(RedisError::is_timeout) {
            self.timed_out_at = Some(self.clock.now());
        }
        replies.map_err(to_storage_error)
    }

    fn run(&mut self, commands: &[Cmd]) -> RedisResult<Vec<Reply>> {
        if let Some(mut open) = self.open.take() {
            match open.run(commands) {
                Err(error) if is_broken(&error) && !error.is_timeout() => {}
                Err(error) if is_broken(&error) => return Err(error),
                replies => {
                    self.open = Some(open);
                    return replies;
                }
            }
        }
        let mut open = self.target.connect()?;
        self.reconnected = true;
        let replies = open.run(commands);
        if !replies.as_ref().is_err_and(is_broken) {
            self.open = Some(open);
        }
        replies
    }

    /// Runs one idempotent command.
    ///
    /// # Errors
    /// Fails if Redis rejects the command or its outcome is unknown.
    pub fn query(&mut self, command: &Cmd) -> Reply {
        let reply = self.query_all(std::slice::from_ref(command))?.pop();
        reply.unwrap_or_else(|| {
            Err(StorageError::new("Redis sent no reply; check that it is running and reachable"))
        })
    }
}

impl Target {
    fn connect(&self) -> RedisResult<OpenConnection> {
        match self {
            Self::Standalone(client) => {
                let connection = client.get_connection_with_timeout(CONNECT_TIMEOUT)?;
                connection.set_read_timeout(Some(REPLY_TIMEOUT))?;
                connection.set_write_timeout(Some(REPLY_TIMEOUT))?;
                Ok(OpenConnection::Standalone(Box::new(connection)))
            }
            Self::Cluster(client) => {
                Ok(OpenConnection::Cluster(Box::new(client.get_connection()?)))
            }
        }
    }
}

impl OpenConnection {
    fn run(&mut self, commands: &[Cmd]) -> RedisResult<Vec<Reply>> {
        let replies = match self {
            Self::Standalone(connection) => {
                let packed = commands.iter().map(Cmd::get_packed_command);
                let packed = packed.collect::<Vec<_>>().concat();
                connection.req_packed_commands(&packed, 0, commands.len())?
            }
            Self::Cluster(connection) => {
                let mut pipeline = cluster_pipe();
                for command in commands {
                    pipeline.add_command(command.clone());
                }
                match pipeline.query::<Vec<Value>>(connection) {
                    Ok(replies) => replies,
                    Err(error) if is_broken(&error) => return Err(error),
                    // One command was rejected. Rerun them individually to get a result for each.
                    Err(_) => return run_individually(connection, commands),
                }
            }
        };
        Ok(replies
            .into_iter()
            .map(|reply| reply.extract_error().map_err(to_storage_error))
            .collect())
    }
}

fn run_individually(
    connection: &mut ClusterConnection,
    commands: &[Cmd],
) -> RedisResult<Vec<Reply>> {
    let replies = commands.iter().map(|command| match connection.req_command(command) {
        Err(error) if is_broken(&error) => Err(error),
        reply => Ok(reply.map_err(to_storage_error)),
    });
    replies.collect()
}

/// Converts a Redis reply to `T`.
///
/// # Errors
/// Fails if the reply has an unexpected type.
pub fn parse_reply<T: ::redis::FromRedisValue>(reply: Value) -> Result<T, StorageError> {
    ::redis::from_redis_value(reply).map_err(StorageError::new)
}

/// Checks from its `INFO` output that the server is usable, and returns warnings about its
/// configuration.
fn check_server_info(info: &str) -> Result<Vec<String>, StorageError> {
    let rejected = |message: String| Err(StorageError::Failed(message));
    let version = info_field(info, "redis_version").unwrap_or("(unknown version)");
    let mut parts = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
    if (parts.next().unwrap_or(0), parts.next().unwrap_or(0)) < MIN_VERSION {
        return rejected(format!("Redis {version} is not supported; upgrade to 6.2 or later"));
    }
    if info_field(info, "role") == Some("slave") {
        let primary = [info_field(info, "master_host"), info_field(info, "master_port")];
        let [host, port] = primary.map(Option::unwrap_or_default);
        return rejected(format!(
            "this Redis is a read-only replica; use its primary, {host}:{port}"
        ));
    }
    let policy = info_field(info, "maxmemory_policy").unwrap_or("noeviction");
    let is_limited = info_field(info, "maxmemory").is_some_and(|limit| limit != "0");
    Ok(match is_limited && policy != "noeviction" {
        true => vec![format!(
            "Redis may evict sessions when its memory is full (maxmemory-policy is {policy}); set \
             it to noeviction"
        )],
        false => vec![],
    })
}

fn info_field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

/// Returns whether `error` leaves the connection unusable.
fn is_broken(error: &RedisError) -> bool {
    error.is_io_error() || error.is_timeout() || error.is_unrecoverable_error()
}

/// Converts a Redis client error to a `StorageError` without revealing the Redis URL, which may
/// contain a password.
pub fn to_storage_error(error: RedisError) -> StorageError {
    match error.kind() {
        ErrorKind::InvalidClientConfig => StorageError::new(
            "invalid Redis URL: expected redis://[user:password@]host[:port][/database]",
        ),
        _ => StorageError::new(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_servers_are_rejected_and_eviction_policies_warn() {
        let check =
            |info: &str, expected: Result<usize, &str>| match (check_server_info(info), expected) {
                (Ok(warnings), Ok(count)) => assert_eq!(warnings.len(), count, "{info}"),
                (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{error}"),
                (found, _) => panic!("unexpected result {found:?} for {info}"),
            };
        let usual =
            "redis_version:7.0.15\r\nrole:master\r\nmaxmemory:0\r\nmaxmemory_policy:noeviction";
        check(usual, Ok(0));
        check(&usual.replace("noeviction", "allkeys-lru"), Ok(0));
        check(&usual.replace("noeviction", "allkeys-lru").replace(":0\r", ":99\r"), Ok(1));
        check(&usual.replace("7.0.15", "6.0.16"), Err("Redis 6.0.16 is not supported"));
        check("redis_version:6.2.0", Ok(0));
        check(
            &usual.replace("master", "slave\r\nmaster_host:10.0.0.9\r\nmaster_port:6379"),
            Err("use its primary, 10.0.0.9:6379"),
        );
        check("", Err("unknown version"));
    }
}

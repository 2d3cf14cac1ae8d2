//! The way to a Redis or a Redis Cluster. Each command has an answer of its own, and several go in one round trip.

use std::time::Duration;

use ::redis::cluster::{ClusterClient, ClusterConnection, cluster_pipe};
use ::redis::{Client, Cmd, ConnectionLike, ErrorKind, RedisError, RedisResult, Value};

use crate::runtime::clock::Clock;
use crate::runtime::moment::Moment;
use crate::runtime::storage::StorageError;

/// Time to reach a Redis, and for one answer. An update may wait for ten seconds, in which there is time to try twice.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const REPLY_TIMEOUT: Duration = Duration::from_secs(4);

/// One that did not answer in time is left alone for so long, so that not everybody waits for it in turn.
const TIMEOUT_COOLDOWN: Duration = Duration::from_secs(1);

/// `XADD … NOMKSTREAM` and `XTRIM … MINID` came with it.
const MIN_VERSION: (u32, u32) = (6, 2);

pub type Reply = Result<Value, StorageError>;

/// Connected to when something is asked, and again after a failure.
pub struct RedisConnection {
    target: Target,
    open: Option<OpenConnection>,
    reconnected: bool,
    clock: Clock,
    /// When it last did not answer in time.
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
    /// # Errors
    /// The address is none, nobody answers there, or what answers cannot keep sessions.
    pub fn open(address: &str) -> Result<Self, StorageError> {
        // Another part of the process may have chosen before, which is as good.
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

    /// One more link to the same Redis. It connects when it is first asked.
    pub fn duplicate(&self) -> Self {
        let (target, clock) = (self.target.clone(), self.clock.clone());
        Self { target, open: None, reconnected: false, clock, timed_out_at: None, warnings: vec![] }
    }

    /// Waits until enough replicas have what was sent.
    ///
    /// # Errors
    /// Too few have it in time.
    pub fn await_replicas(&mut self, replicas: u32) -> Result<(), StorageError> {
        const WAIT_TIMEOUT_MS: u64 = 2_000;
        if replicas == 0 {
            return Ok(());
        }
        let mut wait = ::redis::cmd("WAIT");
        wait.arg(replicas).arg(WAIT_TIMEOUT_MS);
        let found: u32 = parse_reply(self.query(&wait)?)?;
        let too_few = || StorageError::new(format!("{found} of {replicas} replicas have it"));
        if found < replicas { Err(too_few()) } else { Ok(()) }
    }

    pub fn is_cluster(&self) -> bool {
        matches!(self.target, Target::Cluster(_))
    }

    /// Whether what was written before may be gone: it was connected to anew, or may have been without a word.
    pub fn may_have_lost_data(&self) -> bool {
        self.reconnected || self.is_cluster()
    }

    /// Whether it was connected to since this was asked last.
    pub fn take_reconnected(&mut self) -> bool {
        std::mem::take(&mut self.reconnected)
    }

    /// Runs these, one after the other. Where a connection had broken since it was last used they are sent twice, so
    /// everything asked must bear that.
    ///
    /// # Errors
    /// It cannot be told whether any was run.
    pub fn query_all(&mut self, commands: &[Cmd]) -> Result<Vec<Reply>, StorageError> {
        if commands.is_empty() {
            return Ok(vec![]);
        }
        if self
            .timed_out_at
            .is_some_and(|timed_out_at| self.clock.now().since(timed_out_at) < TIMEOUT_COOLDOWN)
        {
            return Err(StorageError::new("the Redis did not answer a moment ago"));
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

    /// # Errors
    /// It was not run, or nobody can tell.
    pub fn query(&mut self, command: &Cmd) -> Reply {
        let reply = self.query_all(std::slice::from_ref(command))?.pop();
        reply.unwrap_or_else(|| Err(StorageError::new("there was no answer")))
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
                    // One was refused: each is to say so for itself.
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

/// The answer as what it should be.
///
/// # Errors
/// It is something else.
pub fn parse_reply<T: ::redis::FromRedisValue>(reply: Value) -> Result<T, StorageError> {
    ::redis::from_redis_value(reply).map_err(StorageError::new)
}

/// What whoever runs this Redis should know.
fn check_server_info(info: &str) -> Result<Vec<String>, StorageError> {
    let rejected = |message: String| Err(StorageError::Failed(message));
    let version = info_field(info, "redis_version").unwrap_or("of no known version");
    let mut parts = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
    if (parts.next().unwrap_or(0), parts.next().unwrap_or(0)) < MIN_VERSION {
        return rejected(format!("it is Redis {version}, and 6.2 or later is needed"));
    }
    if info_field(info, "role") == Some("slave") {
        let primary = [info_field(info, "master_host"), info_field(info, "master_port")];
        let [host, port] = primary.map(Option::unwrap_or_default);
        return rejected(format!(
            "it is a replica, which takes no changes; name its primary, {host}:{port}"
        ));
    }
    let policy = info_field(info, "maxmemory_policy").unwrap_or("noeviction");
    let is_limited = info_field(info, "maxmemory").is_some_and(|limit| limit != "0");
    Ok(match is_limited && policy != "noeviction" {
        true => vec![format!(
            "the Redis may throw sessions away when its memory is full (maxmemory-policy is {policy}): set it to noeviction"
        )],
        false => vec![],
    })
}

fn info_field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

/// Whether nothing more can be asked over the connection.
fn is_broken(error: &RedisError) -> bool {
    error.is_io_error() || error.is_timeout() || error.is_unrecoverable_error()
}

/// Without the address, which may hold a password.
pub fn to_storage_error(error: RedisError) -> StorageError {
    match error.kind() {
        ErrorKind::InvalidClientConfig => StorageError::new(
            "the address is not of the form redis://[user:password@]host[:port][/database]",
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
                (found, _) => panic!("{found:?} of {info}"),
            };
        let usual =
            "redis_version:7.0.15\r\nrole:master\r\nmaxmemory:0\r\nmaxmemory_policy:noeviction";
        check(usual, Ok(0));
        check(&usual.replace("noeviction", "allkeys-lru"), Ok(0));
        check(&usual.replace("noeviction", "allkeys-lru").replace(":0\r", ":99\r"), Ok(1));
        check(&usual.replace("7.0.15", "6.0.16"), Err("it is Redis 6.0.16"));
        check("redis_version:6.2.0", Ok(0));
        check(
            &usual.replace("master", "slave\r\nmaster_host:10.0.0.9\r\nmaster_port:6379"),
            Err("name its primary, 10.0.0.9:6379"),
        );
        check("", Err("no known version"));
    }
}

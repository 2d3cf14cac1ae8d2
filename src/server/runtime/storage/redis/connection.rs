//! Blocking, pipelined calls to Redis. Each command in a pipeline gets its own result.
//!
//! Only the asynchronous clients of the library survive the loss of a cluster node, so all I/O runs
//! on one background thread.

use std::io;
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;

use ::redis::cluster_routing::{MultipleNodeRoutingInfo, RoutingInfo};
use ::redis::{Arg, Cmd, FromRedisValue, Pipeline, RedisError, RedisResult, Value, cmd};
use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::runtime::{Builder, Handle};

use super::endpoint::{Endpoint, Link, Transport};
use super::server_info::ServerInfo;
use super::url::RedisUrl;
use crate::clock::Clock;
use crate::moment::Moment;
use crate::storage::StorageError;
use crate::tasks::race;

/// Timeout for a small request. It leaves time for a second attempt within the 10 s for which an
/// update may wait.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(4);
/// Most bytes in one round trip, unless a single command is larger. Each multiple of it that a
/// request has adds a [`REPLY_TIMEOUT`].
pub(crate) const ROUND_TRIP_BYTES: usize = 512 << 10;
/// Time after a timeout during which queries fail immediately, so that callers do not each wait for
/// their own timeout.
const TIMEOUT_COOLDOWN: Duration = Duration::from_secs(1);
/// Time for which a write waits for the replicas.
const WAIT_TIMEOUT_MS: u64 = 2_000;

pub(crate) type Reply = Result<Value, StorageError>;

/// A Redis connection that connects on demand, and again after a failure or a failover.
pub(crate) struct RedisConnection {
    endpoint: Arc<Endpoint>,
    link: Option<Link>,

    has_failed: bool,
    /// The number of links opened so far.
    pub connects: u64,
    clock: Clock,
    timed_out_at: Option<Moment>,
}

impl RedisConnection {
    /// Checks the deployment at `url`, and returns a connection with warnings about its settings.
    ///
    /// # Errors
    /// Fails if Redis is unreachable or unsupported.
    pub(crate) fn open(url: RedisUrl) -> Result<(Self, Vec<String>), StorageError> {
        // This fails harmlessly if a crypto provider is already installed.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let (endpoint, info) = block_on(Endpoint::discover(url)).map_err(to_storage_error)?;
        let (mut warnings, replicas) = (info.check()?, endpoint.url.replicas);
        let connection = Self::to(endpoint);
        // Managed services disable `CONFIG`.
        let setting = connection.duplicate().query(cmd("CONFIG").arg("GET").arg("appendfsync"));
        let setting = setting.and_then(parse_reply::<(String, String)>);
        let is_synced = setting.ok().is_none_or(|(_, value)| value == "always");
        warnings.extend(info.durability_warning(is_synced, replicas));
        Ok((connection, warnings))
    }

    fn to(endpoint: Arc<Endpoint>) -> Self {
        let clock = Clock::system();
        Self { endpoint, link: None, has_failed: false, connects: 0, clock, timed_out_at: None }
    }

    /// Returns a separate connection to the same Redis. It connects on first use.
    pub(crate) fn duplicate(&self) -> Self {
        Self::to(Arc::clone(&self.endpoint))
    }

    /// Runs `commands` in as few round trips as their size allows. They must be idempotent, because
    /// they are sent again if the connection turns out to be broken, and independent, because a
    /// cluster may reorder them.
    ///
    /// # Errors
    /// Fails on a connection error or timeout. Any of the commands may have been executed.
    pub(crate) fn query_all(&mut self, commands: &[Cmd]) -> Result<Vec<Reply>, StorageError> {
        self.run(commands, 0)
    }

    /// Like [`query_all`](Self::query_all), but also waits for the configured number of replicas.
    pub(crate) fn write_all(&mut self, commands: &[Cmd]) -> Result<Vec<Reply>, StorageError> {
        self.run(commands, self.endpoint.url.replicas)
    }

    /// Runs one idempotent command.
    ///
    /// # Errors
    /// Fails if Redis rejects the command or its outcome is unknown.
    pub(crate) fn query(&mut self, command: &Cmd) -> Reply {
        self.query_all(std::slice::from_ref(command))?.swap_remove(0)
    }

    /// Like [`query`](Self::query), but also waits for the configured number of replicas.
    pub(crate) fn write(&mut self, command: &Cmd) -> Reply {
        self.write_all(std::slice::from_ref(command))?.swap_remove(0)
    }

    /// Returns the `INFO` of every primary, or `None` unless all respond within `timeout`.
    pub(crate) fn primaries(&mut self, timeout: Duration) -> Option<Vec<ServerInfo>> {
        let link = self.link.clone()?;
        let infos = block_on(within(timeout, async move {
            match link.transport {
                Transport::Primary { mut connection, .. } => {
                    Ok(vec![cmd("INFO").query_async(&mut connection).await?])
                }
                Transport::Cluster(mut connection) => {
                    let all = RoutingInfo::MultiNode((MultipleNodeRoutingInfo::AllMasters, None));
                    let reply = connection.route_command(cmd("INFO"), all).await?;
                    let by_address: Vec<(String, String)> = ::redis::from_redis_value(reply)?;
                    Ok(by_address.into_iter().map(|(_, info)| info).collect())
                }
            }
        }));
        // A cluster link learns that a silent node was replaced only by starting again.
        self.has_failed |= infos.is_err() && self.is_cluster();
        Some(infos.ok()?.into_iter().map(ServerInfo).collect())
    }

    /// Returns the run ID of the primary, or `None` for a Redis Cluster.
    ///
    /// # Errors
    /// Fails if there is no connection, and none can be opened.
    pub(crate) fn single_run_id(&mut self) -> Result<Option<String>, StorageError> {
        Ok(match self.link().map_err(to_storage_error)?.transport {
            Transport::Primary { run_id, .. } => Some(run_id),
            Transport::Cluster(_) => None,
        })
    }

    /// Sends `commands` once. A timeout does not delay later queries.
    ///
    /// # Errors
    /// Fails unless all commands succeed within `timeout`.
    pub(crate) fn query_within(
        &mut self,
        timeout: Duration,
        commands: Vec<Cmd>,
    ) -> Result<Vec<Value>, StorageError> {
        let link = self.link().map_err(to_storage_error)?;
        let replies = block_on(within(timeout, send(link, commands, 0)));
        // A cluster link learns that a silent node was replaced only by starting again.
        self.has_failed = replies.is_err();
        replies.and_then(|replies| replies.into_iter().collect()).map_err(to_storage_error)
    }

    /// Aborts the requests of all connections to a Redis Cluster, one of whose primaries has changed.
    /// Without a cluster, the first connection that reaches the new primary has done that.
    pub(crate) fn report_new_primaries(&self) {
        if self.is_cluster() {
            self.endpoint.abandon_links();
        }
    }

    fn is_cluster(&self) -> bool {
        matches!(self.link, Some(Link { transport: Transport::Cluster(_), .. }))
    }

    fn run(&mut self, mut commands: &[Cmd], replicas: u32) -> Result<Vec<Reply>, StorageError> {
        if self.timed_out_at.is_some_and(|at| self.clock.now().since(at) < TIMEOUT_COOLDOWN) {
            return Err(StorageError::new(
                "Redis timed out less than a second ago; check that it is running and reachable",
            ));
        }
        let mut replies = vec![];
        while !commands.is_empty() {
            let mut bytes = 0;
            let fits = |command: &&Cmd| {
                bytes += command_bytes(command);
                bytes <= ROUND_TRIP_BYTES
            };
            let batch;
            (batch, commands) = commands.split_at(commands.iter().take_while(fits).count().max(1));
            let was_open = self.usable_link().is_some();
            let result = match self.round_trip(batch, replicas) {
                // The connection may have been closed while it was idle, or the primary has changed.
                Err(error) if was_open && !error.is_timeout() => self.round_trip(batch, replicas),
                result => result,
            };
            if result.as_ref().is_err_and(RedisError::is_timeout) {
                self.timed_out_at = Some(self.clock.now());
            }
            let results = result.map_err(to_storage_error)?.into_iter();
            replies.extend(results.map(|result| result.map_err(to_storage_error)));
            if replicas > 0 {
                check_replicas(replies.pop().expect("WAIT has a reply"), replicas)?;
            }
        }
        Ok(replies)
    }

    fn usable_link(&self) -> Option<Link> {
        self.link.clone().filter(|link| !self.has_failed && self.endpoint.is_current(link))
    }

    fn link(&mut self) -> RedisResult<Link> {
        self.usable_link().map_or_else(|| self.reconnect(), Ok)
    }

    fn round_trip(&mut self, batch: &[Cmd], replicas: u32) -> RedisResult<Vec<RedisResult<Value>>> {
        let link = self.link()?;
        let bytes: usize = batch.iter().map(command_bytes).sum();
        let timeout = REPLY_TIMEOUT * (1 + bytes / (2 * ROUND_TRIP_BYTES)) as u32;
        let aborted = self.endpoint.abandoned(&link).map(|()| {
            let reason = "the Redis primary changed during the request";
            Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason).into())
        });
        let request = race(aborted, send(link, batch.to_vec(), replicas));
        let replies = block_on(within(timeout, request));
        self.has_failed = replies.is_err();
        replies
    }

    fn reconnect(&mut self) -> RedisResult<Link> {
        let endpoint = Arc::clone(&self.endpoint);
        let link = block_on(async move { endpoint.connect().await })?;
        self.connects += 1;
        self.has_failed = false;
        Ok(self.link.insert(link).clone())
    }
}

/// Sends `commands`, followed by `WAIT` if there are `replicas`. Fails as a whole if the link does
/// not lead to a working primary.
async fn send(
    link: Link,
    commands: Vec<Cmd>,
    replicas: u32,
) -> RedisResult<Vec<RedisResult<Value>>> {
    let replies: Vec<RedisResult<Value>> = match link.transport {
        Transport::Primary { mut connection, .. } => {
            let (mut pipeline, count) = (Pipeline::new(), commands.len());
            for command in commands {
                pipeline.add_command(command);
            }
            if replicas > 0 {
                // `WAIT` covers only earlier writes of its own connection, and a repeated command
                // writes nothing. This no-op is always replicated.
                pipeline.cmd("EVAL").arg(MARK).arg(1).arg("weir:wait");
                pipeline.cmd("WAIT").arg(replicas).arg(WAIT_TIMEOUT_MS);
            }
            let mut replies = connection.send_packed_commands(&pipeline, 0, pipeline.len()).await?;
            replies.drain(count..replies.len().min(count + 1));
            replies.into_iter().map(Value::extract_error).collect()
        }
        Transport::Cluster(connection) if replicas > 0 => {
            // A pipeline goes to one primary as a whole, so `WAIT` covers its command.
            let query = async |command: Cmd| {
                let (mut pipeline, key) = (Pipeline::new(), mark_key(&command));
                pipeline.add_command(command).cmd("EVAL").arg(MARK).arg(1).arg(key).ignore();
                pipeline.cmd("WAIT").arg(replicas).arg(WAIT_TIMEOUT_MS);
                pipeline.query_async::<(Value, u32)>(&mut connection.clone()).await
            };
            let results = join_all(commands.into_iter().map(query)).await;
            let fewest = results.iter().flatten().map(|it| it.1).min().unwrap_or(replicas);
            let replies = results.into_iter().map(|result| result.map(|it| it.0));
            replies.chain([Ok(Value::Int(fewest.into()))]).collect()
        }
        Transport::Cluster(connection) => {
            let query = async |command: Cmd| command.query_async(&mut connection.clone()).await;
            join_all(commands.into_iter().map(query)).await
        }
    };
    let is_link_error = |error: &&RedisError| {
        error.is_io_error() || error.is_unrecoverable_error() || has_code(error, "READONLY")
    };
    match replies.iter().filter_map(|reply| reply.as_ref().err()).find(is_link_error) {
        Some(error) => Err(error.clone()),
        None => Ok(replies),
    }
}

const MARK: &str = "redis.call('DEL', KEYS[1]) redis.call('SET', KEYS[1], '', 'PX', 1000)";

/// Returns a key for [`MARK`] in the hash slot of the first key of `command`.
fn mark_key(command: &Cmd) -> Vec<u8> {
    let argument = |index| {
        if let Some(Arg::Simple(bytes)) = command.args_iter().nth(index) { bytes } else { &[] }
    };
    let key = argument(if argument(0) == b"EVAL" { 3 } else { 1 });
    let mut parts = key.split(|byte| b"{}".contains(byte));
    [b"weir:wait:{", parts.nth(1).unwrap_or(key), b"}"].concat()
}

fn check_replicas(reply: Reply, replicas: u32) -> Result<(), StorageError> {
    match parse_reply::<u32>(reply?)? {
        found if found < replicas => Err(StorageError::new(format!(
            "only {found} of {replicas} Redis replicas acknowledged the write; check the replicas, \
             or lower `replicas` in the `--store` URL"
        ))),
        _ => Ok(()),
    }
}

fn command_bytes(command: &Cmd) -> usize {
    command.args_iter().map(|arg| if let Arg::Simple(bytes) = arg { bytes.len() } else { 0 }).sum()
}

/// Runs `future` on the Redis thread, and waits for its result.
fn block_on<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> T {
    static RUNTIME: LazyLock<Handle> = LazyLock::new(|| {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a process can create an event loop at startup");
        let (handle, thread) = (runtime.handle().clone(), std::thread::Builder::new());
        let run = move || runtime.block_on(std::future::pending::<()>());
        thread
            .name("redis".to_owned())
            .spawn(run)
            .expect("a process can start a thread at startup");
        handle
    });
    let (sender, receiver) = mpsc::channel();
    RUNTIME.spawn(async move { sender.send(future.await) });
    receiver.recv().expect("the Redis client does not panic")
}

#[expect(clippy::disallowed_methods, reason = "Redis is never used under virtual time")]
pub(crate) async fn within<T>(
    timeout: Duration,
    future: impl Future<Output = RedisResult<T>>,
) -> RedisResult<T> {
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "Redis did not respond in time");
    tokio::time::timeout(timeout, future).await.map_err(timed_out)?
}

/// Returns an `EVAL` command to which the caller adds the script's arguments.
pub(crate) fn script(source: &str, keys: &[String]) -> Cmd {
    let mut command = cmd("EVAL");
    command.arg(source).arg(keys.len()).arg(keys);
    command
}

/// Converts a Redis reply to `T`.
///
/// # Errors
/// Fails if the reply has an unexpected type.
pub(crate) fn parse_reply<T: FromRedisValue>(reply: Value) -> Result<T, StorageError> {
    ::redis::from_redis_value(reply).map_err(StorageError::new)
}

/// Returns whether Redis reported `code`. Redis 6 wraps the errors of a script in `ERR`.
fn has_code(error: &RedisError, code: &str) -> bool {
    error.code() == Some(code) || error.detail().is_some_and(|it| it.contains(&format!("-{code} ")))
}

fn to_storage_error(error: RedisError) -> StorageError {
    if error.kind() == ::redis::ErrorKind::AuthenticationFailed
        || ["NOAUTH", "WRONGPASS"].iter().any(|code| has_code(&error, code))
    {
        return StorageError::new(
            "the password is missing or wrong; put it in the URL, as in redis://:PASSWORD@HOST or \
             redis://USER:PASSWORD@HOST",
        );
    }
    if has_code(&error, "OOM") { StorageError::Full } else { StorageError::new(error) }
}

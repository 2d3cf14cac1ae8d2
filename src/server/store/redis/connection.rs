//! Blocking, pipelined calls to Redis. Each command in a pipeline gets its own result.
//!
//! Only the asynchronous clients of the library survive the loss of a cluster node, so all I/O runs
//! on one background thread.

use std::error::Error;
use std::io;
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;

use ::redis::cluster_routing::{Route, SingleNodeRoutingInfo, SlotAddr};
use ::redis::{Arg, Cmd, FromRedisValue, Pipeline, RedisError, RedisResult, Value, cmd};
use futures_util::FutureExt;
use futures_util::future::{join_all, try_join_all};
use tokio::runtime::{Builder, Handle};

use super::endpoint::{Endpoint, Link, Transport};
use super::scripts::WAIT_MARKER;
use super::url::{RedisUrl, missing_replicas};
use crate::StorageError;
use weir_runtime::clock::Clock;
use weir_runtime::crypto::tls_provider;
use weir_runtime::moment::Moment;
use weir_runtime::tasks::race;

/// Timeout for a small request. It leaves time for a second attempt within the 10 s for which an
/// update may wait.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(4);
/// Most bytes in one round trip, unless a single command is larger. Each multiple of it that a
/// request has adds a [`REPLY_TIMEOUT`].
pub(crate) const ROUND_TRIP_BYTES: usize = 512 << 10;
/// Time after a timeout during which queries fail immediately, so that callers do not each wait for
/// their own timeout.
const TIMEOUT_COOLDOWN: Duration = Duration::from_secs(1);

pub(crate) type Reply = Result<Value, StorageError>;

/// Commands for the primary that has `key`. The first one uses that key, so that a former primary of a Redis
/// Cluster redirects them all.
pub(crate) struct KeyedPipeline {
    pub key: String,
    pub commands: Vec<Cmd>,
}

/// A Redis connection that connects on demand, and again after a failure or a failover.
pub(crate) struct RedisConnection {
    endpoint: Arc<Endpoint>,
    link: Option<Link>,
    /// Timeout for a small request. A write waits half as long for the replicas.
    timeout: Duration,
    /// Time after a timeout during which queries fail immediately.
    cooldown: Duration,
    /// Whether the last request failed as a whole, so that `link` must be replaced.
    has_failed: bool,
    /// The number of links opened so far.
    pub connects: u64,
    clock: Clock,
    last_timeout: Option<Timeout>,
}

/// When a request timed out, and the endpoint's generation then.
#[derive(Clone, Copy)]
struct Timeout {
    time: Moment,
    generation: u64,
}

/// The replicas for which a request waits.
#[derive(Clone, Copy)]
struct Wait {
    replicas: u32,
    timeout: Duration,
}

impl Wait {
    fn command(self) -> Cmd {
        let mut command = cmd("WAIT");
        command.arg(self.replicas).arg(self.timeout.as_millis() as u64);
        command
    }
}

impl RedisConnection {
    /// Checks the deployment at `url`, and returns a connection to it.
    ///
    /// # Errors
    /// Fails if Redis is unreachable or unsupported, or if the URL of a cluster lacks `replicas`.
    pub(crate) fn open(url: RedisUrl) -> Result<Self, StorageError> {
        // This fails harmlessly if a crypto provider is already installed.
        let _ = Arc::unwrap_or_clone(tls_provider()).install_default();
        let (endpoint, info) = block_on(Endpoint::discover(url)).map_err(to_storage_error)?;
        info.check_supported()?;
        if endpoint.is_cluster && endpoint.url.replicas.is_none() {
            return Err(missing_replicas("Redis Cluster"));
        }
        Ok(Self::new(endpoint))
    }

    fn new(endpoint: Arc<Endpoint>) -> Self {
        Self {
            endpoint,
            link: None,
            timeout: REPLY_TIMEOUT,
            cooldown: TIMEOUT_COOLDOWN,
            has_failed: false,
            connects: 0,
            clock: Clock::system(),
            last_timeout: None,
        }
    }

    /// Returns a separate connection to the same Redis. It connects on first use.
    pub(crate) fn duplicate(&self) -> Self {
        Self::new(Arc::clone(&self.endpoint))
    }

    /// Returns a separate connection whose requests time out after `timeout`, and can be retried at once.
    pub(crate) fn duplicate_with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, cooldown: Duration::ZERO, ..self.duplicate() }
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
        self.run(commands, self.replicas())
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

    /// Sends `command` once. A timeout does not delay later queries.
    ///
    /// # Errors
    /// Fails unless it succeeds within `timeout`.
    pub(crate) fn query_within(&mut self, timeout: Duration, command: Cmd) -> Reply {
        let mut replies = self.send_once(timeout, |link| send(link, vec![command], None))?;
        replies.swap_remove(0).map_err(to_storage_error)
    }

    /// Sends each of `pipelines` once, and returns their replies. A timeout does not delay later queries.
    ///
    /// # Errors
    /// Fails unless all their primaries respond within `timeout`.
    pub(crate) fn query_primaries(
        &mut self,
        timeout: Duration,
        pipelines: Vec<KeyedPipeline>,
    ) -> Result<Vec<Vec<Reply>>, StorageError> {
        let results = self.send_once(timeout, |link| {
            try_join_all(
                pipelines.into_iter().map(|pipeline| send_to_primary(link.clone(), pipeline)),
            )
        })?;
        let to_replies = |results: Vec<RedisResult<Value>>| {
            results.into_iter().map(|result| result.map_err(to_storage_error)).collect()
        };
        Ok(results.into_iter().map(to_replies).collect())
    }

    fn send_once<T, Request>(
        &mut self,
        timeout: Duration,
        request: impl FnOnce(Link) -> Request,
    ) -> Result<T, StorageError>
    where
        T: Send + 'static,
        Request: Future<Output = RedisResult<T>> + Send + 'static,
    {
        let link = self.ensure_link().map_err(to_storage_error)?;
        let result = block_on(within(timeout, request(link)));
        // A cluster link learns that a silent node was replaced only by starting again.
        self.has_failed = result.is_err();
        result.map_err(to_storage_error)
    }

    /// Makes the node's other connections repeat their requests on new links. They may be waiting for
    /// a server or a socket that has gone silent.
    pub(crate) fn reset_others(&mut self) {
        self.endpoint.abandon_links();
        if let Some(link) = &mut self.link {
            link.generation += 1;
        }
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.endpoint.is_cluster
    }

    pub(crate) fn url(&self) -> &RedisUrl {
        &self.endpoint.url
    }

    fn replicas(&self) -> u32 {
        self.url().replicas.unwrap_or(0)
    }

    fn run(&mut self, mut commands: &[Cmd], replicas: u32) -> Result<Vec<Reply>, StorageError> {
        if self.is_cooling_down() {
            let reason =
                "Redis timed out less than a second ago; check that it is running and reachable";
            return Err(StorageError::Partitioned(reason.to_owned()));
        }

        let mut replies = vec![];
        while !commands.is_empty() {
            let (batch, rest) = commands.split_at(batch_len(commands));
            commands = rest;

            let results = self.round_trip_with_retry(batch, replicas).map_err(to_storage_error)?;
            replies.extend(results.into_iter().map(|result| result.map_err(to_storage_error)));
            if replicas > 0 {
                check_replicas(replies.pop().expect("WAIT has a reply"), replicas)?;
            }
        }
        Ok(replies)
    }

    fn is_cooling_down(&self) -> bool {
        self.last_timeout.is_some_and(|Timeout { time, generation }| {
            self.clock.now().since(time) < self.cooldown && generation == self.endpoint.generation()
        })
    }

    fn round_trip_with_retry(&mut self, batch: &[Cmd], replicas: u32) -> RoundTrip {
        let was_open = self.usable_link().is_some();
        let generation = self.endpoint.generation();
        let mut result = self.round_trip(batch, replicas);

        // The connection may have been closed while it was idle, or the primary has changed.
        let is_worth_retrying = was_open || generation != self.endpoint.generation();
        if is_worth_retrying && result.as_ref().is_err_and(|error| !error.is_timeout()) {
            result = self.round_trip(batch, replicas);
        }

        if result.as_ref().is_err_and(RedisError::is_timeout) {
            let time = self.clock.now();
            self.last_timeout = Some(Timeout { time, generation: self.endpoint.generation() });
        }
        result
    }

    fn usable_link(&self) -> Option<Link> {
        let is_current = |link: &Link| link.generation == self.endpoint.generation();
        self.link.clone().filter(|link| !self.has_failed && is_current(link))
    }

    fn ensure_link(&mut self) -> RedisResult<Link> {
        match self.usable_link() {
            Some(link) => Ok(link),
            None => self.reconnect(),
        }
    }

    fn round_trip(&mut self, batch: &[Cmd], replicas: u32) -> RoundTrip {
        let link = self.ensure_link()?;
        let bytes: usize = batch.iter().map(command_bytes).sum();
        let timeout = self.timeout * (1 + bytes / (2 * ROUND_TRIP_BYTES)) as u32;
        let wait = (replicas > 0).then_some(Wait { replicas, timeout: self.timeout / 2 });

        let request = race(self.aborted(link.generation), send(link, batch.to_vec(), wait));
        let replies = block_on(within(timeout, request));
        self.has_failed = replies.is_err();
        replies
    }

    fn reconnect(&mut self) -> RedisResult<Link> {
        let endpoint = Arc::clone(&self.endpoint);
        let timeout = self.timeout;
        let connect = async move { endpoint.connect(timeout).await };
        // A connection that finds a new primary abandons the earlier links itself, so it must win.
        let link = block_on(race(connect, self.aborted(self.endpoint.generation())))?;

        self.connects += 1;
        self.has_failed = false;
        Ok(self.link.insert(link).clone())
    }

    /// Returns a future that fails once the links of `generation` are abandoned.
    fn aborted<T>(&self, generation: u64) -> impl Future<Output = RedisResult<T>> + Send + use<T> {
        self.endpoint.abandoned(generation).map(|()| {
            let reason = "the connection to Redis was replaced during the request";
            Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason).into())
        })
    }
}

/// The result of each command, unless the request has failed as a whole.
type RoundTrip = RedisResult<Vec<RedisResult<Value>>>;

/// Sends `commands`, followed by `WAIT` if there are replicas to `wait` for. Fails as a whole if the
/// link does not lead to a working primary.
async fn send(link: Link, commands: Vec<Cmd>, wait: Option<Wait>) -> RoundTrip {
    let replies: Vec<RedisResult<Value>> = match link.transport {
        Transport::Primary(mut connection) => {
            let mut pipeline = Pipeline::new();
            let count = commands.len();
            for command in commands {
                pipeline.add_command(command);
            }
            if let Some(wait) = wait {
                pipeline.cmd("EVAL").arg(&*WAIT_MARKER).arg(1).arg("weir:wait");
                pipeline.add_command(wait.command());
            }

            let mut replies = connection.send_packed_commands(&pipeline, 0, pipeline.len()).await?;
            // Drop the reply to the marker, if there was one.
            replies.drain(count..replies.len().min(count + 1));
            replies.into_iter().map(Value::extract_error).collect()
        }
        Transport::Cluster(connection) if let Some(wait) = wait => {
            // A pipeline goes to one primary as a whole, so `WAIT` covers its command.
            let query = async |command: Cmd| {
                let mut pipeline = Pipeline::new();
                let key = wait_marker_key(&command);
                pipeline.add_command(command);
                pipeline.cmd("EVAL").arg(&*WAIT_MARKER).arg(1).arg(key).ignore();
                pipeline.add_command(wait.command());
                pipeline.query_async::<(Value, u32)>(&mut connection.clone()).await
            };
            let results = join_all(commands.into_iter().map(query)).await;

            // As on a single primary, the last reply is the number of replicas that have all writes.
            let acknowledged = results.iter().flatten().map(|(_, replicas)| *replicas);
            let fewest = acknowledged.min().unwrap_or(wait.replicas);
            let replies = results.into_iter().map(|result| result.map(|(reply, _)| reply));
            replies.chain([Ok(Value::Int(fewest.into()))]).collect()
        }
        Transport::Cluster(connection) => {
            let query = async |command: Cmd| command.query_async(&mut connection.clone()).await;
            join_all(commands.into_iter().map(query)).await
        }
    };
    check_link(replies)
}

/// Sends `pipeline` to its primary, and fails like [`send`].
async fn send_to_primary(link: Link, KeyedPipeline { key, commands }: KeyedPipeline) -> RoundTrip {
    let Transport::Cluster(mut connection) = link.transport else {
        return send(link, commands, None).await;
    };
    let count = commands.len();
    let mut pipeline = Pipeline::new();
    for command in commands {
        pipeline.add_command(command);
    }
    let primary = SingleNodeRoutingInfo::SpecificNode(Route::with_key(key, SlotAddr::Master));
    let replies = connection.route_pipeline(pipeline, 0, count, primary).await?;
    check_link(replies.into_iter().map(Value::extract_error).collect())
}

/// Fails if any of `replies` shows that its link does not lead to a working primary.
fn check_link(replies: Vec<RedisResult<Value>>) -> RoundTrip {
    let is_link_error = |error: &&RedisError| {
        error.is_io_error() || error.is_unrecoverable_error() || has_code(error, "READONLY")
    };
    match replies.iter().filter_map(|reply| reply.as_ref().err()).find(is_link_error) {
        Some(error) => Err(error.clone()),
        None => Ok(replies),
    }
}

/// Returns a key for [`WAIT_MARKER`] in the hash slot of the first key of `command`.
fn wait_marker_key(command: &Cmd) -> Vec<u8> {
    let argument = |index| {
        if let Some(Arg::Simple(bytes)) = command.args_iter().nth(index) { bytes } else { &[] }
    };
    // The keys of `EVAL` follow the script and their number.
    let key = argument(if argument(0) == b"EVAL" { 3 } else { 1 });

    // The slot depends only on the part in braces, if the key has one.
    let hash_tag = key.split(|byte| b"{}".contains(byte)).nth(1).unwrap_or(key);
    [b"weir:wait:{", hash_tag, b"}"].concat()
}

fn check_replicas(reply: Reply, replicas: u32) -> Result<(), StorageError> {
    let found = parse_reply::<u32>(reply?)?;
    if found < replicas {
        return Err(StorageError::Partitioned(format!(
            "only {found} of {replicas} Redis replicas acknowledged the write; check the replicas, \
             or lower `replicas` in the Redis URL"
        )));
    }
    Ok(())
}

/// Returns how many of `commands` fit into one round trip, but at least one.
fn batch_len(commands: &[Cmd]) -> usize {
    let mut bytes = 0;
    for (index, command) in commands.iter().enumerate() {
        bytes += command_bytes(command);
        if bytes > ROUND_TRIP_BYTES {
            return index.max(1);
        }
    }
    commands.len()
}

fn command_bytes(command: &Cmd) -> usize {
    command.args_iter().map(|arg| if let Arg::Simple(bytes) = arg { bytes.len() } else { 0 }).sum()
}

/// Runs `future` on the Redis thread, and waits for its result.
fn block_on<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> T {
    static RUNTIME: LazyLock<Handle> = LazyLock::new(|| {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a process can create an event loop at startup");
        let handle = runtime.handle().clone();
        let run = move || runtime.block_on(std::future::pending::<()>());
        std::thread::Builder::new()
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
    error.code() == Some(code)
        || error.detail().is_some_and(|detail| detail.contains(&format!("-{code} ")))
}

fn to_storage_error(error: RedisError) -> StorageError {
    if error.kind() == ::redis::ErrorKind::AuthenticationFailed
        || ["NOAUTH", "WRONGPASS"].iter().any(|code| has_code(&error, code))
    {
        return StorageError::new(
            "the password is missing or wrong; put it in the URL, as in redis://:PASSWORD@HOST or \
             redis://USER:PASSWORD@HOST, and pass that in WEIR_STORE",
        );
    }
    if has_code(&error, "NOPERM") {
        return StorageError::new(format!(
            "{error}; give the Redis user the ACL that the manual lists under \"A Redis user for \
             weir\". `accept_data_loss=true` waives only `+config|get`"
        ));
    }
    if error.to_string().contains("No such master") {
        return StorageError::new(
            "the Sentinels monitor no primary with the name in the URL; `SENTINEL MASTERS` lists \
             their names",
        );
    }
    if has_code(&error, "OOM") {
        StorageError::Full
    } else if is_transient(&error) {
        StorageError::Partitioned(error.to_string())
    } else {
        StorageError::new(error)
    }
}

/// Returns whether Redis is unreachable or not ready, as opposed to misconfigured.
fn is_transient(error: &RedisError) -> bool {
    // `MISCONF` means that Redis has failed to write to its disk. It ends with the next success.
    const CODES: [&str; 8] = [
        "BUSY",
        "CLUSTERDOWN",
        "LOADING",
        "MASTERDOWN",
        "MISCONF",
        "NOREPLICAS",
        "READONLY",
        "TRYAGAIN",
    ];

    // A failed TLS handshake is reported as invalid data.
    let source =
        error.source().and_then(|source| source.downcast_ref::<Arc<dyn Error + Send + Sync>>());
    let kind = source.and_then(|source| source.downcast_ref::<io::Error>()).map(io::Error::kind);
    let is_unreachable = error.is_io_error() && kind != Some(io::ErrorKind::InvalidData);

    is_unreachable
        || error.kind() == ::redis::ErrorKind::ClusterConnectionNotFound
        || CODES.iter().any(|code| has_code(error, code))
}

//! The persistence and clustering flags of `weir serve`, and the code that opens the store.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use rand::RngExt;
use rustix::system::uname;
use tokio::task::spawn_blocking;
use weir_policy::durability::Durability;
use weir_policy::formats::FORMATS;
use weir_policy::ids::{NodeId, PublicKey};
use weir_runtime::clock::Clock;
use weir_runtime::entropy::Entropy;
use weir_store::folder::FolderStorage;
use weir_store::redis::{NodeIdentity, RedisStorage, RedisUrl, check_recovery_folder};
use weir_store::{SessionLog, StorageError};

use crate::cli::address::parse_reachable;
use crate::cli::duration::{parse_lease, parse_limit};
use crate::cli::secret_url;
use crate::cli::serve::default_store::{DefaultStore, state_folder};

#[derive(Debug, Args)]
#[command(next_help_heading = "Persistence and clustering")]
pub(crate) struct PersistenceArguments {
    /// Store for live sessions: a directory, a Redis URL, or none
    ///
    /// The URL is redis://HOSTS, rediss://HOSTS or redis+sentinel://HOSTS/NAME. With Sentinel or
    /// Redis Cluster, append ?replicas=N. Redis must sync each write and evict nothing. Pass a URL
    /// with a password in WEIR_STORE
    /// [default: weir/PORT in $XDG_STATE_HOME or ~/.local/state; a new folder there with port 0]
    #[arg(long, value_name = "LOCATION", env = "WEIR_STORE", hide_env_values = true)]
    store: Option<OsString>,
    /// Folder in which a node saves the sessions that Redis has lost, for `weir restore`
    ///
    /// With Redis, the server does not start unless it can write there. Nodes can share the folder
    /// [default: weir/recovery in $XDG_STATE_HOME or ~/.local/state]
    #[arg(long, value_name = "FOLDER", env = "WEIR_RECOVERY_DIR")]
    recovery_dir: Option<PathBuf>,
    /// Backup to load into an empty store before the server becomes ready
    ///
    /// A store that already has its sessions is left unchanged. With any other store, the server
    /// does not start
    #[arg(long, value_name = "FILE", env = "WEIR_RESTORE")]
    pub restore: Option<PathBuf>,
    /// Address at which other nodes reach this node [default: the listen address or, if that is a
    /// wildcard, the local address used to reach Redis]
    #[arg(long, value_name = "ADDRESS", env = "WEIR_ADVERTISE", value_parser = parse_reachable)]
    advertise: Option<SocketAddr>,
    /// Name of this node in statuses, logs, alerts and spans. A validator has its name in the
    /// validator list [default: HOST:PORT]
    #[arg(long, value_name = "NAME", env = "WEIR_NODE_NAME", value_parser = parse_node_name, conflicts_with = "validator_key")]
    pub node_name: Option<String>,
    /// Lease duration: if a node does not renew its lease within this time, other nodes take over
    /// its sessions
    #[arg(long, value_name = "DURATION", default_value = "500ms", value_parser = parse_lease, env = "WEIR_LEASE")]
    lease: Duration,
    /// Durability mode: sync persists an update before acknowledging it; interval persists it
    /// within --durability-interval afterward [default: sync]
    #[arg(long, value_name = "MODE", env = "WEIR_DURABILITY")]
    durability: Option<DurabilityMode>,
    /// Maximum time between acknowledging an update and persisting it. Selects interval mode, in
    /// which a crash can lose acknowledged updates [default: 50ms in that mode]
    #[arg(long, value_name = "DURATION", value_parser = parse_limit, env = "WEIR_DURABILITY_INTERVAL")]
    durability_interval: Option<Duration>,
    /// Time that a restored session waits for the subscriber that opened it to reconnect
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_limit, env = "WEIR_LINGER")]
    pub linger: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum DurabilityMode {
    Sync,
    Interval,
}

const DEFAULT_DURABILITY_INTERVAL: Duration = Duration::from_millis(50);

fn parse_node_name(text: &str) -> Result<String, &'static str> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "_-.:".contains(letter);
    if (1..=64).contains(&text.len()) && text.chars().all(is_allowed) {
        Ok(text.to_owned())
    } else {
        Err("expected 1 to 64 letters, digits, `_`, `-`, `.` or `:`")
    }
}

impl PersistenceArguments {
    /// Returns the durability mode, or a message if its two flags contradict each other.
    pub(crate) fn durability(&self) -> Result<Durability, &'static str> {
        match (self.durability, self.durability_interval) {
            (None | Some(DurabilityMode::Sync), None) => Ok(Durability::Sync),
            (None | Some(DurabilityMode::Interval), interval) => {
                Ok(Durability::Interval(interval.unwrap_or(DEFAULT_DURABILITY_INTERVAL)))
            }
            (Some(DurabilityMode::Sync), Some(_)) => Err(
                "--durability-interval (WEIR_DURABILITY_INTERVAL) has no effect with --durability \
                 sync; remove it, or pass --durability interval",
            ),
        }
    }

    /// Opens the store given by `--store`, or else `default_store`.
    /// Logs which store that is. Returns `None` for `--store none`.
    ///
    /// In Redis, the markers of deleted sessions expire shortly after `max_duration`. Other nodes learn this node's
    /// `name`, its address (derived from `bound`, unless `--advertise` is set), whether it uses HTTPS
    /// (`is_encrypted`), and the public `key` of its node-to-node TLS connections.
    ///
    /// # Errors
    /// Prints the error if the store is invalid or cannot be opened, unless Redis may become available.
    pub(crate) fn open_storage(
        &self,
        name: Option<&str>,
        default_store: &mut DefaultStore,
        bound: SocketAddr,
        is_encrypted: bool,
        key: PublicKey,
        max_duration: Duration,
    ) -> Result<Option<Box<dyn SessionLog>>, OpenError> {
        let Some(store) = &self.store else { return open_default_folder(default_store).map(Some) };

        secret_url::check("--store", "WEIR_STORE", store.to_str()).map_err(|error| {
            errln!("weir: {error}");
            OpenError::Fatal
        })?;

        match store.to_str() {
            Some("none") => {
                tracing::info!(event = "store", "store: none, so sessions end with this process");
                return Ok(None);
            }
            Some(address) if address.contains("://") && !RedisUrl::is_supported(address) => {
                // The rest of the URL may contain a password.
                let scheme = address.split(':').next().unwrap_or_default();
                errln!(
                    "weir: unsupported store {scheme}://…; expected a directory, redis://HOST, \
                     rediss://HOST or redis+sentinel://HOST/NAME"
                );
                return Err(OpenError::Fatal);
            }
            Some(address) if RedisUrl::is_supported(address) => {
                let advertised = self
                    .advertise
                    .unwrap_or_else(|| NodeIdentity::advertised_address(address, bound));
                let identity = NodeIdentity {
                    name: name.map_or_else(|| advertised.to_string(), str::to_owned),
                    address: advertised,
                    is_encrypted,
                    host: uname().nodename().to_string_lossy().into_owned(),
                    run: Entropy::system(NodeId(0)).stream("run").random(),
                    lease: self.lease,
                    key,
                    formats: FORMATS,
                };

                let copies = self.prepare_recovery_folder(identity.run).map_err(|error| {
                    errln!("weir: no folder for the sessions that Redis may lose: {error}");
                    errln!("hint: choose a writable one with --recovery-dir");
                    OpenError::Fatal
                })?;
                return open_redis(address, max_duration, identity, copies).map(Some);
            }
            Some(text) if text.contains([':', '@']) && !text.starts_with(['/', '.']) => {
                errln!("weir: --store looks like a malformed URL; expected redis://HOST:PORT");
                errln!("hint: if it is a directory, write it with a leading ./");
                return Err(OpenError::Fatal);
            }
            _ => {}
        }

        open_folder(Path::new(store)).map(Some)
    }

    /// Returns the absolute path of `--recovery-dir` or its default, once this `run` has written there.
    fn prepare_recovery_folder(&self, run: u64) -> Result<PathBuf, String> {
        let folder = match &self.recovery_dir {
            Some(folder) => std::path::absolute(folder).map_err(|error| error.to_string())?,
            None => state_folder()?.join("recovery"),
        };
        check_recovery_folder(&folder, run).map_err(|error| format!("cannot write {error}"))?;
        Ok(folder)
    }
}

fn open_redis(
    url: &str,
    max_duration: Duration,
    identity: NodeIdentity,
    copies: PathBuf,
) -> Result<Box<dyn SessionLog>, OpenError> {
    match RedisStorage::open(url, max_duration + REDIS_GRACE, identity, copies) {
        Ok(storage) => {
            let location = RedisUrl::parse(url).expect("the store has parsed this URL");
            tracing::info!(event = "store", "store: {location}");
            Ok(Box::new(storage))
        }
        Err(StorageError::Partitioned(reason)) => {
            Err(OpenError::Unavailable { url: url.to_owned(), reason })
        }
        Err(error) => {
            errln!("weir: cannot open the store in Redis: {error}");
            Err(OpenError::Fatal)
        }
    }
}

fn open_default_folder(store: &mut DefaultStore) -> Result<Box<dyn SessionLog>, OpenError> {
    let path = store.choose_folder().map_err(|error| {
        errln!("weir: cannot open the default store: {error}");
        errln!("{STORE_HINT}");
        OpenError::Fatal
    })?;
    open_folder(&path)
}

fn open_folder(path: &Path) -> Result<Box<dyn SessionLog>, OpenError> {
    let location = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let storage = FolderStorage::open(path).map_err(|error| {
        errln!("weir: cannot open the store in {}: {error}", path.display());
        errln!("{STORE_HINT}");
        OpenError::Fatal
    })?;
    tracing::info!(event = "store", "store: {}", location.display());
    Ok(Box::new(storage))
}

const STORE_HINT: &str = "hint: fix that cause to keep the store's sessions, or start without them: choose another location \
     with --store, or disable persistence with --store none";

/// Why the store could not be opened.
pub(crate) enum OpenError {
    /// The error has been printed.
    Fatal,
    /// The Redis at `url` is unreachable or loading, or lacks the replicas that writes wait for.
    Unavailable { url: String, reason: String },
}

/// Interval at which a starting server checks whether Redis has become available.
const REDIS_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until the Redis at `url` is worth opening again, and logs each new `reason` why it is not.
pub(crate) async fn wait_for_redis(url: String, mut reason: String) {
    loop {
        tracing::warn!(event = "waiting_for_store", "waiting for Redis: {reason}");
        reason = loop {
            Clock::system().sleep(REDIS_POLL_INTERVAL).await;
            let url = url.clone();
            match spawn_blocking(move || RedisStorage::check_available(&url)).await {
                Ok(Err(StorageError::Partitioned(latest))) if latest == reason => {}
                Ok(Err(StorageError::Partitioned(latest))) => break latest,
                Ok(_) | Err(_) => return,
            }
        };
    }
}

/// Time by which expiring Redis keys outlive the maximum session duration.
const REDIS_GRACE: Duration = Duration::from_secs(600);

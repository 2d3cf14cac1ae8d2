//! Where live sessions are kept, as the flags of the server say.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};
use rand::RngExt;
use rustix::system::uname;

use crate::cli::address::parse_reachable;
use crate::cli::duration::{parse_lease, parse_limit};
use crate::ids::{NodeId, PublicKey};
use crate::policy::durability::Durability;
use crate::runtime::entropy::Entropy;
use crate::runtime::storage::folder::FolderStorage;
use crate::runtime::storage::redis::{NodeIdentity, RedisStorage};
use crate::runtime::storage::{Storage, StorageError};

#[derive(Debug, Args)]
#[command(next_help_heading = "Sessions that outlast the server")]
pub struct PersistenceArguments {
    /// Where live sessions are kept: a folder, a Redis (redis://HOST, rediss://HOST), or none [default:
    /// weir/PORT in $XDG_STATE_HOME or ~/.local/state; none with port 0]
    #[arg(long, value_name = "WHERE", env = "WEIR_STORE", hide_env_values = true)]
    store: Option<OsString>,
    /// Where the other servers that share its Redis reach this one [default: the address that it listens at, or
    /// from which it reaches the Redis]
    #[arg(long, value_name = "ADDRESS", env = "WEIR_ADVERTISE", value_parser = parse_reachable)]
    advertise: Option<SocketAddr>,
    /// Servers that share a Redis take over the sessions of one that has not been heard of for this long
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = parse_lease, env = "WEIR_LEASE")]
    lease: Duration,
    /// When a change is kept: before it is acknowledged, or within the interval after it
    #[arg(long, value_name = "WHEN", default_value = "interval", env = "WEIR_DURABILITY")]
    durability: DurabilityMode,
    /// How long a change may be acknowledged and not kept
    #[arg(long, value_name = "DURATION", default_value = "50ms", value_parser = parse_limit, env = "WEIR_DURABILITY_INTERVAL")]
    durability_interval: Duration,
    /// How long a restored session that was opened by its listener waits for it to come back
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_limit, env = "WEIR_LINGER")]
    pub linger: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum DurabilityMode {
    Sync,
    Interval,
}

impl PersistenceArguments {
    pub fn durability(&self) -> Durability {
        match self.durability {
            DurabilityMode::Sync => Durability::Sync,
            DurabilityMode::Interval => Durability::Interval(self.durability_interval),
        }
    }

    /// Opens what was named, or the folder of the `port` that was asked for. Sessions of `max_duration` are not kept for
    /// much longer. The server is bound at `bound`, may speak HTTPS there, and shows `key` to other servers.
    ///
    /// # Errors
    /// What was named cannot be had.
    pub fn open_storage(
        &self,
        port: u16,
        bound: SocketAddr,
        is_encrypted: bool,
        key: PublicKey,
        max_duration: Duration,
    ) -> Result<Option<Box<dyn Storage>>, ExitCode> {
        let Some(store) = &self.store else { return Ok(default_storage(port)) };
        let is_redis =
            |address: &&str| ["redis:", "rediss:"].iter().any(|scheme| address.starts_with(scheme));
        let (opened, location): (Result<Box<dyn Storage>, StorageError>, _) = match store.to_str() {
            Some("none") => return Ok(None),
            Some(address) if address.contains("://") && !is_redis(&address) => {
                errln!(
                    "weir: sessions cannot be kept at {address}: a folder, redis://HOST or rediss://HOST"
                );
                return Err(ExitCode::from(2));
            }
            Some(address) if is_redis(&address) => {
                let identity = NodeIdentity {
                    address: self
                        .advertise
                        .unwrap_or_else(|| NodeIdentity::advertised_address(address, bound)),
                    is_encrypted,
                    host: uname().nodename().to_string_lossy().into_owned(),
                    run: Entropy::system(NodeId(0)).stream("run").random(),
                    lease: self.lease,
                    key,
                };
                let opened = RedisStorage::open(address, max_duration + REDIS_GRACE, identity);
                (opened.map(|storage| Box::new(storage) as _), "that Redis".to_owned())
            }
            _ => {
                let path = PathBuf::from(store);
                let opened = FolderStorage::open(&path);
                (opened.map(|storage| Box::new(storage) as _), path.display().to_string())
            }
        };
        opened.map(Some).map_err(|error| {
            errln!("weir: sessions cannot be kept in {location}: {error}");
            errln!("      name another place with --store, or --store none");
            ExitCode::from(2)
        })
    }
}

/// How much longer than a session its keys are in Redis: enough to restart a server.
const REDIS_GRACE: Duration = Duration::from_secs(600);

/// Nobody asked for it, so where it cannot be had sessions end with the server, as is said.
fn default_storage(port: u16) -> Option<Box<dyn Storage>> {
    let path = default_path(port)?;
    match FolderStorage::open(&path) {
        Ok(storage) => Some(Box::new(storage)),
        Err(error) => {
            errln!(
                "weir: warning: sessions end with this server, for they cannot be kept in {}: \
                 {error}; name a place with --store",
                path.display()
            );
            None
        }
    }
}

/// A server on any free port has no place that the next one would find again.
fn default_path(port: u16) -> Option<PathBuf> {
    let env_var = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let state = env_var("XDG_STATE_HOME").map(PathBuf::from);
    let state = state.or_else(|| Some(PathBuf::from(env_var("HOME")?).join(".local/state")));
    state.filter(|_| port != 0).map(|state| state.join(format!("weir/{port}")))
}

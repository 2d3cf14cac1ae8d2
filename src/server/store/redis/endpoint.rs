//! Finding the current primary: at a fixed address or name, through Sentinel, or in a Redis Cluster.
//!
//! The client library follows a cluster's topology. This module makes all
//! connections of a node agree on one primary, because a lease in one server proves nothing about
//! the data in another.
//!
//! A *link* is an open connection. Each belongs to the *generation* in which it was opened. When the
//! primary is found to be replaced, the generation advances, which abandons all earlier links.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use ::redis::aio::MultiplexedConnection;
use ::redis::cluster::ClusterClient;
use ::redis::cluster_async::ClusterConnection;
use ::redis::{
    AsyncConnectionConfig, Client, ConnectionAddr, ConnectionInfo, RedisResult, Value, cmd,
    from_redis_value,
};
use futures_util::future::join_all;
use tokio::sync::watch;

use super::connection::{REPLY_TIMEOUT, within};
use super::sentinels::{NamedPrimary, Sentinel};
use super::server_info::ServerInfo;
use super::url::{RedisUrl, SentinelService};

/// Timeout for connecting to one host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which each Sentinel is asked.
const SENTINEL_PERIOD: Duration = Duration::from_millis(200);
/// How often the cluster client follows a redirection or reconnects for one command.
const CLUSTER_RETRIES: u32 = 3;

/// A Redis deployment, shared by all connections of a node.
pub(crate) struct Endpoint {
    pub url: RedisUrl,
    pub is_cluster: bool,
    /// The servers that the latest connection learned of: the nodes of a cluster, or the primary
    /// that a replica named. They are tried in addition to the URL's hosts, which may be gone by
    /// then.
    learned: Mutex<Vec<ConnectionInfo>>,
    /// The last reply of each Sentinel, or `None` if it has failed.
    named: Mutex<Vec<Option<NamedPrimary>>>,
    /// The primary that the latest connection reached.
    primary: Mutex<Option<KnownPrimary>>,
    /// The number of times that a primary was found to be replaced.
    generation: watch::Sender<u64>,
}

struct KnownPrimary {
    address: ConnectionAddr,
    /// Changes when the server restarts.
    run_id: String,
}

/// An open connection. Clones share its socket.
#[derive(Clone)]
pub(crate) struct Link {
    pub transport: Transport,
    /// The endpoint's generation when the connection was opened.
    pub generation: u64,
}

#[derive(Clone)]
pub(crate) enum Transport {
    Primary(MultiplexedConnection),
    Cluster(ClusterConnection),
}

impl Endpoint {
    /// Reaches any of the hosts to find out what kind of deployment it belongs to.
    pub(crate) async fn discover(url: RedisUrl) -> RedisResult<(Arc<Self>, ServerInfo)> {
        let mut sentinels = vec![];
        if let Some(service) = &url.sentinel {
            let hosts = url.hosts.iter().cloned();
            sentinels.extend(hosts.map(|host| Sentinel::new(host, &service.name)));
        }
        let replies = join_all(sentinels.iter_mut().map(Sentinel::ask)).await;
        if replies.iter().all(Result::is_err) {
            // A Sentinel that responds with an error explains more than one that is down.
            let errors = replies.iter().filter_map(|reply| reply.as_ref().err());
            if let Some(error) = errors.min_by_key(|error| error.is_io_error()) {
                return Err(error.clone());
            }
        }

        let mut endpoint = Self {
            url,
            is_cluster: false,
            learned: Mutex::default(),
            named: Mutex::new(replies.into_iter().map(Result::ok).collect()),
            primary: Mutex::default(),
            generation: watch::Sender::default(),
        };
        let info = endpoint.find_primary(CONNECT_TIMEOUT).await?.info;
        endpoint.is_cluster = info.is_cluster();

        let endpoint = Arc::new(endpoint);
        for (index, sentinel) in sentinels.into_iter().enumerate() {
            tokio::spawn(watch_sentinel(Arc::downgrade(&endpoint), index, sentinel));
        }
        Ok((endpoint, info))
    }

    /// Opens a link, and waits at most `timeout` for each host.
    pub(crate) async fn connect(&self, timeout: Duration) -> RedisResult<Link> {
        if self.is_cluster {
            let generation = self.generation();
            // The client connects to every server, and waits for a silent one more than once.
            let opened = open_cluster(self.hosts(), CONNECT_TIMEOUT.min(timeout / 4));
            let (connection, nodes) = within(REPLY_TIMEOUT, opened).await?;
            self.learn(nodes);
            return Ok(Link { transport: Transport::Cluster(connection), generation });
        }

        let Connected { connection, address, info } =
            self.find_primary(timeout.min(CONNECT_TIMEOUT)).await?;
        if self.url.sentinel.is_none() {
            self.learn(vec![address.clone()]);
        }

        let mut primary = self.primary();
        let previous = primary.replace(KnownPrimary { address, run_id: info.run_id().to_owned() });
        if previous.is_some_and(|previous| previous.run_id != info.run_id()) {
            self.abandon_links();
        }
        Ok(Link { transport: Transport::Primary(connection), generation: self.generation() })
    }

    /// Connects to the primary that the Sentinels name. Without Sentinels, connects through the first
    /// host that leads to a primary, or to any node of a cluster.
    async fn find_primary(&self, timeout: Duration) -> RedisResult<Connected> {
        if let Some(service) = &self.url.sentinel {
            let primary = self.named_primary(service).ok_or_else(|| {
                io::Error::new(io::ErrorKind::NotConnected, "no Sentinel is reachable")
            })?;
            let connected = open(primary, timeout).await?;
            if connected.info.primary().is_some() {
                let reason = "the server that the Sentinels name is a replica";
                return Err(io::Error::new(io::ErrorKind::NotConnected, reason).into());
            }
            return Ok(connected);
        }

        let hosts = self.hosts();
        let (last, others) = hosts.split_last().expect("a URL has a host");
        for host in others {
            if let Ok(connected) = follow_replica(host, timeout).await {
                return Ok(connected);
            }
        }
        follow_replica(last, timeout).await
    }

    /// Returns the hosts to try, beginning with the latest primary.
    fn hosts(&self) -> Vec<ConnectionInfo> {
        let mut hosts = [self.url.hosts.clone(), self.learned().clone()].concat();
        if let Some(latest) = &*self.primary() {
            hosts.sort_by_key(|host| *host.addr() != latest.address);
        }
        hosts
    }

    /// Returns the primary according to the Sentinel that knows of the latest failover.
    fn named_primary(&self, service: &SentinelService) -> Option<ConnectionInfo> {
        let latest = self.named().iter().flatten().max()?.address.clone();
        let address = relocate(service.template.addr().clone(), latest);
        Some(service.template.clone().set_addr(address))
    }

    pub(crate) fn generation(&self) -> u64 {
        *self.generation.borrow()
    }

    /// Returns a future that resolves once the links of generation `opened_in` are abandoned.
    pub(crate) fn abandoned(&self, opened_in: u64) -> impl Future<Output = ()> + Send + use<> {
        let mut current = self.generation.subscribe();
        async move { drop(current.wait_for(|generation| *generation != opened_in).await) }
    }

    /// Makes all connections open a new link, and abort the requests on their old one.
    pub(crate) fn abandon_links(&self) {
        self.generation.send_modify(|generation| *generation += 1);
    }

    /// Replaces the learned servers with those of `addresses` that the URL does not list.
    fn learn(&self, addresses: Vec<ConnectionAddr>) {
        let hosts = &self.url.hosts;
        let unlisted =
            addresses.into_iter().filter(|address| hosts.iter().all(|host| host.addr() != address));
        *self.learned() = unlisted.map(|address| hosts[0].clone().set_addr(address)).collect();
    }

    fn learned(&self) -> MutexGuard<'_, Vec<ConnectionInfo>> {
        self.learned.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn named(&self) -> MutexGuard<'_, Vec<Option<NamedPrimary>>> {
        self.named.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn primary(&self) -> MutexGuard<'_, Option<KnownPrimary>> {
        self.primary.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A new connection to one server.
struct Connected {
    connection: MultiplexedConnection,
    address: ConnectionAddr,
    info: ServerInfo,
}

/// Connects to `host` or, if a failover has made it a replica, to its primary.
async fn follow_replica(host: &ConnectionInfo, timeout: Duration) -> RedisResult<Connected> {
    let connected = open(host.clone(), timeout).await?;
    if !connected.info.is_cluster()
        && let Some(primary) = connected.info.primary()
    {
        let address = relocate(connected.address.clone(), primary);
        return open(host.clone().set_addr(address), timeout).await;
    }
    Ok(connected)
}

/// Returns `address` with another host and port, and the same TLS settings.
fn relocate(mut address: ConnectionAddr, to: (String, u16)) -> ConnectionAddr {
    if let ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } =
        &mut address
    {
        (*host, *port) = to;
    }
    address
}

/// Connects to a cluster through any of `seeds`. Also returns the addresses of its nodes.
async fn open_cluster(
    seeds: Vec<ConnectionInfo>,
    timeout_per_server: Duration,
) -> RedisResult<(ClusterConnection, Vec<ConnectionAddr>)> {
    let template = seeds[0].addr().clone();
    let builder = ClusterClient::builder(seeds)
        .connection_timeout(timeout_per_server)
        .retries(CLUSTER_RETRIES)
        .min_retry_wait(10)
        .max_retry_wait(100);
    let mut connection = builder.build()?.get_async_connection().await?;
    // Each range is its first and last slot, followed by its nodes as host, port and more.
    let ranges: Vec<Vec<Value>> = cmd("CLUSTER").arg("SLOTS").query_async(&mut connection).await?;
    let nodes = ranges.iter().flatten().filter_map(|node| {
        let host_and_port = node.as_sequence()?.get(..2)?.to_vec();
        from_redis_value(Value::Array(host_and_port)).ok()
    });
    let nodes: BTreeSet<(String, u16)> = nodes.collect();
    Ok((connection, nodes.into_iter().map(|node| relocate(template.clone(), node)).collect()))
}

async fn open(host: ConnectionInfo, timeout: Duration) -> RedisResult<Connected> {
    let address = host.addr().clone();
    within(timeout, async {
        let mut connection = open_connection(host).await?;
        let info = ServerInfo(cmd("INFO").query_async(&mut connection).await?);
        Ok(Connected { connection, address, info })
    })
    .await
}

/// Connects without any timeout. Callers set their own, which depend on the size of a request.
pub(super) async fn open_connection(host: ConnectionInfo) -> RedisResult<MultiplexedConnection> {
    let config =
        AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    Client::open(host)?.get_multiplexed_async_connection_with_config(&config).await
}

/// Follows the Sentinel with the given `index`, and abandons the primary as soon as another is named.
/// The former primary accepts writes for several more seconds, and then discards them.
#[expect(clippy::disallowed_methods, reason = "Redis is never used under virtual time")]
async fn watch_sentinel(endpoint: Weak<Endpoint>, index: usize, mut sentinel: Sentinel) {
    loop {
        tokio::time::sleep(SENTINEL_PERIOD).await;
        let reply = sentinel.ask().await;
        let Some(endpoint) = endpoint.upgrade() else { return };
        let Some(service) = &endpoint.url.sentinel else { return };

        endpoint.named()[index] = reply.ok();
        let Some(named) = endpoint.named_primary(service) else { continue };
        let replaced = endpoint.primary().take_if(|primary| primary.address != *named.addr());
        if replaced.is_some() {
            endpoint.abandon_links();
        }
    }
}

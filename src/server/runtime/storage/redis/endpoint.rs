//! Finding the current primary: at a fixed address or name, through Sentinel, or in a Redis Cluster.
//!
//! The client library asks the Sentinels and follows a cluster's topology. This module makes all
//! connections of a node agree on one primary, because a lease in one server proves nothing about
//! the data in another.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use ::redis::aio::MultiplexedConnection;
use ::redis::cluster::ClusterClient;
use ::redis::cluster_async::ClusterConnection;
use ::redis::sentinel::{Sentinel, SentinelNodeConnectionInfo};
use ::redis::{
    AsyncConnectionConfig, Client, ConnectionAddr, ConnectionInfo, RedisResult, TlsMode, Value,
    cmd, from_redis_value,
};
use tokio::sync::watch;

use super::connection::{REPLY_TIMEOUT, within};
use super::server_info::ServerInfo;
use super::url::{RedisUrl, SentinelService};

/// Timeout for connecting to one host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for asking one Sentinel, and the interval at which they are asked.
const SENTINEL_PERIOD: Duration = Duration::from_secs(1);
/// How often the cluster client follows a redirection or reconnects for one command.
const CLUSTER_RETRIES: u32 = 3;

/// A Redis deployment, shared by all connections of a node.
pub(crate) struct Endpoint {
    pub url: RedisUrl,
    is_cluster: bool,
    /// The servers that the latest connection learned of: the nodes of a cluster, or the primary
    /// that a replica named. They are tried in addition to the URL's hosts, which may be gone by
    /// then.
    learned: Mutex<Vec<ConnectionInfo>>,

    /// The address and run ID of the primary that the latest connection reached.
    primary: Mutex<Option<(ConnectionAddr, String)>>,
    /// The number of times that a primary was found to be replaced.
    generation: watch::Sender<u64>,
}

/// An open connection. Clones share its socket.
#[derive(Clone)]
pub(crate) struct Link {
    pub transport: Transport,
    /// The endpoint's generation when the connection was opened.
    generation: u64,
}

#[derive(Clone)]
pub(crate) enum Transport {
    Primary { connection: MultiplexedConnection, run_id: String },
    Cluster(ClusterConnection),
}

impl Endpoint {
    /// Reaches any of the hosts to find out what kind of deployment it belongs to.
    pub(crate) async fn discover(url: RedisUrl) -> RedisResult<(Arc<Self>, ServerInfo)> {
        let (_, _, info) = find_primary(&url.hosts, url.sentinel.as_ref()).await?;
        let (learned, primary, generation) = Default::default();
        let endpoint =
            Arc::new(Self { url, is_cluster: info.is_cluster(), learned, primary, generation });
        if endpoint.url.sentinel.is_some() {
            tokio::spawn(watch_sentinels(Arc::downgrade(&endpoint)));
        }
        Ok((endpoint, info))
    }

    pub(crate) async fn connect(&self) -> RedisResult<Link> {
        let hosts = [self.url.hosts.clone(), self.learned().clone()].concat();
        if self.is_cluster {
            let generation = *self.generation.borrow();
            let (connection, nodes) = within(REPLY_TIMEOUT, open_cluster(hosts)).await?;
            self.learn(nodes);
            return Ok(Link { transport: Transport::Cluster(connection), generation });
        }
        let (connection, address, info) = find_primary(&hosts, self.url.sentinel.as_ref()).await?;
        if self.url.sentinel.is_none() {
            self.learn(vec![address.clone()]);
        }
        let mut primary = self.primary();
        let run_id = info.run_id().to_owned();
        let previous = primary.replace((address, run_id.clone()));
        if previous.is_some_and(|(_, previous)| previous != run_id) {
            self.abandon_links();
        }
        let generation = *self.generation.borrow();
        Ok(Link { transport: Transport::Primary { connection, run_id }, generation })
    }

    /// Returns whether `link` leads to the primary, as far as this node knows.
    pub(crate) fn is_current(&self, link: &Link) -> bool {
        link.generation == *self.generation.borrow()
    }

    /// Returns a future that resolves once `link` is no longer current.
    pub(crate) fn abandoned(&self, link: &Link) -> impl Future<Output = ()> + Send + use<> {
        let mut current = self.generation.subscribe();
        let opened_in = link.generation;
        async move { drop(current.wait_for(|generation| *generation != opened_in).await) }
    }

    /// Makes all connections open a new link, and abort the requests on their old one.
    pub(crate) fn abandon_links(&self) {
        self.generation.send_modify(|generation| *generation += 1);
    }

    fn learn(&self, addresses: Vec<ConnectionAddr>) {
        let hosts = &self.url.hosts;
        let unlisted =
            addresses.into_iter().filter(|it| hosts.iter().all(|host| host.addr() != it));
        *self.learned() = unlisted.map(|address| hosts[0].clone().set_addr(address)).collect();
    }

    fn learned(&self) -> MutexGuard<'_, Vec<ConnectionInfo>> {
        self.learned.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn primary(&self) -> MutexGuard<'_, Option<(ConnectionAddr, String)>> {
        self.primary.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

type Connected = (MultiplexedConnection, ConnectionAddr, ServerInfo);

/// Connects through the first host that leads to a primary, or to any node of a cluster.
async fn find_primary(
    hosts: &[ConnectionInfo],
    sentinel: Option<&SentinelService>,
) -> RedisResult<Connected> {
    let connect = async |host: &ConnectionInfo| match sentinel {
        Some(service) => open(ask_sentinel(host, service).await?).await,
        None => follow_replica(host).await,
    };
    let (last, others) = hosts.split_last().expect("a URL has a host");
    for host in others {
        if let Ok(connected) = connect(host).await {
            return Ok(connected);
        }
    }
    connect(last).await
}

/// Connects to `host` or, if a failover has made it a replica, to its primary.
async fn follow_replica(host: &ConnectionInfo) -> RedisResult<Connected> {
    let (connection, address, info) = open(host.clone()).await?;
    let Some(primary) = info.primary().filter(|_| !info.is_cluster()) else {
        return Ok((connection, address, info));
    };
    open(host.clone().set_addr(relocate(address, primary))).await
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
) -> RedisResult<(ClusterConnection, Vec<ConnectionAddr>)> {
    let template = seeds[0].addr().clone();
    let builder = ClusterClient::builder(seeds)
        .connection_timeout(CONNECT_TIMEOUT)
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

async fn open(host: ConnectionInfo) -> RedisResult<Connected> {
    let address = host.addr().clone();
    // Callers set their own timeouts, which depend on the size of a request.
    let config =
        AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    within(CONNECT_TIMEOUT, async {
        let client = Client::open(host)?;
        let mut connection = client.get_multiplexed_async_connection_with_config(&config).await?;
        let info = ServerInfo(cmd("INFO").query_async(&mut connection).await?);
        Ok((connection, address, info))
    })
    .await
}

/// Returns the primary that the Sentinel at `host` names.
async fn ask_sentinel(
    host: &ConnectionInfo,
    service: &SentinelService,
) -> RedisResult<ConnectionInfo> {
    let mut settings = SentinelNodeConnectionInfo::default()
        .set_redis_connection_info(service.template.redis_settings().clone());
    if matches!(service.template.addr(), ConnectionAddr::TcpTls { .. }) {
        settings = settings.set_tls_mode(TlsMode::Secure);
    }
    let mut sentinel = Sentinel::build(vec![host.clone()])?;
    let client = within(SENTINEL_PERIOD, sentinel.async_master_for(&service.name, Some(&settings)));
    Ok(client.await?.get_connection_info().clone())
}

/// Abandons the primary as soon as a Sentinel names another. The former primary accepts writes for
/// several more seconds, and then discards them.
#[expect(clippy::disallowed_methods, reason = "Redis is never used under virtual time")]
async fn watch_sentinels(endpoint: Weak<Endpoint>) {
    loop {
        tokio::time::sleep(SENTINEL_PERIOD).await;
        let Some(endpoint) = endpoint.upgrade() else { return };
        let Some(service) = &endpoint.url.sentinel else { return };
        for host in &endpoint.url.hosts {
            if let Ok(named) = ask_sentinel(host, service).await {
                let mut primary = endpoint.primary();
                if primary.take_if(|(address, _)| address != named.addr()).is_some() {
                    endpoint.abandon_links();
                }
                break;
            }
        }
    }
}

//! A TCP proxy at a node's advertised address. Other nodes connect through it, so that tests can
//! create network partitions. In front of Redis, it slows the link down.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock, Weak};
use std::time::Duration;

use socket2::SockRef;
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;

/// How a partition affects the connections that one process opens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PartitionMode {
    /// No data is delivered until the partition heals.
    Blackhole,
    /// Requests are delivered, but responses are held until the partition heals.
    HoldResponses,
    /// A connection is closed as soon as it carries data.
    Disconnect,
}

/// The processes whose connections a partition affects, by PID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Sources {
    Only(Vec<u32>),
    AllBut(Vec<u32>),
}

/// A proxy in front of one node. Its port refuses connections after it is dropped.
pub(crate) struct Proxy {
    listener: TcpListener,
    gate: Arc<Gate>,
}

#[derive(Clone, PartialEq, Eq)]
struct Partition {
    sources: Sources,
    mode: PartitionMode,
}

/// The state that a proxy shares with its threads. All data passes through it.
#[derive(Default)]
struct Gate {
    partition: Mutex<Option<Partition>>,
    /// A partition that begins when a client sends these bytes.
    trigger: Mutex<Option<(&'static [u8], Partition)>>,
    /// Notified when `partition` changes.
    changed: Condvar,
    connections: Mutex<Vec<Weak<Connection>>>,
    forwarded_bytes: AtomicU64,
    throttle: Mutex<Option<Throttle>>,
}

/// The speed of a link that all connections share.
struct Throttle {
    bytes_per_second: f64,
    latency: Duration,
    clock: Clock,
    busy_until: Moment,
    /// The number of times that a client sent data.
    sends: u64,
}

struct Connection {
    client: TcpStream,
    node: TcpStream,
    /// The client socket's name in `/proc/{pid}/fd`.
    socket_name: OnceLock<String>,
    /// Whether all further data is dropped.
    is_silent: AtomicBool,
}

#[derive(Clone, Copy)]
enum Direction {
    /// From the client to the node.
    Upstream,
    Downstream,
}

impl Proxy {
    #[allow(clippy::disallowed_methods, reason = "the proxy threads exit when their sockets close")]
    pub(crate) fn start(address: SocketAddr, node: SocketAddr) -> Self {
        let listener = TcpListener::bind(address).unwrap();
        let gate = Arc::<Gate>::default();
        let proxy = Self { listener: listener.try_clone().unwrap(), gate: gate.clone() };
        std::thread::spawn(move || {
            while let Ok((client, _)) = listener.accept() {
                let Ok(node) = TcpStream::connect(node) else { continue };
                let connection = Arc::new(Connection {
                    client,
                    node,
                    socket_name: OnceLock::new(),
                    is_silent: AtomicBool::new(false),
                });
                gate.connections.lock().unwrap().push(Arc::downgrade(&connection));
                for direction in [Direction::Upstream, Direction::Downstream] {
                    let gate = gate.clone();
                    let connection = connection.clone();
                    std::thread::spawn(move || connection.forward(direction, &gate));
                }
            }
        });
        proxy
    }

    pub(crate) fn partition(&self, pid: u32, mode: PartitionMode) {
        self.partition_sources(Sources::Only(vec![pid]), mode);
    }

    pub(crate) fn partition_sources(&self, sources: Sources, mode: PartitionMode) {
        self.gate.set(Some(Partition { sources, mode }));
    }

    /// Partitions all clients as soon as one sends `marker`. That affects the data with the marker too.
    pub(crate) fn partition_at(&self, marker: &'static [u8], mode: PartitionMode) {
        let partition = Partition { sources: Sources::AllBut(vec![]), mode };
        *self.gate.trigger.lock().unwrap() = Some((marker, partition));
    }

    /// Returns whether the marker of [`partition_at`](Self::partition_at) has yet to be sent.
    pub(crate) fn awaits_marker(&self) -> bool {
        self.gate.trigger.lock().unwrap().is_some()
    }

    /// Drops all further data of the open connections, like a firewall that has forgotten them.
    pub(crate) fn silence_connections(&self) {
        for connection in self.gate.connections.lock().unwrap().iter().filter_map(Weak::upgrade) {
            connection.is_silent.store(true, Ordering::SeqCst);
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.listener.local_addr().unwrap()
    }

    /// Limits the total rate of all connections, and delays data by `latency` in each direction.
    pub(crate) fn throttle(&self, bytes_per_second: f64, latency: Duration) {
        let clock = Clock::system();
        let busy_until = Moment::default();
        *self.gate.throttle.lock().unwrap() =
            Some(Throttle { bytes_per_second, latency, clock, busy_until, sends: 0 });
    }

    /// Returns an upper bound on the number of round trips since the link was throttled.
    pub(crate) fn round_trips(&self) -> u64 {
        self.gate.throttle.lock().unwrap().as_ref().unwrap().sends
    }

    /// Refuses new connections.
    pub(crate) fn refuse(&self) {
        let _ = SockRef::from(&self.listener).shutdown(Shutdown::Both);
    }

    pub(crate) fn heal(&self) {
        self.gate.set(None);
    }

    pub(crate) fn forwarded_bytes(&self) -> u64 {
        self.gate.forwarded_bytes.load(Ordering::Relaxed)
    }

    /// Closes all open connections, discarding any data held back.
    pub(crate) fn break_connections(&self) {
        let connections = self.gate.connections.lock().unwrap();
        for connection in connections.iter().filter_map(Weak::upgrade) {
            connection.close();
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.refuse();
        self.heal();
    }
}

impl Gate {
    fn set(&self, partition: Option<Partition>) {
        *self.partition.lock().unwrap() = partition;
        self.changed.notify_all();
    }

    /// Begins the partition that waits for a marker, if `request` has that.
    fn check_trigger(&self, request: &[u8]) {
        let mut trigger = self.trigger.lock().unwrap();
        let found = trigger.take_if(|(marker, _)| memchr::memmem::find(request, marker).is_some());
        if let Some((_, partition)) = found {
            self.set(Some(partition));
        }
    }

    #[allow(clippy::disallowed_methods, reason = "a slow link takes wall-clock time")]
    fn delay(&self, bytes: usize, direction: Direction) {
        let delay = self.throttle.lock().unwrap().as_mut().map(|link| {
            let now = link.clock.now();
            let seconds = bytes as f64 / link.bytes_per_second;
            link.sends += u64::from(matches!(direction, Direction::Upstream));
            link.busy_until = link.busy_until.max(now).after(Duration::from_secs_f64(seconds));
            link.busy_until.since(now) + link.latency
        });
        if let Some(delay) = delay {
            std::thread::sleep(delay);
        }
    }

    /// Blocks while the partition holds data back. Returns `true` to forward the data, `false` to
    /// close the connection.
    fn wait_to_forward(&self, connection: &Connection, direction: Direction) -> bool {
        loop {
            let partition = self.partition.lock().unwrap().clone();
            let mode = match &partition {
                Some(Partition { sources, mode }) if connection.is_from(sources) => *mode,
                _ => return true,
            };
            match (mode, direction) {
                (PartitionMode::HoldResponses, Direction::Upstream) => return true,
                (PartitionMode::Disconnect, _) => return false,
                (PartitionMode::Blackhole | PartitionMode::HoldResponses, _) => {
                    let guard = self.partition.lock().unwrap();
                    drop(self.changed.wait_while(guard, |current| *current == partition));
                }
            }
        }
    }
}

impl Connection {
    fn forward(&self, direction: Direction, gate: &Gate) {
        let (mut from, mut to) = match direction {
            Direction::Upstream => (&self.client, &self.node),
            Direction::Downstream => (&self.node, &self.client),
        };
        let _ = to.set_nodelay(true);
        let mut bytes = vec![0; 64 << 10];
        loop {
            let count = from.read(&mut bytes).unwrap_or(0);
            if count > 0 && self.is_silent.load(Ordering::SeqCst) {
                continue;
            }
            if let Direction::Upstream = direction {
                gate.check_trigger(&bytes[..count]);
            }
            gate.delay(count, direction);
            // A partition also delays the end of the stream.
            let may_forward = gate.wait_to_forward(self, direction);
            if !may_forward || count == 0 || to.write_all(&bytes[..count]).is_err() {
                self.close();
                return;
            }
            gate.forwarded_bytes.fetch_add(count as u64, Ordering::Relaxed);
        }
    }

    fn close(&self) {
        let _ = self.client.shutdown(Shutdown::Both);
        let _ = self.node.shutdown(Shutdown::Both);
    }

    fn is_from(&self, sources: &Sources) -> bool {
        match sources {
            Sources::Only(pids) => pids.iter().any(|pid| self.is_from_process(*pid)),
            Sources::AllBut(pids) => !pids.iter().any(|pid| self.is_from_process(*pid)),
        }
    }

    /// Returns whether process `pid` opened this connection. Uses `/proc`, because all nodes share
    /// one IP address and TLS hides their keys.
    fn is_from_process(&self, pid: u32) -> bool {
        // A read of `/proc/net/tcp` can skip a line while the table changes.
        let socket_name = self
            .socket_name
            .get_or_init(|| (0..5).find_map(|_| self.find_socket_name()).unwrap_or_default());
        let files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        files
            .flat_map(|file| fs::read_link(file.path()))
            .any(|target| target.to_str() == Some(socket_name))
    }

    /// Looks up the client's socket in `/proc/net/tcp`. A line of that table has the local and the
    /// remote address in hexadecimal, and the inode in its tenth column.
    fn find_socket_name(&self) -> Option<String> {
        let endpoints = [self.client.peer_addr().ok()?, self.client.local_addr().ok()?];
        let endpoints =
            endpoints.map(|endpoint| format!("0100007F:{:04X}", endpoint.port())).join(" ");
        let table = fs::read_to_string("/proc/net/tcp").unwrap();
        let inode =
            table.lines().find(|line| line.contains(&endpoints))?.split_whitespace().nth(9)?;
        Some(format!("socket:[{inode}]"))
    }
}

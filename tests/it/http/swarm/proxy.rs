//! What stands at the address that a node advertises. Other nodes reach the node through it, so a test can cut them off.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock, Weak};

use socket2::SockRef;

/// What becomes of the connections that one process dials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cut {
    /// No byte arrives until the cut heals.
    Silent,
    /// Requests arrive. Answers wait until the cut heals.
    Answers,
    /// A connection breaks in place of its next bytes.
    Broken,
}

/// Its port refuses connections once it is dropped.
pub struct Proxy {
    listener: TcpListener,
    gate: Arc<Gate>,
}

#[derive(Default)]
struct Gate {
    /// The process that is cut off, and how.
    cut: Mutex<Option<(u32, Cut)>>,
    changed: Condvar,
    connections: Mutex<Vec<Weak<Connection>>>,
    carried_bytes: AtomicU64,
}

struct Connection {
    dialer: TcpStream,
    node: TcpStream,
    /// What the dialer's end is called among the files of its process.
    name: OnceLock<String>,
}

#[derive(Clone, Copy)]
enum Way {
    There,
    Back,
}

impl Proxy {
    #[allow(clippy::disallowed_methods, reason = "its threads end with their sockets")]
    pub fn start(address: SocketAddr, node: SocketAddr) -> Self {
        let (listener, gate) = (TcpListener::bind(address).unwrap(), Arc::<Gate>::default());
        let proxy = Self { listener: listener.try_clone().unwrap(), gate: gate.clone() };
        std::thread::spawn(move || {
            while let Ok((dialer, _)) = listener.accept() {
                let Ok(node) = TcpStream::connect(node) else { continue };
                let connection = Arc::new(Connection { dialer, node, name: OnceLock::new() });
                gate.connections.lock().unwrap().push(Arc::downgrade(&connection));
                for way in [Way::There, Way::Back] {
                    let (gate, connection) = (gate.clone(), connection.clone());
                    std::thread::spawn(move || connection.carry(way, &gate));
                }
            }
        });
        proxy
    }

    pub fn cut(&self, process: u32, cut: Cut) {
        self.gate.set(Some((process, cut)));
    }

    pub fn heal(&self) {
        self.gate.set(None);
    }

    pub fn carried_bytes(&self) -> u64 {
        self.gate.carried_bytes.load(Ordering::Relaxed)
    }

    /// Breaks all present connections. What they held back is lost.
    pub fn break_connections(&self) {
        let connections = self.gate.connections.lock().unwrap();
        connections.iter().filter_map(Weak::upgrade).for_each(|connection| connection.close());
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = SockRef::from(&self.listener).shutdown(Shutdown::Both);
        self.heal();
    }
}

impl Gate {
    fn set(&self, cut: Option<(u32, Cut)>) {
        *self.cut.lock().unwrap() = cut;
        self.changed.notify_all();
    }

    /// Waits while bytes are held back, and tells whether they pass.
    fn lets_pass(&self, connection: &Connection, way: Way) -> bool {
        loop {
            let cut = *self.cut.lock().unwrap();
            match (cut.filter(|(process, _)| connection.is_of(*process)), way) {
                (None, _) | (Some((_, Cut::Answers)), Way::There) => return true,
                (Some((_, Cut::Broken)), _) => return false,
                (Some((_, Cut::Silent | Cut::Answers)), _) => {
                    drop(self.changed.wait_while(self.cut.lock().unwrap(), |now| *now == cut));
                }
            }
        }
    }
}

impl Connection {
    fn carry(&self, way: Way, gate: &Gate) {
        let (mut from, mut to) = match way {
            Way::There => (&self.dialer, &self.node),
            Way::Back => (&self.node, &self.dialer),
        };
        let _ = to.set_nodelay(true);
        let mut bytes = vec![0; 64 << 10];
        loop {
            let count = from.read(&mut bytes).unwrap_or(0);
            // A cut holds back the end of a connection, too.
            if !gate.lets_pass(self, way) || count == 0 || to.write_all(&bytes[..count]).is_err() {
                return self.close();
            }
            gate.carried_bytes.fetch_add(count as u64, Ordering::Relaxed);
        }
    }

    fn close(&self) {
        let _ = self.dialer.shutdown(Shutdown::Both);
        let _ = self.node.shutdown(Shutdown::Both);
    }

    /// Whether this process has dialled it. All nodes have one IP address and TLS hides their keys, so the system is asked.
    fn is_of(&self, process: u32) -> bool {
        // The system's table can skip a line while it changes.
        let name =
            self.name.get_or_init(|| (0..5).find_map(|_| self.look_up()).unwrap_or_default());
        let files = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
        files.flat_map(|file| fs::read_link(file.path())).any(|it| it.to_str() == Some(name))
    }

    fn look_up(&self) -> Option<String> {
        let ends = [self.dialer.peer_addr().ok()?, self.dialer.local_addr().ok()?];
        let ends = ends.map(|end| format!("0100007F:{:04X}", end.port())).join(" ");
        let table = fs::read_to_string("/proc/net/tcp").unwrap();
        let inode = table.lines().find(|line| line.contains(&ends))?.split_whitespace().nth(9)?;
        Some(format!("socket:[{inode}]"))
    }
}

//! Runs Redis servers, replicas, Sentinels and clusters as child processes.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::fs::statvfs;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::support::wait::eventually;

/// The query of a URL for a Redis that can lose acknowledged writes, such as one whose replicas are not
/// waited for.
pub(crate) const UNCHECKED: &str = "replicas=0&accept_data_loss=true";

/// A Redis server for one test, with the settings that a node requires.
pub(crate) struct Redis {
    server: Option<Child>,
    port: u16,
    directory: TempDir,
    certificates: Option<Certificates>,
    settings: Vec<String>,
    /// Creates the command to which the arguments of `redis-server` are added.
    launcher: Launcher,
}

type Launcher = Box<dyn Fn() -> Command + Send + Sync>;

fn redis_server() -> Launcher {
    Box::new(|| Command::new("redis-server"))
}

#[derive(Clone, Copy)]
enum Transport {
    Plain,
    Tls,
}

/// Paths of a TLS certificate for 127.0.0.1, its private key and the CA certificate.
struct Certificates {
    authority: PathBuf,
    certificate: PathBuf,
    key: PathBuf,
}

impl Redis {
    pub(crate) fn start() -> Self {
        Self::with_settings(vec![])
    }

    /// Starts Redis with additional command-line arguments.
    pub(crate) fn with_settings(settings: Vec<String>) -> Self {
        Self::with_launcher(redis_server(), settings)
    }

    /// Starts Redis through another command, such as that of a container.
    pub(crate) fn with_launcher(launcher: Launcher, settings: Vec<String>) -> Self {
        Self::new(launcher, Transport::Plain, settings)
    }

    pub(crate) fn with_tls() -> Self {
        Self::new(redis_server(), Transport::Tls, vec![])
    }

    /// Starts a Redis Cluster of three primaries. A fourth server replicates the one with the
    /// index `replicated`, if any.
    pub(crate) fn start_cluster(replicated: Option<usize>) -> Vec<Self> {
        let start = |_| {
            let bus = free_port();
            let settings =
                format!("--cluster-port {bus} --cluster-enabled yes --cluster-node-timeout 2000");
            Self::with_settings(settings.split(' ').map(str::to_owned).collect())
        };
        let servers: Vec<Self> = (0..3 + usize::from(replicated.is_some())).map(start).collect();

        let slots = [["0", "8000"], ["8001", "12000"], ["12001", "16383"]];
        for (server, [from, to]) in servers.iter().zip(slots) {
            server.command(&["CLUSTER", "ADDSLOTSRANGE", from, to]);
        }

        let port = servers[0].port.to_string();
        // The settings start with `--cluster-port` and its value.
        let bus = &servers[0].settings[1];
        for server in servers.iter() {
            server.command(&["CLUSTER", "MEET", "127.0.0.1", &port, bus]);
        }
        for server in servers.iter() {
            server.await_output(&["CLUSTER", "INFO"], "cluster_state:ok");
        }

        if let Some((replica, primary)) = servers.get(3).zip(replicated) {
            let id = servers[primary].command(&["CLUSTER", "MYID"]);
            replica.await_output(&["CLUSTER", "REPLICATE", id.trim()], "OK");
            servers[primary].await_acknowledged_write();
            for server in servers.iter() {
                server.await_output(&["CLUSTER", "NODES"], "slave");
            }
        }
        servers
    }

    /// Waits until a replica acknowledges a write to this empty server. A replica can report its link as up
    /// a second before the primary sends it anything.
    fn await_acknowledged_write(&self) {
        let mut client = redis::Client::open(format!("redis://{}", self.socket())).unwrap();
        // This write needs no key, so any primary of a Redis Cluster accepts it.
        let mut write = redis::pipe();
        write.cmd("FLUSHALL").ignore().cmd("WAIT").arg(1).arg(100);
        eventually("a replica acknowledges a write", || {
            (write.query(&mut client) == Ok((1,))).then_some(())
        });
    }

    /// Starts a replica of this server, and waits until it has the data and receives new writes.
    pub(crate) fn start_replica(&self) -> Self {
        let settings = ["--replicaof", "127.0.0.1", &self.port.to_string()];
        let replica = Self::with_settings(settings.map(str::to_owned).to_vec());
        self.await_replication(&replica);
        // That write may have been in the snapshot, and the stream of writes can begin a second later.
        self.await_replication(&replica);
        replica
    }

    /// Waits until `replica` has all writes so far.
    pub(crate) fn await_replication(&self, replica: &Self) {
        let count = self.command(&["INCR", "test:replication"]);
        replica.await_output(&["GET", "test:replication"], &count);
    }

    /// Starts a Sentinel that monitors this server as `main`, and waits until it knows `replicas`.
    pub(crate) fn start_sentinel(&self, replicas: usize) -> Self {
        let sentinel = Self::sentinel_of(self.socket(), 1, "");
        sentinel.await_output(&["INFO", "sentinel"], &format!("slaves={replicas}"));
        sentinel
    }

    /// Starts a Sentinel that monitors `primary` as `main`, with additional lines of `settings`.
    pub(crate) fn sentinel_of(primary: SocketAddr, quorum: u32, settings: &str) -> Self {
        let directory = data_directory();
        let port = free_port();
        let path = directory.path().join("sentinel.conf");
        let primary = primary.port();
        let settings = format!(
            "bind 127.0.0.1\nport {port}\nsentinel monitor main 127.0.0.1 {primary} {quorum}\n\
             sentinel down-after-milliseconds main 2000\nsentinel failover-timeout main 5000\n\
             {settings}"
        );
        std::fs::write(&path, settings).unwrap();
        let server =
            Command::new("redis-server").arg(path).arg("--sentinel").stdout(Stdio::null()).spawn();
        let sentinel = Self {
            server: server.ok(),
            port,
            directory,
            certificates: None,
            settings: vec![],
            launcher: redis_server(),
        };
        eventually("the Sentinel is ready", || sentinel.is_ready().then_some(()));
        sentinel
    }

    pub(crate) fn await_output(&self, arguments: &[&str], expected: &str) {
        eventually(expected, || self.command(arguments).contains(expected).then_some(()));
    }

    /// Returns the number that follows `label` in the output of `INFO`, or 0.
    pub(crate) fn statistic(&self, label: &str) -> usize {
        let info = self.command(&["INFO", "everything"]);
        let rest = info.lines().find_map(|line| line.strip_prefix(label)).unwrap_or("0");
        rest.split(',').next().unwrap().trim().parse().unwrap()
    }

    /// Returns the key of a session's state, given its ID or its path.
    pub(crate) fn session_key(session: &str) -> String {
        format!("weir:session:{{{}}}", session.trim_start_matches("/api/v1/sessions/"))
    }

    /// Returns the path of the CA certificate. The server must use TLS.
    pub(crate) fn authority(&self) -> &Path {
        &self.certificates.as_ref().unwrap().authority
    }

    pub(crate) fn socket(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.port).into()
    }

    /// Runs a command with `redis-cli` and returns its output.
    pub(crate) fn command(&self, arguments: &[&str]) -> String {
        self.try_command(arguments).expect("Redis responds")
    }

    /// Works like [`command`](Self::command), but returns `None` if the connection fails.
    pub(crate) fn try_command(&self, arguments: &[&str]) -> Option<String> {
        let port = self.port.to_string();
        let output =
            Command::new("redis-cli").args(["-p", &port]).args(arguments).output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    }

    pub(crate) fn id(&self) -> u32 {
        self.server.as_ref().unwrap().id()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.server.as_ref().unwrap()), signal).unwrap();
    }

    fn new(launcher: Launcher, transport: Transport, settings: Vec<String>) -> Self {
        let directory = data_directory();
        let port = free_port();
        let certificates = match transport {
            Transport::Plain => None,
            Transport::Tls => Some(Certificates::generate(directory.path())),
        };
        let mut redis = Self { server: None, port, directory, certificates, settings, launcher };
        redis.restart();
        redis
    }

    pub(crate) fn address(&self) -> String {
        let scheme = if self.certificates.is_some() { "rediss" } else { "redis" };
        format!("{scheme}://127.0.0.1:{}", self.port)
    }

    /// Returns a URL with which a node starts whatever the settings, and waits for no replica.
    pub(crate) fn unchecked_address(&self) -> String {
        format!("{}?{UNCHECKED}", self.address())
    }

    /// Returns a folder for the copies of lost sessions, which is removed with this server.
    pub(crate) fn recovery_dir(&self) -> PathBuf {
        self.directory.path().join("recovery")
    }

    /// Starts the server process on the existing data directory, and waits until it is ready.
    pub(crate) fn restart(&mut self) {
        let port = self.port.to_string();
        let mut command = (self.launcher)();
        command.current_dir(self.directory.path()).stdout(Stdio::null());
        command.args(["--bind", "127.0.0.1", "--save", "", "--appendonly", "yes"]);
        command.args(["--appendfsync", "always", "--repl-diskless-sync-delay", "0"]);
        command.args(&self.settings);
        match &self.certificates {
            None => command.args(["--port", &port]),
            Some(Certificates { authority, certificate, key }) => command
                .args(["--port", "0", "--tls-port", &port, "--tls-auth-clients", "no"])
                .args(["--tls-ca-cert-file".as_ref(), authority.as_os_str()])
                .args(["--tls-cert-file".as_ref(), certificate.as_os_str()])
                .args(["--tls-key-file".as_ref(), key.as_os_str()]),
        };
        self.server = Some(command.spawn().expect("redis-server is installed"));
        eventually("redis-server is ready", || {
            let exit_status = self.server.as_mut().unwrap().try_wait().unwrap();
            assert!(exit_status.is_none(), "redis-server exited: {exit_status:?}");
            self.is_ready().then_some(())
        });
    }

    /// Returns whether the server has loaded its data and answers `PING`, possibly with `NOAUTH`.
    /// With TLS, only checks that the port accepts connections.
    fn is_ready(&self) -> bool {
        let Ok(mut socket) = TcpStream::connect(("127.0.0.1", self.port)) else { return false };
        if self.certificates.is_some() {
            return true;
        }
        let mut reply = [0; 5];
        let result = socket.write_all(b"PING\r\n").and_then(|()| socket.read_exact(&mut reply));
        result.is_ok() && matches!(&reply, b"+PONG" | b"-NOAU")
    }

    /// Deletes the persisted data. The server must not be running.
    pub(crate) fn wipe_data(&self) {
        std::fs::remove_dir_all(self.directory.path().join("appendonlydir")).unwrap();
    }

    pub(crate) fn kill(&mut self) {
        let mut server = self.server.take().unwrap();
        server.kill().unwrap();
        server.wait().unwrap();
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        if let Some(mut server) = self.server.take() {
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}

/// Creates a directory in memory, where syncing takes no time, unless that is as small as in a container.
fn data_directory() -> TempDir {
    const MEMORY: &str = "/dev/shm";
    let has_room = statvfs(MEMORY).is_ok_and(|space| space.f_bavail * space.f_frsize > 2 << 30);
    if has_room { tempfile::tempdir_in(MEMORY) } else { tempfile::tempdir() }.unwrap()
}

pub(crate) fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

impl Certificates {
    /// Creates a certificate authority in `directory`, and a certificate that it has signed.
    fn generate(directory: &Path) -> Self {
        const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
        let openssl = |arguments: &str| {
            let output = Command::new("openssl")
                .current_dir(directory)
                .args(arguments.split(' '))
                .output()
                .expect("openssl is installed");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        };

        std::fs::write(directory.join("extensions"), "subjectAltName=IP:127.0.0.1\n").unwrap();
        openssl(&format!("req -x509 {NEW_KEY} -days 2 -subj /CN=ca -keyout ca.key -out ca.pem"));
        openssl(&format!("req {NEW_KEY} -subj /CN=redis -keyout own.key -out own.csr"));
        openssl(
            "x509 -req -days 2 -CAcreateserial -in own.csr -CA ca.pem -CAkey ca.key \
             -extfile extensions -out own.pem",
        );

        Self {
            authority: directory.join("ca.pem"),
            certificate: directory.join("own.pem"),
            key: directory.join("own.key"),
        }
    }
}

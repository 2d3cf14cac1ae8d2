//! Contract tests of every `Storage` backend against the real folder or Redis, and tests of Redis
//! failures.

mod feeds;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use weir_policy::access::Tenant;
use weir_policy::ids::{PublicKey, SessionId, SessionName, SystemVersion};
use weir_policy::names::{Binding, NameChange, NameKey, NameTable};
use weir_policy::ownership::Ownership;
use weir_policy::roster::{Roster, RosterChange};
use weir_protocol::record::UpdateRecord;
use weir_runtime::clock::Clock;
use weir_runtime::storage::folder::FolderStorage;
use weir_runtime::storage::redis::{NodeIdentity, RedisStorage};
use weir_runtime::storage::{
    AcquireOutcome, NodeAddress, Storage, StorageError, StorageWrite, StoredSession, WriteFailures,
};
use weir_solver::{Change, Update};

use crate::folder::{await_unlocked, reopen};
use crate::http::swarm::node::eventually;
use crate::http::swarm::proxy::{PartitionMode, Proxy};
use crate::support::TestRng;

/// A Redis server for one test, which syncs its append-only file after every write.
pub struct Redis {
    server: Option<Child>,
    port: u16,
    directory: TempDir,
    certificates: Option<Certificates>,
    settings: Vec<String>,
}

/// Paths of a TLS certificate for 127.0.0.1, its private key and the CA certificate.
struct Certificates {
    authority: PathBuf,
    certificate: PathBuf,
    key: PathBuf,
}

impl Redis {
    pub fn start() -> Self {
        Self::new(false, vec![])
    }

    /// Starts Redis with additional command-line arguments.
    pub fn with_settings(settings: Vec<String>) -> Self {
        Self::new(false, settings)
    }

    fn with_tls() -> Self {
        Self::new(true, vec![])
    }

    /// Starts a Redis Cluster of three primaries. With `has_replica`, a fourth server replicates the
    /// first.
    pub fn start_cluster(has_replica: bool) -> Vec<Self> {
        let start = |_| {
            let bus = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
            let settings =
                format!("--cluster-port {bus} --cluster-enabled yes --cluster-node-timeout 2000");
            Self::with_settings(settings.split(' ').map(str::to_owned).collect())
        };
        let servers: Vec<Self> = (0..3 + usize::from(has_replica)).map(start).collect();
        let slots = [["0", "8000"], ["8001", "12000"], ["12001", "16383"]];
        for (server, [from, to]) in servers.iter().zip(slots) {
            server.command(&["CLUSTER", "ADDSLOTSRANGE", from, to]);
        }
        let (port, bus) = (servers[0].port.to_string(), &servers[0].settings[1]);
        servers
            .iter()
            .for_each(|it| drop(it.command(&["CLUSTER", "MEET", "127.0.0.1", &port, bus])));
        servers.iter().for_each(|it| it.await_output(&["CLUSTER", "INFO"], "cluster_state:ok"));
        if let Some(replica) = servers.get(3) {
            let id = servers[0].command(&["CLUSTER", "MYID"]);
            replica.await_output(&["CLUSTER", "REPLICATE", id.trim()], "OK");
            replica.await_output(&["INFO", "replication"], "master_link_status:up");
            servers.iter().for_each(|it| it.await_output(&["CLUSTER", "NODES"], "slave"));
        }
        servers
    }

    /// Starts a replica of this server, and waits until it has the data.
    pub fn start_replica(&self) -> Self {
        let settings = ["--replicaof", "127.0.0.1", &self.port.to_string()];
        let replica = Self::new(false, settings.map(str::to_owned).to_vec());
        replica.await_output(&["INFO", "replication"], "master_link_status:up");
        replica
    }

    /// Starts a Sentinel that monitors this server as `main`, and waits until it knows `replicas`.
    pub fn start_sentinel(&self, replicas: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let (path, primary) = (directory.path().join("sentinel.conf"), self.port);
        let settings = format!(
            "bind 127.0.0.1\nport {port}\nsentinel monitor main 127.0.0.1 {primary} 1\n\
             sentinel down-after-milliseconds main 2000\nsentinel failover-timeout main 5000\n"
        );
        std::fs::write(&path, settings).unwrap();
        let server =
            Command::new("redis-server").arg(path).arg("--sentinel").stdout(Stdio::null()).spawn();
        let sentinel =
            Self { server: server.ok(), port, directory, certificates: None, settings: vec![] };
        eventually("the Sentinel is ready", || sentinel.is_ready().then_some(()));
        sentinel.await_output(&["INFO", "sentinel"], &format!("slaves={replicas}"));
        sentinel
    }

    fn await_output(&self, arguments: &[&str], expected: &str) {
        eventually(expected, || self.command(arguments).contains(expected).then_some(()));
    }

    /// Returns the number that follows `label` in the output of `INFO`, or 0.
    pub fn statistic(&self, label: &str) -> usize {
        let info = self.command(&["INFO", "everything"]);
        let rest = info.lines().find_map(|line| line.strip_prefix(label)).unwrap_or("0");
        rest.split(',').next().unwrap().trim().parse().unwrap()
    }

    /// Returns the key of a session's state, given its ID or its path.
    pub fn session_key(session: &str) -> String {
        format!("weir:session:{{{}}}", session.trim_start_matches("/api/v1/sessions/"))
    }

    pub fn socket(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.port).into()
    }

    /// Runs a command with `redis-cli` and returns its output.
    pub fn command(&self, arguments: &[&str]) -> String {
        self.try_command(arguments).expect("Redis responds")
    }

    /// Works like [`command`](Self::command), but returns `None` if the connection fails.
    pub fn try_command(&self, arguments: &[&str]) -> Option<String> {
        let port = self.port.to_string();
        let output =
            Command::new("redis-cli").args(["-p", &port]).args(arguments).output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.server.as_ref().unwrap()), signal).unwrap();
    }

    fn new(with_tls: bool, settings: Vec<String>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let certificates = with_tls.then(|| Certificates::generate(directory.path()));
        let mut redis = Self { server: None, port, directory, certificates, settings };
        redis.restart();
        redis
    }

    pub fn address(&self) -> String {
        let scheme = if self.certificates.is_some() { "rediss" } else { "redis" };
        format!("{scheme}://127.0.0.1:{}", self.port)
    }

    /// Starts the server process on the existing data directory, and waits until it is ready.
    pub fn restart(&mut self) {
        let port = self.port.to_string();
        let mut command = Command::new("redis-server");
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
        while !self.is_ready() {
            let exit_status = self.server.as_mut().unwrap().try_wait().unwrap();
            assert!(exit_status.is_none(), "redis-server exited: {exit_status:?}");
        }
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
    pub fn wipe_data(&self) {
        std::fs::remove_dir_all(self.directory.path().join("appendonlydir")).unwrap();
    }

    pub fn kill(&mut self) {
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

impl Certificates {
    fn generate(directory: &Path) -> Self {
        let [authority, authority_key, certificate, key, request] =
            ["ca.pem", "ca.key", "own.pem", "own.key", "own.csr"].map(|name| directory.join(name));
        let extensions = directory.join("extensions");
        std::fs::write(&extensions, "subjectAltName=IP:127.0.0.1\n").unwrap();
        let openssl = |arguments: &[&std::ffi::OsStr]| {
            let output =
                Command::new("openssl").args(arguments).output().expect("openssl is installed");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        };
        let split_arguments = |text: &'static str| text.split(' ').map(std::ffi::OsStr::new);
        let ca_arguments: Vec<_> = split_arguments("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=ca -keyout")
            .chain([authority_key.as_os_str(), "-out".as_ref(), authority.as_os_str()])
            .collect();
        openssl(&ca_arguments);
        let csr_arguments: Vec<_> = split_arguments(
            "req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=redis -keyout",
        )
        .chain([key.as_os_str(), "-out".as_ref(), request.as_os_str()])
        .collect();
        openssl(&csr_arguments);
        let sign_arguments: Vec<_> = split_arguments("x509 -req -days 2 -CAcreateserial -in")
            .chain([request.as_os_str(), "-CA".as_ref(), authority.as_os_str()])
            .chain(["-CAkey".as_ref(), authority_key.as_os_str()])
            .chain(["-extfile".as_ref(), extensions.as_os_str()])
            .chain(["-out".as_ref(), certificate.as_os_str()])
            .collect();
        openssl(&sign_arguments);
        Self { authority, certificate, key }
    }
}

fn update_write(session: SessionId, number: u64) -> StorageWrite {
    StorageWrite::Updates { session, number, record: vec![number as u8; 3] }
}

fn check_rosters(mut open: impl FnMut() -> Box<dyn Storage>) {
    let mut roster = |tenant, change| open().roster(&Tenant::new(tenant), change).unwrap();
    let add = |name: &str, key| Some(RosterChange::Add(name.into(), PublicKey([key; 32])));
    let only = |name: &str, key| Roster([(name.into(), PublicKey([key; 32]))].into());
    assert_eq!(roster("../grid", add("é", 1)), only("é", 1));
    assert_eq!(roster("../grid", add("é", 2)), only("é", 1));
    assert_eq!(roster("heat", None), Roster::default());
    roster("../grid", add("b", 3));
    roster("../grid", Some(RosterChange::Remove("é".into())));
    assert_eq!(roster("../grid", None), only("b", 3));
}

/// Checks the `Storage` contract. Every call to `open` must reopen the same store.
fn check_contract(chunk_bytes: usize, mut open: impl FnMut() -> Box<dyn Storage>) {
    check_rosters(&mut open);
    let [first, second] = [1, 2].map(SessionId::from_random_bits);
    let record: Vec<u8> = (0..chunk_bytes / 2 * 3).map(|offset| (offset / 7) as u8).collect();
    let mut storage = open();
    assert_eq!(storage.sessions().unwrap(), []);
    let large = StorageWrite::Checkpoint {
        session: first,
        epoch: 0,
        is_persistent: false,
        record: record.clone(),
    };
    let small = StorageWrite::Checkpoint {
        session: second,
        epoch: 0,
        is_persistent: false,
        record: vec![9],
    };
    storage.commit(&[large, small, update_write(first, 2), update_write(first, 300)]).unwrap();
    storage.commit(&[update_write(second, 1), StorageWrite::Delete(second)]).unwrap();
    drop(storage);

    for epoch in 1..3 {
        let mut storage = open();
        assert_eq!(storage.sessions().unwrap(), [first]);
        let stored = storage.acquire(first, false).unwrap().acquired().unwrap();
        let expected = vec![vec![2; 3], vec![44; 3]];
        assert!(stored.checkpoint == record, "{} bytes", stored.checkpoint.len());
        assert_eq!((stored.epoch, stored.updates), (epoch, expected));
        assert_eq!(storage.acquire(second, true).unwrap(), AcquireOutcome::Missing);
    }
    let mut storage = open();
    storage.acquire(first, false).unwrap();
    let checkpoint = StorageWrite::Checkpoint {
        session: first,
        epoch: 3,
        is_persistent: false,
        record: vec![5; 4],
    };
    storage.commit(&[checkpoint]).unwrap();
    let stored = storage.acquire(first, false).unwrap().acquired().unwrap();
    let expected = StoredSession {
        epoch: 4,
        checkpoint: vec![5; 4],
        updates: vec![],
        is_truncated: false,
        is_takeover: false,
    };
    assert_eq!(stored, expected);
    storage.commit(&[StorageWrite::Delete(first)]).unwrap();
    let found = storage.acquire(first, true).unwrap();
    assert_eq!((storage.sessions().unwrap(), found), (vec![], AcquireOutcome::Missing));
}

#[test]
fn folder_satisfies_storage_contract() {
    let directory = tempfile::tempdir().unwrap();
    check_contract(1 << 20, || Box::new(reopen(directory.path())));
}

/// Encodes an update record for `session` that adds `version` to 40 entries of `b`.
fn record(session: SessionId, version: u64) -> Vec<u8> {
    let mut changes = Update::default();
    (0..40).for_each(|row| _ = changes.edit_b(row, Change::Add(version as f64), None));
    let update = UpdateRecord {
        translated: None,
        delta: changes,
        report: None,
        source: None,
        version: SystemVersion(version),
    };
    UpdateRecord::to_bytes(session, &[update])
}

/// Reopens `session` and returns the number of recovered updates and whether the log was truncated,
/// or `None` if the store or a record's checksum detects corruption.
///
/// Asserts that the recovered records equal the written ones.
fn recovered_updates(
    storage: &mut FolderStorage,
    folder: &Path,
    session: SessionId,
) -> Option<(usize, bool)> {
    storage.close();
    await_unlocked(folder);
    let stored =
        storage.acquire(session, false).ok()?.acquired().expect("the session is in the store");
    let records = || [&stored.checkpoint].into_iter().chain(&stored.updates);
    if records().any(|it| UpdateRecord::from_bytes(session, it).is_err()) {
        return None;
    }
    assert!(records().zip(1..).all(|(found, version)| *found == record(session, version)));
    Some((stored.updates.len(), stored.is_truncated))
}

#[test]
fn corruption_is_detected_and_affects_only_one_session() {
    const UPDATES: usize = 5;
    let directory = tempfile::tempdir().unwrap();
    let [damaged, other] = [1, 2].map(SessionId::from_random_bits);
    let folder = directory.path();
    let mut storage = FolderStorage::open(folder).unwrap();
    let sessions = [damaged, other].map(|session| StorageWrite::Checkpoint {
        session,
        epoch: 0,
        is_persistent: false,
        record: record(session, 1),
    });
    storage.commit(&sessions).unwrap();
    for number in 2..2 + UPDATES as u64 {
        let update =
            |session| StorageWrite::Updates { session, number, record: record(session, number) };
        storage.commit(&[damaged, other].map(update)).unwrap();
    }
    let path = folder.join(damaged.to_string());
    let file = std::fs::read(&path).unwrap();
    let mut rng = TestRng::seeded(3);
    for _ in 0..1_000 {
        let mut file = file.clone();
        let offset = rng.below(file.len());
        file[offset] ^= 1 << rng.below(8);
        std::fs::write(&path, &file).unwrap();
        assert_eq!(recovered_updates(&mut storage, folder, damaged), None, "byte {offset}");
        assert_eq!(
            std::fs::read(&path).unwrap()[24..],
            file[24..],
            "a corrupted file must be left unchanged"
        );
    }
    assert_eq!(recovered_updates(&mut storage, folder, other), Some((UPDATES, false)));

    // Losing acknowledged data is corruption, even if the file is cut at a record boundary.
    let update_bytes = record(damaged, 1).len() + 25;
    let boundaries = (0..=UPDATES).map(|records| 24 + records * update_bytes);
    for length in boundaries.chain((0..100).map(|_| rng.below(file.len()))) {
        std::fs::write(&path, &file[..length]).unwrap();
        assert_eq!(
            recovered_updates(&mut storage, folder, damaged),
            None,
            "{length} of {}",
            file.len()
        );
    }

    // A power loss can leave a partial record, possibly followed by zeros.
    let number = UPDATES as u64 + 2;
    let next = || {
        let record = record(damaged, number);
        [StorageWrite::Updates { session: damaged, number, record }]
    };
    for _ in 0..100 {
        std::fs::write(&path, &file).unwrap();
        assert_eq!(recovered_updates(&mut storage, folder, damaged), Some((UPDATES, false)));
        let before = std::fs::read(&path).unwrap();
        storage.commit(&next()).unwrap();
        let after = std::fs::read(&path).unwrap();
        let length = before.len() + rng.below(update_bytes);
        let mut truncated = [&before, &after[before.len()..length]].concat();
        truncated.resize(length + rng.below(2) * 5_000, 0);
        std::fs::write(&path, &truncated).unwrap();
        let is_truncated = truncated.len() > before.len();
        assert_eq!(
            recovered_updates(&mut storage, folder, damaged),
            Some((UPDATES, is_truncated)),
            "{length}"
        );
        // The next commit must be readable despite the torn write.
        storage.commit(&next()).unwrap();
        assert_eq!(
            recovered_updates(&mut storage, folder, damaged),
            Some((UPDATES + 1, false)),
            "{length}"
        );
    }
}

const HOUR: Duration = Duration::from_secs(3_600);
const LEASE: Duration = Duration::from_millis(300);

/// Returns the identity of a node on `port`. `run` distinguishes restarts of the same node.
fn identity(port: u16, run: u64) -> NodeIdentity {
    let (address, key) = (([127, 0, 0, 1], port).into(), PublicKey([run as u8; 32]));
    NodeIdentity { address, key, is_encrypted: false, host: "test".to_owned(), run, lease: LEASE }
}

fn open_storage(redis: &Redis, port: u16, run: u64) -> RedisStorage {
    RedisStorage::open(&redis.address(), HOUR, identity(port, run)).unwrap()
}

fn checkpoint_write(session: SessionId, epoch: u64) -> StorageWrite {
    StorageWrite::Checkpoint { session, epoch, is_persistent: false, record: vec![9; 4] }
}

/// Commits `write` and returns the error for its session, if any.
fn write_error(storage: &mut RedisStorage, write: StorageWrite) -> Option<StorageError> {
    let session = write.session();
    storage
        .commit(&[write])
        .err()
        .map(|mut failures: WriteFailures| failures.remove(&session).unwrap())
}

#[test]
fn redis_satisfies_storage_contract() {
    let (redis, mut run) = (Redis::start(), 0);
    check_contract(1 << 20, || {
        run += 1;
        Box::new(open_storage(&redis, 1, run))
    });
}

#[test]
fn redis_reconnects_and_abandoned_sessions_expire() {
    let mut redis = Redis::start();
    let mut storage = open_storage(&redis, 1, 1);
    let session = SessionId::from_random_bits(1);
    storage
        .commit(&[StorageWrite::Checkpoint {
            session,
            epoch: 0,
            is_persistent: false,
            record: vec![1],
        }])
        .unwrap();
    redis.kill();
    assert!(storage.commit(&[update_write(session, 1)]).is_err());
    redis.restart();
    storage.commit(&[checkpoint_write(session, 0), update_write(session, 2)]).unwrap();
    // The next request detects the broken connection, reconnects and succeeds.
    redis.kill();
    redis.restart();
    assert_eq!(storage.sessions().unwrap(), [session]);
    let stored = storage.acquire(session, false).unwrap().acquired().unwrap();
    assert_eq!((stored.checkpoint, stored.updates), (vec![9; 4], vec![vec![2; 3]]));

    let short_ttl = Duration::from_millis(1);
    let mut storage = RedisStorage::open(&redis.address(), short_ttl, identity(2, 1)).unwrap();
    let session = SessionId::from_random_bits(2);
    storage.commit(&[checkpoint_write(session, 0)]).unwrap();
    while storage.acquire(session, true).unwrap() != AcquireOutcome::Missing {}
    assert_eq!(storage.sessions().unwrap(), []);
}

#[test]
fn deletion_leaves_only_a_small_marker_that_expires() {
    let redis = Redis::start();
    let (mut storage, session) = (open_storage(&redis, 1, 1), SessionId::from_random_bits(1));
    let key = Redis::session_key(&session.to_string());
    let record = vec![1; 1 << 20];
    storage
        .commit(&[StorageWrite::Checkpoint { session, epoch: 0, is_persistent: true, record }])
        .unwrap();
    (0..2).for_each(|_| storage.commit(&[StorageWrite::Delete(session)]).unwrap());
    assert_eq!(redis.command(&["KEYS", "weir:[so]*"]).trim(), key);
    assert_eq!(redis.command(&["HVALS", &key]), "0\nended\n0\n0\n");
    assert!(redis.command(&["PTTL", &key]).trim().parse::<i64>().unwrap() > 0);
    assert_eq!(write_error(&mut storage, checkpoint_write(session, 0)), Some(StorageError::Fenced));
}

#[test]
fn large_write_is_invisible_until_it_is_complete() {
    let redis = Redis::start();
    let (mut storage, session) = (open_storage(&redis, 1, 1), SessionId::from_random_bits(1));
    let limit = redis.statistic("used_memory:") + 3_000_000;
    redis.command(&["CONFIG", "SET", "maxmemory", &limit.to_string()]);
    let large = StorageWrite::Checkpoint {
        session,
        epoch: 0,
        is_persistent: false,
        record: vec![1; 8 << 20],
    };
    assert_eq!(write_error(&mut storage, large.clone()), Some(StorageError::Full));
    assert!(redis.statistic("cmdstat_rpush:calls=") > 1, "some parts were written");
    assert_eq!(open_storage(&redis, 2, 1).acquire(session, true), Ok(AcquireOutcome::Missing));
    // The other node has not fenced the session, and a failed write leaves the stored one intact.
    storage.commit(&[checkpoint_write(session, 0)]).unwrap();
    assert_eq!(write_error(&mut storage, large), Some(StorageError::Full));
    assert_eq!(storage.acquire(session, false).unwrap().acquired().unwrap().checkpoint, [9; 4]);
}

#[test]
fn takeover_fences_the_previous_owner() {
    let redis = Redis::start();
    let (mut first, mut second) = (open_storage(&redis, 1, 1), open_storage(&redis, 2, 1));
    let [session, other] = [1, 2].map(SessionId::from_random_bits);
    first
        .commit(&[
            checkpoint_write(session, 0),
            checkpoint_write(other, 0),
            update_write(session, 1),
        ])
        .unwrap();
    let owner = NodeAddress { socket: identity(1, 1).address, is_encrypted: false };
    assert_eq!(second.acquire(session, true).unwrap(), AcquireOutcome::OwnedBy(owner));
    let mut leases = second.take_leases().unwrap();
    let renewal = leases.renew(None).unwrap();
    assert_eq!((renewal.peers[0].address, renewal.peers.len()), (owner, 1));

    // The first node stops renewing its lease. After the lease expires, the second takes over only
    // if `from_others` is set.
    let is_expired = |outcome: &AcquireOutcome| !matches!(outcome, AcquireOutcome::OwnedBy(_));
    while !is_expired(&second.acquire(session, false).unwrap()) {}
    while !leases.renew(None).unwrap().peers.is_empty() {}
    assert_eq!(second.acquire(session, false).unwrap(), AcquireOutcome::RetryLater);
    let mut orphans = second.orphans(8).unwrap().stored;
    orphans.sort_unstable();
    assert_eq!(orphans, [session, other]);
    let stored = second.acquire(session, true).unwrap().acquired().unwrap();
    assert_eq!(
        (stored.epoch, stored.checkpoint, stored.updates),
        (1, vec![9; 4], vec![vec![1; 3]])
    );
    assert_eq!(second.orphans(8).unwrap().stored, [other]);

    // The first node resumes. Its writes are fenced for the session that was taken over, and
    // succeed for the other one.
    assert_eq!(write_error(&mut first, update_write(other, 2)), None);
    assert_eq!(write_error(&mut first, update_write(session, 2)), Some(StorageError::Fenced));
    assert_eq!(write_error(&mut first, checkpoint_write(session, 0)), Some(StorageError::Fenced));
    assert_eq!(write_error(&mut first, StorageWrite::Delete(session)), Some(StorageError::Fenced));
    assert_eq!(write_error(&mut second, update_write(session, 3)), None);
    assert!(
        first.take_leases().unwrap().renew(None).unwrap().store_was_reset
            && first.verify_owned(Ownership::Confirmed).unwrap().is_empty()
    );
    drop(second);
    let mut second = open_storage(&redis, 2, 2);
    assert_eq!(second.sessions().unwrap(), [session]);
    assert_eq!(second.acquire(session, false).unwrap(), AcquireOutcome::RetryLater);
    let stored = second.acquire(session, true).unwrap().acquired().unwrap();
    assert_eq!((stored.epoch, stored.updates), (2, vec![vec![1; 3], vec![3; 3]]));
}

#[test]
fn settings_that_can_lose_acknowledged_writes_cause_a_warning() {
    let redis = Redis::start();
    let warnings = |query| {
        RedisStorage::open(&(redis.address() + query), HOUR, identity(1, 1))
            .unwrap()
            .warnings()
            .concat()
    };
    assert_eq!(warnings(""), "");
    let _replica = redis.start_replica();
    assert!(warnings("").contains("?replicas") && warnings("?replicas=1").is_empty());
    for [enabled, policy] in [["yes", "everysec"], ["no", "always"]] {
        redis.command(&["CONFIG", "SET", "appendonly", enabled, "appendfsync", policy]);
        assert!(warnings("?replicas=1").contains("appendfsync always"));
    }
}

#[test]
fn write_to_a_redis_cluster_waits_for_the_replicas_of_its_primary() {
    let servers = Redis::start_cluster(true);
    let url = format!("{}?replicas=1", servers[0].address());
    let mut storage = RedisStorage::open(&url, HOUR, identity(1, 1)).unwrap();
    // Only the primary of the first slots has a replica.
    for is_replicated in [true, false] {
        let is_suitable = |session: &SessionId| {
            let slot = servers[0].command(&["CLUSTER", "KEYSLOT", &session.to_string()]);
            (slot.trim().parse::<u32>().unwrap() <= 8_000) == is_replicated
        };
        let session = (1..).map(SessionId::from_random_bits).find(is_suitable).unwrap();
        assert_eq!(
            write_error(&mut storage, StorageWrite::Delete(session)).is_none(),
            is_replicated
        );
    }
    // The key that makes a write wait must not be that of a name.
    let session = SessionId::from_random_bits(1);
    let binding = Binding { session, request_digest: 0, is_persistent: false, token: 0 };
    let bind = |tenant: u8| {
        let name = SessionName::new("wait").unwrap();
        let key = NameKey { tenant: Tenant::new(&tenant.to_string()), name };
        let change = NameChange::Bind { binding, max_persistent: 0 };
        storage.names(&[(key.clone(), Some(change))]).is_ok().then_some(key)
    };
    let key = (0..=u8::MAX).find_map(bind).unwrap();
    assert_eq!(storage.names(&[(key, None)]).unwrap()[0].map(|it| it.session), Some(session));
}

#[test]
fn all_nodes_see_a_new_run_after_any_shard_fails_over_or_is_erased() {
    let servers = Redis::start_cluster(true);
    let open = |port| open_storage(&servers[1], port, 1).take_leases().unwrap();
    let mut leases = open(1);
    let mut previous = leases.renew(None).unwrap().run;
    // The former primary keeps running as a replica.
    let faults: [(usize, &[&str]); 4] =
        [(0, &["FLUSHALL"]), (1, &["FLUSHALL"]), (2, &["FLUSHALL"]), (3, &["CLUSTER", "FAILOVER"])];
    for (server, command) in faults {
        assert_eq!(servers[server].command(command), "OK\n");
        previous = eventually("an old and a new node agree on a new run", || {
            let run = leases.renew(None).ok()?.run;
            (run != previous && open(2).renew(None).ok()?.run == run).then_some(run)
        });
    }
}

#[test]
fn sessions_of_all_shards_are_listed_without_the_sets_of_their_owners() {
    let servers = Redis::start_cluster(false);
    let mut storage = open_storage(&servers[0], 1, 1);
    let sessions = Vec::from_iter((1..=20).map(SessionId::from_random_bits));
    sessions.iter().for_each(|session| storage.commit(&[checkpoint_write(*session, 0)]).unwrap());
    storage.commit(&[StorageWrite::Delete(sessions[0])]).unwrap();
    servers.iter().for_each(|server| drop(server.command(&["DEL", "weir:owned:127.0.0.1:1"])));
    assert_eq!(storage.all_sessions().unwrap(), sessions[1..]);
}

#[test]
fn later_binding_wins_in_redis_as_in_the_model_and_replaces_a_malformed_one() {
    let redis = Redis::start();
    let mut storage = open_storage(&redis, 1, 1);
    let mut model = NameTable::default();
    let key = NameKey { tenant: Tenant::default(), name: SessionName::new("grid").unwrap() };
    let mut rng = TestRng::seeded(1);
    let mut apply = |change| storage.names(&[(key.clone(), Some(change))]).unwrap()[0];
    let binding = |number: usize, token: usize| Binding {
        session: SessionId::from_random_bits(number as u128),
        request_digest: number as u128,
        is_persistent: number == 0,
        token: token as u64,
    };
    for _ in 0..300 {
        let binding = binding(rng.below(3), rng.below(4));
        let change = match rng.below(5) {
            0 => NameChange::Bind { binding, max_persistent: rng.below(2) },
            1 | 2 => NameChange::Rebind(binding),
            _ => NameChange::Release(binding.session),
        };
        let found = apply(change);
        assert_eq!(found, model.apply(&key, Some(change), found.map_or(0, |it| it.token)));
    }
    let latest = binding(1, 1 << 52);
    apply(NameChange::Rebind(latest));
    let stored = redis.command(&["KEYS", "weir:names:*:grid"]);
    for (change, expected) in
        [(NameChange::Rebind(latest), Some(latest)), (NameChange::Release(latest.session), None)]
    {
        redis.command(&["SET", stored.trim(), "damaged"]);
        assert_eq!(apply(change), expected);
    }
}

#[test]
fn silent_request_moves_to_the_new_primary_with_the_other_connections() {
    let (former, promoted) = (Redis::start(), Redis::start());
    let proxy = Proxy::start(([127, 0, 0, 1], 0).into(), former.socket());
    let url = format!("redis://{},{}", proxy.address(), promoted.socket());
    let mut storage = RedisStorage::open(&url, HOUR, identity(1, 1)).unwrap();
    let mut feeds = storage.feeds(&Clock::system(), HOUR).unwrap();
    let session = SessionId::from_random_bits(1);
    let has_session = |redis: &Redis| {
        redis.command(&["EXISTS", &Redis::session_key(&session.to_string())]) == "1\n"
    };
    proxy.partition(std::process::id(), PartitionMode::HoldResponses);
    std::thread::scope(|scope| {
        let write = scope.spawn(|| write_error(&mut storage, checkpoint_write(session, 0)));
        eventually("the request is in flight", || has_session(&former).then_some(()));
        proxy.refuse();
        feeds.list(&Tenant::default()).unwrap();
        assert_eq!(write.join().unwrap(), None);
    });
    assert!(has_session(&promoted));
}

#[test]
fn repeated_deletion_succeeds_although_the_takeover_was_lost() {
    let (redis, session) = (Redis::start(), SessionId::from_random_bits(1));
    let (mut first, mut second) = (open_storage(&redis, 1, 1), open_storage(&redis, 2, 2));
    first.commit(&[checkpoint_write(session, 0)]).unwrap();
    let deletion = |token| StorageWrite::DeleteAgain { session, token };
    assert_eq!(write_error(&mut second, deletion(None)), Some(StorageError::Fenced));
    assert_eq!(write_error(&mut second, deletion(Some(1))), None);
    assert_eq!(first.acquire(session, true).unwrap(), AcquireOutcome::Missing);
}

/// Saves the stored state of `session`, and returns a function that makes Redis lose all later writes
/// of it.
fn save_point(redis: &Redis, session: SessionId) -> impl Fn() {
    let key = Redis::session_key(&session.to_string());
    let copy = move |from: &str, to: &str| {
        for key in [key.clone(), format!("{key}:log")] {
            let (from, to) = (format!("{key}{from}"), format!("{key}{to}"));
            assert_eq!(redis.command(&["COPY", &from, &to, "REPLACE"]).trim(), "1");
        }
    };
    copy("", ":saved");
    move || copy(":saved", "")
}

/// Returns two nodes with leases, and a stored session that a third one has released.
fn released_session(redis: &Redis) -> ([RedisStorage; 2], SessionId) {
    let (mut first, session) = (open_storage(redis, 1, 1), SessionId::from_random_bits(1));
    first.commit(&[checkpoint_write(session, 0)]).unwrap();
    first.release(session).unwrap();
    let open = |port| {
        let identity = NodeIdentity { lease: HOUR, ..identity(port, 2) };
        RedisStorage::open(&redis.address(), HOUR, identity).unwrap()
    };
    ([2, 3].map(open), session)
}

#[test]
fn released_session_is_listed_for_a_backup_and_needs_a_takeover() {
    let redis = Redis::start();
    let ([mut node, _], session) = released_session(&redis);
    assert_eq!(node.all_sessions(), Ok(vec![session]));
    assert_eq!(node.acquire(session, false), Ok(AcquireOutcome::RetryLater));
    assert!(node.acquire(session, true).unwrap().acquired().is_some());
    assert_eq!(redis.command(&["EXISTS", "weir:owned:none"]).trim(), "0");
}

#[test]
fn owner_reclaims_a_lost_takeover_although_redis_is_full() {
    let redis = Redis::start();
    let ([mut owner, mut other], session) = released_session(&redis);
    let roll_back = save_point(&redis, session);
    let epoch = owner.acquire(session, true).unwrap().acquired().unwrap().epoch;
    roll_back();
    redis.command(&["CONFIG", "SET", "maxmemory", "1"]);
    let lost = owner.verify_owned(Ownership::Confirmed).unwrap();
    assert_eq!(lost, [(session, StorageError::DataLost)].into());
    assert!(matches!(other.acquire(session, true), Ok(AcquireOutcome::OwnedBy(_))));
    redis.command(&["CONFIG", "SET", "maxmemory", "0"]);
    assert_eq!(write_error(&mut owner, update_write(session, 1)), Some(StorageError::DataLost));
    assert_eq!(write_error(&mut owner, checkpoint_write(session, epoch)), None);
}

#[test]
fn former_owner_with_a_lost_later_epoch_does_not_displace_the_current_one() {
    let redis = Redis::start();
    let ([mut former, mut current], session) = released_session(&redis);
    let roll_back = save_point(&redis, session);
    let acquire =
        |node: &mut RedisStorage| node.acquire(session, true).unwrap().acquired().unwrap().epoch;
    let lost_epoch = acquire(&mut former).max(acquire(&mut former));
    roll_back();
    // A node waits for a lease before it takes over.
    let (token, now) =
        (former.fencing_token(session).unwrap(), || std::time::UNIX_EPOCH.elapsed().unwrap());
    while now().as_millis() <= token.into() {}
    let epoch = acquire(&mut current);
    assert!(epoch < lost_epoch);
    let returned = write_error(&mut former, checkpoint_write(session, lost_epoch));
    assert_eq!(returned, Some(StorageError::Fenced));
    assert_eq!(write_error(&mut current, checkpoint_write(session, epoch)), None);
}

#[test]
fn lease_is_revoked_only_if_key_matches() {
    let redis = Redis::start();
    let (old, current) = (identity(1, 1), NodeIdentity { lease: HOUR, ..identity(1, 2) });
    let (address, key) = (current.address, current.key);
    let _current = RedisStorage::open(&redis.address(), HOUR, current).unwrap();
    let mut other = open_storage(&redis, 2, 3).take_leases().unwrap();
    other.end(address, old.key).unwrap();
    assert_eq!(other.renew(None).unwrap().peers[0].key, Some(key));
    other.end(address, key).unwrap();
    assert!(other.renew(None).unwrap().peers.is_empty());
}

/// The shared secret lets each server validate the signed links that the others create.
#[test]
fn nodes_share_a_secret_that_survives_data_loss() {
    let redis = Redis::start();
    let start = |port: u16| {
        let mut storage = open_storage(&redis, port, 1);
        (storage.get_or_init_secret([port as u8; 32]).unwrap(), storage.take_leases().unwrap())
    };
    let ((first, mut first_leases), (second, _)) = (start(1), start(2));
    assert_eq!([first.get(), second.get()], [[1; 32]; 2]);
    redis.command(&["FLUSHALL"]);
    // This node starts before a running one has stored the secret again.
    let (early, mut early_leases) = start(3);
    assert!(first_leases.renew(None).unwrap().was_erased);
    early_leases.renew(None).unwrap();
    assert_eq!([first.get(), early.get(), start(4).0.get()], [[1; 32]; 3]);
}

#[test]
fn concurrent_takeover_has_one_winner() {
    let redis = Redis::start();
    let session = SessionId::from_random_bits(1);
    open_storage(&redis, 9, 1).commit(&[checkpoint_write(session, 0)]).unwrap();
    let is_acquired = &AtomicBool::new(false);
    let epochs = std::thread::scope(|scope| {
        let contender = |port| {
            let redis = &redis;
            move || {
                let mut storage = open_storage(redis, port, 1);
                let mut leases = storage.take_leases().unwrap();
                loop {
                    leases.renew(None).unwrap();
                    match storage.acquire(session, true).unwrap() {
                        AcquireOutcome::Acquired(stored) => {
                            is_acquired.store(true, Ordering::Relaxed);
                            break stored.epoch;
                        }
                        _ if is_acquired.load(Ordering::Relaxed) => break 0,
                        AcquireOutcome::OwnedBy(_) | AcquireOutcome::RetryLater => {}
                        AcquireOutcome::Missing => panic!("the session is missing from the store"),
                    }
                }
            }
        };
        let nodes: Vec<_> = (1..5).map(|port| scope.spawn(contender(port))).collect();
        nodes.into_iter().map(|handle| handle.join().unwrap()).collect::<Vec<_>>()
    });
    assert_eq!(epochs.iter().sum::<u64>(), 1, "{epochs:?}");
}

#[test]
fn redis_data_loss_is_detected() {
    let redis = Redis::start();
    let mut storage = open_storage(&redis, 1, 1);
    let session = SessionId::from_random_bits(1);
    let key = Redis::session_key(&session.to_string());
    let log = format!("{key}:log");
    for (command, expected) in [
        (vec!["FLUSHALL"], Some(StorageError::DataLost)),
        // A rollback of the last write, and an eviction.
        (vec!["HINCRBY", &key, "sequence", "-1"], Some(StorageError::DataLost)),
        (vec!["DEL", &log], Some(StorageError::DataLost)),
        (vec!["PING"], None),
    ] {
        storage.commit(&[checkpoint_write(session, 0), update_write(session, 1)]).unwrap();
        redis.command(&command);

        let found = storage.verify_owned(Ownership::Confirmed).unwrap().remove(&session);
        assert_eq!(
            (found, write_error(&mut storage, update_write(session, 2))),
            (expected.clone(), expected),
            "{command:?}"
        );
        assert_eq!(redis.command(&["EXISTS", "weir:format"]), "1\n");
    }
}

#[test]
fn redis_cluster_satisfies_storage_contract() {
    let servers = Redis::start_cluster(false);
    let mut run = 0;
    check_contract(1 << 20, || {
        run += 1;
        Box::new(open_storage(&servers[1], 1, run))
    });
    // One commit spans many sessions, which are spread over all Redis nodes.
    let mut storage = open_storage(&servers[2], 2, 1);
    let sessions = (11..60).map(SessionId::from_random_bits);
    let checkpoints: Vec<StorageWrite> =
        sessions.map(|session| checkpoint_write(session, 0)).collect();
    storage.commit(&checkpoints).unwrap();
    assert_eq!(storage.sessions().unwrap().len(), 49);
    feeds::check_contract(|| storage.feeds(&Clock::system(), HOUR).unwrap());
}

#[test]
fn commit_requires_the_configured_replicas() {
    let redis = Redis::start();
    let open = || {
        RedisStorage::open(&format!("{}?replicas=1", redis.address()), HOUR, identity(1, 1))
            .unwrap()
    };
    let session = SessionId::from_random_bits(1);
    let failures = open().commit(&[checkpoint_write(session, 0)]).unwrap_err();
    assert!(failures[&session].to_string().contains("0 of 1 Redis replicas"), "{failures:?}");
    let replica = redis.start_replica();

    open().commit(&[checkpoint_write(SessionId::from_random_bits(2), 0)]).unwrap();
    // The address of a replica leads to its primary.
    assert_eq!(open_storage(&replica, 1, 2).sessions().unwrap().len(), 2);
}

#[test]
fn the_manuals_acl_suffices() {
    let redis = Redis::start();
    let manual = include_str!("../../docs/operations/clustering.md");
    let command = manual.lines().find(|line| line.starts_with("ACL SETUSER")).unwrap();
    assert_eq!(redis.command(&Vec::from_iter(command.split(' '))), "OK\n");
    let (url, mut run) = (format!("redis://weir:PASSWORD@{}", redis.socket()), 0);
    let mut open = || {
        run += 1;
        RedisStorage::open(&url, HOUR, identity(1, run)).unwrap()
    };
    check_contract(1 << 20, || Box::new(open()));
    let storage = open();
    feeds::check_contract(|| storage.feeds(&Clock::system(), HOUR).unwrap());
}

#[test]
fn redis_tls_trusts_only_system_certificates() {
    let redis = Redis::with_tls();
    let serve = |authority: Option<&Path>| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        // `--parent 0` is not the real parent process, so the server exits right after startup.
        command.args(["serve", "--port", "0", "--parent", "0", "--store", &redis.address()]);
        authority.map(|path| command.env("SSL_CERT_FILE", path));
        let output = command.output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    let authority = &redis.certificates.as_ref().unwrap().authority;
    let (code, stderr) = serve(Some(authority));
    assert_eq!(code, Some(0), "{stderr}");
    let (code, stderr) = serve(None);
    assert_eq!(code, Some(2), "{stderr}");
}

#[test]
fn errors_never_print_the_store_password() {
    let schemes = ["redis", "valkey", "redis+sentinel", "redis+unix"];
    let addresses = schemes.map(|scheme| {
        ["127.0.0.1:1/0", ":x/"].map(|host| format!("{scheme}://user:secret@{host}"))
    });
    let malformed = ["redis:/:secret@host:1", ":secret@host:1", "host:6379,password=secret"];
    for address in addresses.as_flattened().iter().map(String::as_str).chain(malformed) {
        let output = Command::new(env!("CARGO_BIN_EXE_weir"))
            .args(["serve", "--port", "0", "--store", address])
            .output()
            .unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        assert!(!stderr.is_empty() && !stderr.contains("secret"), "{stderr}");
    }
}

#[test]
fn missing_or_wrong_redis_password_is_named_as_the_cause() {
    let redis = Redis::with_settings(vec!["--requirepass".to_owned(), "secret".to_owned()]);
    for credentials in ["", ":wrong@"] {
        let url = format!("redis://{credentials}{}", redis.socket());
        let error = RedisStorage::open(&url, HOUR, identity(1, 1)).err().unwrap().to_string();
        assert!(error.contains(":PASSWORD@"), "{error}");
    }
}

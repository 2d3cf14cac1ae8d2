//! What every place for records promises, each by the real one; and a Redis that goes away.

mod feeds;

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tempfile::TempDir;
use weir::ids::{PublicKey, SessionId, SystemVersion};
use weir::policy::access::Tenant;
use weir::policy::roster::{Roster, RosterChange};
use weir::protocol::record::UpdateRecord;
use weir::runtime::storage::folder::FolderStorage;
use weir::runtime::storage::redis::{Member, RedisStorage};
use weir::runtime::storage::{
    KeptSession, NodeAddress, Storage, StorageFault, StorageWrite, TakenUp, Unkept,
};
use weir_solver::{Change, Update};

use crate::support::Draws;

/// A Redis of the test's own, which writes its log at every change.
pub struct Redis {
    server: Option<Child>,
    port: u16,
    folder: TempDir,
    certificates: Option<Certificates>,
    settings: Vec<String>,
}

/// A certificate for this machine, and that of who signed it.
struct Certificates {
    authority: PathBuf,
    certificate: PathBuf,
    key: PathBuf,
}

impl Redis {
    pub fn start() -> Self {
        Self::new(false, vec![])
    }

    /// One with these arguments, too.
    pub fn with_settings(settings: Vec<String>) -> Self {
        Self::new(false, settings)
    }

    fn with_tls() -> Self {
        Self::new(true, vec![])
    }

    /// One of a cluster, which is not joined yet.
    fn of_cluster() -> Self {
        let bus = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let settings = ["--cluster-enabled", "yes", "--cluster-port", &bus.to_string()];
        Self::new(false, settings.map(str::to_owned).to_vec())
    }

    fn replica_of(&self) -> Self {
        let settings = ["--replicaof", "127.0.0.1", &self.port.to_string()];
        Self::new(false, settings.map(str::to_owned).to_vec())
    }

    /// What it answers to a command.
    pub fn ask(&self, words: &[&str]) -> String {
        let port = self.port.to_string();
        let asked = Command::new("redis-cli").args(["-p", &port]).args(words).output().unwrap();
        assert!(asked.status.success());
        String::from_utf8(asked.stdout).unwrap()
    }

    pub fn signal(&self, name: &str) {
        let id = self.server.as_ref().unwrap().id().to_string();
        assert!(Command::new("kill").args([name, &id]).status().unwrap().success());
    }

    fn new(with_tls: bool, settings: Vec<String>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let certificates = with_tls.then(|| Certificates::make(folder.path()));
        let mut redis = Self { server: None, port, folder, certificates, settings };
        redis.go_on();
        redis
    }

    pub fn address(&self) -> String {
        let scheme = if self.certificates.is_some() { "rediss" } else { "redis" };
        format!("{scheme}://127.0.0.1:{}", self.port)
    }

    /// Starts again, with what it had.
    pub fn go_on(&mut self) {
        let port = self.port.to_string();
        let mut command = Command::new("redis-server");
        command.current_dir(self.folder.path()).stdout(Stdio::null());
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
            let ended = self.server.as_mut().unwrap().try_wait().unwrap();
            assert!(ended.is_none(), "redis-server has ended: {ended:?}");
        }
    }

    /// Whether it has read its log and answers, or asks for its password.
    fn is_ready(&self) -> bool {
        let Ok(mut socket) = TcpStream::connect(("127.0.0.1", self.port)) else { return false };
        if self.certificates.is_some() {
            return true;
        }
        let mut answer = [0; 5];
        let answered = socket.write_all(b"PING\r\n").and_then(|()| socket.read_exact(&mut answer));
        answered.is_ok() && matches!(&answer, b"+PONG" | b"-NOAU")
    }

    /// Loses its data, while it does not run.
    pub fn forget(&self) {
        std::fs::remove_dir_all(self.folder.path().join("appendonlydir")).unwrap();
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
    fn make(folder: &Path) -> Self {
        let [authority, authority_key, certificate, key, request] =
            ["ca.pem", "ca.key", "own.pem", "own.key", "own.csr"].map(|name| folder.join(name));
        let extensions = folder.join("extensions");
        std::fs::write(&extensions, "subjectAltName=IP:127.0.0.1\n").unwrap();
        let openssl = |arguments: &[&std::ffi::OsStr]| {
            let output =
                Command::new("openssl").args(arguments).output().expect("openssl is there");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        };
        let words = |text: &'static str| text.split(' ').map(std::ffi::OsStr::new);
        let made: Vec<_> = words("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=ca -keyout")
            .chain([authority_key.as_os_str(), "-out".as_ref(), authority.as_os_str()])
            .collect();
        openssl(&made);
        let asked: Vec<_> =
            words("req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=redis -keyout")
                .chain([key.as_os_str(), "-out".as_ref(), request.as_os_str()])
                .collect();
        openssl(&asked);
        let signed: Vec<_> = words("x509 -req -days 2 -CAcreateserial -in")
            .chain([request.as_os_str(), "-CA".as_ref(), authority.as_os_str()])
            .chain(["-CAkey".as_ref(), authority_key.as_os_str()])
            .chain(["-extfile".as_ref(), extensions.as_os_str()])
            .chain(["-out".as_ref(), certificate.as_os_str()])
            .collect();
        openssl(&signed);
        Self { authority, certificate, key }
    }
}

fn updates(session: SessionId, number: u64) -> StorageWrite {
    StorageWrite::Updates { session, number, record: vec![number as u8; 3] }
}

fn check_rosters(mut open: impl FnMut() -> Box<dyn Storage>) {
    let mut ask = |tenant, change| open().roster(&Tenant::new(tenant), change).unwrap();
    let add = |name: &str, key| Some(RosterChange::Add(name.into(), PublicKey([key; 32])));
    let only = |name: &str, key| Roster([(name.into(), PublicKey([key; 32]))].into());
    assert_eq!(ask("../grid", add("é", 1)), only("é", 1));
    assert_eq!(ask("../grid", add("é", 2)), only("é", 1));
    assert_eq!(ask("heat", None), Roster::default());
    ask("../grid", add("b", 3));
    ask("../grid", Some(RosterChange::Remove("é".into())));
    assert_eq!(ask("../grid", None), only("b", 3));
}

/// `open` is called again and again for the same place.
fn check(parts: usize, mut open: impl FnMut() -> Box<dyn Storage>) {
    check_rosters(&mut open);
    let [first, second] = [1, 2].map(SessionId::from_random_bits);
    let record: Vec<u8> = (0..parts / 2 * 3).map(|at| (at / 7) as u8).collect();
    let mut storage = open();
    assert_eq!(storage.sessions().unwrap(), []);
    let saved = StorageWrite::Session { session: first, life: 0, record: record.clone() };
    let short = StorageWrite::Session { session: second, life: 0, record: vec![9] };
    storage.commit(&[saved, short, updates(first, 2), updates(first, 300)]).unwrap();
    storage.commit(&[updates(second, 1), StorageWrite::Forget(second)]).unwrap();
    drop(storage);

    for life in 1..3 {
        let mut storage = open();
        assert_eq!(storage.sessions().unwrap(), [first]);
        let kept = storage.take_up(first, false).unwrap().kept().unwrap();
        let expected = vec![vec![2; 3], vec![44; 3]];
        assert!(kept.session == record, "{} bytes", kept.session.len());
        assert_eq!((kept.life, kept.updates), (life, expected));
        assert_eq!(storage.take_up(second, true).unwrap(), TakenUp::Missing);
    }
    let mut storage = open();
    let whole = StorageWrite::Session { session: first, life: 2, record: vec![5; 4] };
    storage.commit(&[whole]).unwrap();
    let kept = storage.take_up(first, false).unwrap().kept().unwrap();
    let expected =
        KeptSession { life: 3, session: vec![5; 4], updates: vec![], is_cut_short: false };
    assert_eq!(kept, expected);
    storage.commit(&[StorageWrite::Forget(first)]).unwrap();
    let found = storage.take_up(first, true).unwrap();
    assert_eq!((storage.sessions().unwrap(), found), (vec![], TakenUp::Missing));
}

#[test]
fn a_folder_keeps_its_promises() {
    let folder = tempfile::tempdir().unwrap();
    check(1 << 20, || Box::new(FolderStorage::open(folder.path()).unwrap()));
}

/// An update that adds to `b`, as a record of this session.
fn record(session: SessionId, version: u64) -> Vec<u8> {
    let mut delta = Update::default();
    (0..40).for_each(|row| delta.edit_rhs(row, Change::Add(version as f64), None));
    let update =
        UpdateRecord { delta, report: None, source: None, version: SystemVersion(version) };
    UpdateRecord::to_bytes(session, &[update])
}

/// What a store gives of a session: how many of its updates, and whether there was more, where it is as it was written
/// so far. None where the store or the record itself says that it is not.
fn updates_found(storage: &mut FolderStorage, session: SessionId) -> Option<(usize, bool)> {
    storage.close();
    let kept = storage.take_up(session, false).ok()?.kept().expect("it is there");
    let records = || [&kept.session].into_iter().chain(&kept.updates);
    if records().any(|it| UpdateRecord::from_bytes(session, it).is_err()) {
        return None;
    }
    assert!(records().zip(1..).all(|(found, version)| *found == record(session, version)));
    Some((kept.updates.len(), kept.is_cut_short))
}

#[test]
fn damage_costs_the_session_whose_file_it_is_in_and_is_told() {
    const UPDATES: usize = 5;
    let folder = tempfile::tempdir().unwrap();
    let [damaged, other] = [1, 2].map(SessionId::from_random_bits);
    let mut storage = FolderStorage::open(folder.path()).unwrap();
    let sessions = [damaged, other].map(|session| StorageWrite::Session {
        session,
        life: 0,
        record: record(session, 1),
    });
    storage.commit(&sessions).unwrap();
    for number in 2..2 + UPDATES as u64 {
        let update =
            |session| StorageWrite::Updates { session, number, record: record(session, number) };
        storage.commit(&[damaged, other].map(update)).unwrap();
    }
    let path = folder.path().join(damaged.to_string());
    let file = std::fs::read(&path).unwrap();
    let mut draws = Draws::seeded(3);
    for _ in 0..1_000 {
        let mut file = file.clone();
        let at = draws.below(file.len());
        file[at] ^= 1 << draws.below(8);
        std::fs::write(&path, &file).unwrap();
        assert_eq!(updates_found(&mut storage, damaged), None, "byte {at}");
        assert_eq!(std::fs::read(&path).unwrap()[24..], file[24..], "it is left as it is");
    }
    assert_eq!(updates_found(&mut storage, other), Some((UPDATES, false)));

    // What is cut off was acknowledged, also where the cut is between two updates.
    let update_bytes = record(damaged, 1).len() + 25;
    let between = (0..=UPDATES).map(|records| 24 + records * update_bytes);
    for length in between.chain((0..100).map(|_| draws.below(file.len()))) {
        std::fs::write(&path, &file[..length]).unwrap();
        assert_eq!(updates_found(&mut storage, damaged), None, "{length} of {}", file.len());
    }

    // A machine that stopped leaves what was being written unfinished, or room for it.
    let number = UPDATES as u64 + 2;
    let next = || {
        let record = record(damaged, number);
        [StorageWrite::Updates { session: damaged, number, record }]
    };
    for _ in 0..100 {
        std::fs::write(&path, &file).unwrap();
        assert_eq!(updates_found(&mut storage, damaged), Some((UPDATES, false)));
        let before = std::fs::read(&path).unwrap();
        storage.commit(&next()).unwrap();
        let after = std::fs::read(&path).unwrap();
        let length = before.len() + draws.below(update_bytes);
        let mut cut = [&before, &after[before.len()..length]].concat();
        cut.resize(length + draws.below(2) * 5_000, 0);
        std::fs::write(&path, &cut).unwrap();
        let is_cut_short = cut.len() > before.len();
        assert_eq!(updates_found(&mut storage, damaged), Some((UPDATES, is_cut_short)), "{length}");
        // What comes next has its place.
        storage.commit(&next()).unwrap();
        assert_eq!(updates_found(&mut storage, damaged), Some((UPDATES + 1, false)), "{length}");
    }
}

const HOUR: Duration = Duration::from_secs(3_600);
const LEASE: Duration = Duration::from_millis(300);

/// A node that serves at this port, or the next run of one.
fn member(port: u16, run: u64) -> Member {
    let (address, key) = (([127, 0, 0, 1], port).into(), PublicKey([run as u8; 32]));
    Member { address, key, is_encrypted: false, host: "test".to_owned(), run, lease: LEASE }
}

fn node(redis: &Redis, port: u16, run: u64) -> RedisStorage {
    RedisStorage::open(&redis.address(), HOUR, member(port, run)).unwrap()
}

fn whole(session: SessionId, life: u64) -> StorageWrite {
    StorageWrite::Session { session, life, record: vec![9; 4] }
}

/// What a node is told that writes this.
fn told(storage: &mut RedisStorage, write: StorageWrite) -> Option<StorageFault> {
    let session = write.session();
    storage.commit(&[write]).err().map(|mut unkept: Unkept| unkept.remove(&session).unwrap())
}

#[test]
fn a_redis_keeps_its_promises() {
    let (redis, mut run) = (Redis::start(), 0);
    check(16 << 20, || {
        run += 1;
        Box::new(node(&redis, 1, run))
    });
}

#[test]
fn a_redis_is_connected_to_again_and_what_nobody_goes_on_with_vanishes() {
    let mut redis = Redis::start();
    let mut storage = node(&redis, 1, 1);
    let session = SessionId::from_random_bits(1);
    storage.commit(&[StorageWrite::Session { session, life: 0, record: vec![1] }]).unwrap();
    redis.kill();
    assert!(storage.commit(&[updates(session, 1)]).is_err());
    redis.go_on();
    storage.commit(&[whole(session, 0), updates(session, 2)]).unwrap();
    // A broken connection is noticed with the next question, and that is answered.
    redis.kill();
    redis.go_on();
    assert_eq!(storage.sessions().unwrap(), [session]);
    let kept = storage.take_up(session, false).unwrap().kept().unwrap();
    assert_eq!((kept.session, kept.updates), (vec![9; 4], vec![vec![2; 3]]));

    let brief = Duration::from_millis(1);
    let mut storage = RedisStorage::open(&redis.address(), brief, member(2, 1)).unwrap();
    let session = SessionId::from_random_bits(2);
    storage.commit(&[whole(session, 0)]).unwrap();
    while storage.take_up(session, true).unwrap() != TakenUp::Missing {}
    assert_eq!(storage.sessions().unwrap(), []);
}

#[test]
fn of_two_nodes_one_owns_a_session_and_the_other_writes_nothing() {
    let redis = Redis::start();
    let (mut first, mut second) = (node(&redis, 1, 1), node(&redis, 2, 1));
    let [session, other] = [1, 2].map(SessionId::from_random_bits);
    first.commit(&[whole(session, 0), whole(other, 0), updates(session, 1)]).unwrap();
    let owner = NodeAddress { socket: member(1, 1).address, is_encrypted: false };
    assert_eq!(second.take_up(session, true).unwrap(), TakenUp::Elsewhere(owner));
    let renewal = second.renew_lease().unwrap();
    assert_eq!((renewal.others[0].address, renewal.others.len()), (owner, 1));

    // The first one sleeps. The second waits for its lease, and for as long as it is told to.
    let is_over = |taken_up: &TakenUp| !matches!(taken_up, TakenUp::Elsewhere(_));
    while !is_over(&second.take_up(session, false).unwrap()) {}
    while !second.renew_lease().unwrap().others.is_empty() {}
    assert_eq!(second.take_up(session, false).unwrap(), TakenUp::NotYet);
    let mut orphans = second.orphans(8).unwrap();
    orphans.sort_unstable();
    assert_eq!(orphans, [session, other]);
    let kept = second.take_up(session, true).unwrap().kept().unwrap();
    assert_eq!((kept.life, kept.session, kept.updates), (1, vec![9; 4], vec![vec![1; 3]]));
    assert_eq!(second.orphans(8).unwrap(), [other]);

    // It wakes up: what it still writes of the one session is refused, and of the other it is kept.
    assert_eq!(told(&mut first, updates(other, 2)), None);
    assert_eq!(told(&mut first, updates(session, 2)), Some(StorageFault::Replaced));
    assert_eq!(told(&mut first, whole(session, 0)), Some(StorageFault::Replaced));
    assert_eq!(told(&mut first, StorageWrite::Forget(session)), Some(StorageFault::Replaced));
    assert_eq!(told(&mut second, updates(session, 3)), None);
    assert!(first.renew_lease().unwrap().is_anew && first.review().unwrap().is_empty());
    drop(second);
    let mut second = node(&redis, 2, 2);
    assert_eq!(second.sessions().unwrap(), [session]);
    let kept = second.take_up(session, false).unwrap().kept().unwrap();
    assert_eq!((kept.life, kept.updates), (2, vec![vec![1; 3], vec![3; 3]]));
}

#[test]
fn a_lease_is_revoked_only_while_it_shows_the_key_that_was_refused() {
    let redis = Redis::start();
    let (former, present) = (member(1, 1), Member { lease: HOUR, ..member(1, 2) });
    let (address, key) = (present.address, present.key);
    let _present = RedisStorage::open(&redis.address(), HOUR, present).unwrap();
    let mut other = node(&redis, 2, 3);
    other.revoke_lease(address, former.key).unwrap();
    assert_eq!(other.renew_lease().unwrap().others[0].key, Some(key));
    other.revoke_lease(address, key).unwrap();
    assert!(other.renew_lease().unwrap().others.is_empty());
}

/// Each server then knows the links that another one has made.
#[test]
fn all_nodes_of_a_redis_have_one_secret() {
    let redis = Redis::start();
    for offered in 1..=3 {
        let mut node = node(&redis, offered, 1);
        assert_eq!(node.share_secret([offered as u8; 32]), Ok([1; 32]));
    }
}

#[test]
fn of_many_that_take_up_a_session_at_once_one_gets_it() {
    let redis = Redis::start();
    let session = SessionId::from_random_bits(1);
    node(&redis, 9, 1).commit(&[whole(session, 0)]).unwrap();
    let is_taken = &AtomicBool::new(false);
    let taken_up = std::thread::scope(|scope| {
        let node = |port| {
            let redis = &redis;
            move || {
                let mut node = node(redis, port, 1);
                loop {
                    node.renew_lease().unwrap();
                    match node.take_up(session, true).unwrap() {
                        TakenUp::Kept(kept) => {
                            is_taken.store(true, Ordering::Relaxed);
                            break kept.life;
                        }
                        _ if is_taken.load(Ordering::Relaxed) => break 0,
                        TakenUp::Elsewhere(_) | TakenUp::NotYet => {}
                        TakenUp::Missing => panic!("it is there"),
                    }
                }
            }
        };
        let nodes: Vec<_> = (1..5).map(|port| scope.spawn(node(port))).collect();
        nodes.into_iter().map(|node| node.join().unwrap()).collect::<Vec<_>>()
    });
    assert_eq!(taken_up.iter().sum::<u64>(), 1, "{taken_up:?}");
}

#[test]
fn a_redis_that_has_lost_something_is_found_out() {
    let redis = Redis::start();
    let mut node = node(&redis, 1, 1);
    let session = SessionId::from_random_bits(1);
    let key = format!("weir:session:{session}");
    for (lost, fault) in [
        (vec!["FLUSHALL"], Some(StorageFault::Forgotten)),
        // Its last update.
        (vec!["XDEL", &key, "0-9"], Some(StorageFault::Forgotten)),
        (vec!["PING"], None),
    ] {
        node.commit(&[whole(session, 0), updates(session, 1)]).unwrap();
        redis.ask(&lost);
        // A Redis that has lost something was away.
        redis.ask(&["CLIENT", "KILL", "TYPE", "normal"]);
        let found = node.review().unwrap().remove(&session);
        assert_eq!(
            (found, told(&mut node, updates(session, 2))),
            (fault.clone(), fault),
            "{lost:?}"
        );
    }
}

#[test]
fn a_redis_cluster_keeps_its_promises() {
    let servers = [0, 1, 2].map(|_| Redis::of_cluster());
    let slots = [["0", "5000"], ["5001", "11000"], ["11001", "16383"]];
    for (server, [from, to]) in servers.iter().zip(slots) {
        server.ask(&["CLUSTER", "ADDSLOTSRANGE", from, to]);
        let bus = &servers[0].settings[3];
        server.ask(&["CLUSTER", "MEET", "127.0.0.1", &servers[0].port.to_string(), bus]);
    }
    let is_ready = |server: &Redis| server.ask(&["CLUSTER", "INFO"]).contains("cluster_state:ok");
    while !servers.iter().all(is_ready) {}
    let mut run = 0;
    check(16 << 20, || {
        run += 1;
        Box::new(node(&servers[1], 1, run))
    });
    // Sessions are spread over all of them, and a commit has many.
    let mut node = node(&servers[2], 2, 1);
    let sessions = (11..60).map(SessionId::from_random_bits);
    let wholes: Vec<StorageWrite> = sessions.map(|session| whole(session, 0)).collect();
    node.commit(&wholes).unwrap();
    assert_eq!(node.sessions().unwrap().len(), 49);
    feeds::check(&node);
}

#[test]
fn a_change_is_kept_when_as_many_replicas_have_it_as_were_asked_for() {
    let redis = Redis::start();
    let open = || {
        RedisStorage::open(&format!("{}?replicas=1", redis.address()), HOUR, member(1, 1)).unwrap()
    };
    let session = SessionId::from_random_bits(1);
    let unkept = open().commit(&[whole(session, 0)]).unwrap_err();
    assert!(unkept[&session].to_string().contains("0 of 1 replicas"), "{unkept:?}");
    let replica = redis.replica_of();
    while !replica.ask(&["INFO", "replication"]).contains("master_link_status:up") {}
    open().commit(&[whole(SessionId::from_random_bits(2), 0)]).unwrap();
    let refused =
        RedisStorage::open(&replica.address(), HOUR, member(2, 1)).err().unwrap().to_string();
    assert!(refused.contains(&format!("127.0.0.1:{}", redis.port)), "{refused}");
}

#[test]
fn a_redis_behind_tls_is_trusted_by_the_certificates_of_the_machine_alone() {
    let redis = Redis::with_tls();
    let serve = |authority: Option<&Path>| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        // It has another parent, so it ends as soon as it listens.
        command.args(["serve", "--port", "0", "--parent", "0", "--store", &redis.address()]);
        authority.map(|path| command.env("SSL_CERT_FILE", path));
        let output = command.output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    let authority = &redis.certificates.as_ref().unwrap().authority;
    let (code, said) = serve(Some(authority));
    assert_eq!(code, Some(0), "{said}");
    let (code, said) = serve(None);
    assert_eq!(code, Some(2), "{said}");
}

#[test]
fn an_address_is_never_repeated_with_its_password() {
    for address in ["redis://user:secret@127.0.0.1:1", "redis://user:secret@:x/"] {
        let output = Command::new(env!("CARGO_BIN_EXE_weir"))
            .args(["serve", "--port", "0", "--store", address])
            .output()
            .unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(!said.is_empty() && !said.contains("secret"), "{said}");
    }
}

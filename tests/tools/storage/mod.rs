//! Contract tests of the Redis store, and tests of Redis failures.

mod compatibility;
mod feeds;
mod ownership;
mod settings;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use weir_policy::access::Tenant;
use weir_policy::formats::FORMATS;
use weir_policy::ids::{PublicKey, SessionId, SessionName, SystemVersion};
use weir_policy::names::{Binding, NameChange, NameKey, NameTable};
use weir_runtime::clock::Clock;
use weir_store::redis::{NodeIdentity, RedisStorage};
use weir_store::{AcquireOutcome, Cluster, SessionLog, StorageError, StorageWrite};

use crate::http::swarm::node::reserve_port;
use crate::http::swarm::proxy::{PartitionMode, Proxy};
use crate::support::TestRng;
use crate::support::http::process::STATE_HOME;
use crate::support::redis::Redis;
use crate::support::storage::feeds::check_feed_contract;
use crate::support::storage::{
    ALLOW_TAKEOVER, HOUR, NO_TAKEOVER, check_contract, checkpoint_with, checkpoint_write,
    update_write, write_error,
};
use crate::support::wait::eventually;

const LEASE: Duration = Duration::from_millis(300);

/// The contract test writes a record that is larger than this.
const CHUNK_BYTES: usize = 1 << 20;

/// Returns the identity of a node on `port`. `run` distinguishes restarts of the same node.
fn identity(port: u16, run: u64) -> NodeIdentity {
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], port));
    let key = PublicKey([run as u8; 32]);
    NodeIdentity {
        name: address.to_string(),
        address,
        key,
        is_encrypted: false,
        host: "test".to_owned(),
        run,
        lease: LEASE,
        formats: FORMATS,
    }
}

/// Opens the store at `url`. These tests save no copy of a session, so they need no folder for that.
fn try_open(url: &str, identity: NodeIdentity) -> Result<RedisStorage, StorageError> {
    RedisStorage::open(url, HOUR, identity, PathBuf::new())
}

fn open_storage(redis: &Redis, port: u16, run: u64) -> RedisStorage {
    try_open(&format!("{}?replicas=0", redis.address()), identity(port, run)).unwrap()
}

#[test]
fn redis_satisfies_storage_contract() {
    let redis = Redis::start();
    let mut run = 0;
    check_contract(CHUNK_BYTES, || {
        run += 1;
        Box::new(open_storage(&redis, 1, run))
    });
}

#[test]
fn redis_reconnects_and_sessions_do_not_expire() {
    let mut redis = Redis::start();
    let mut storage = open_storage(&redis, 1, 1);
    let session = SessionId::from_random_bits(1);
    storage.commit(&[checkpoint_with(session, 0, vec![1])]).unwrap();

    redis.kill();
    assert!(storage.commit(&[update_write(session, 1)]).is_err());
    redis.restart();
    storage.commit(&[checkpoint_write(session, 0), update_write(session, 2)]).unwrap();

    // The next request detects the broken connection, reconnects and succeeds.
    redis.kill();
    redis.restart();
    assert_eq!(storage.sessions().unwrap(), [session]);
    let stored = storage.acquire(session, NO_TAKEOVER).unwrap().acquired().unwrap();
    assert_eq!((stored.checkpoint, stored.updates), (vec![9; 4], vec![vec![2; 3]]));

    let short_ttl = Duration::from_millis(1);
    let mut storage =
        RedisStorage::open(&redis.address(), short_ttl, identity(2, 1), redis.recovery_dir())
            .unwrap();
    let session = SessionId::from_random_bits(2);
    storage.commit(&[checkpoint_write(session, 0)]).unwrap();
    assert_eq!(redis.command(&["PTTL", &Redis::session_key(&session.to_string())]).trim(), "-1");
}

#[test]
fn deletion_leaves_only_a_small_marker_that_expires() {
    let redis = Redis::start();
    let mut storage = open_storage(&redis, 1, 1);
    let session = SessionId::from_random_bits(1);
    let key = Redis::session_key(&session.to_string());
    let record = vec![1; 1 << 20];
    storage
        .commit(&[StorageWrite::Checkpoint {
            session,
            epoch: 0,
            version: SystemVersion(0),
            record,
            archive: None,
        }])
        .unwrap();
    for _ in 0..2 {
        storage.commit(&[StorageWrite::Delete(session)]).unwrap();
    }
    assert_eq!(redis.command(&["KEYS", "weir:[so]*"]).trim(), key);
    assert_eq!(redis.command(&["HGET", &key, "owner"]), "deleted\n");
    assert!(redis.command(&["HVALS", &key]).len() < 50);
    assert!(redis.command(&["PTTL", &key]).trim().parse::<i64>().unwrap() > 0);
    assert_eq!(write_error(&mut storage, checkpoint_write(session, 0)), Some(StorageError::Fenced));
}

#[test]
fn hints_that_a_failover_has_brought_back_are_removed() {
    const HINTS: &str = "weir:owned:127.0.0.1:1";
    let redis = Redis::start();
    let mut storage = open_storage(&redis, 1, 1);
    let mut other = open_storage(&redis, 2, 1);
    let [held, deleted, moved] = [1, 2, 3].map(SessionId::from_random_bits);
    storage.commit(&[checkpoint_write(held, 0), checkpoint_write(deleted, 0)]).unwrap();
    storage.commit(&[StorageWrite::Delete(deleted)]).unwrap();
    other.commit(&[checkpoint_write(moved, 0)]).unwrap();
    let add_stale_hints =
        || redis.command(&["SADD", HINTS, &deleted.to_string(), &moved.to_string()]);

    add_stale_hints();
    assert!(storage.verify_owned().unwrap().is_empty());
    assert_eq!(redis.command(&["SMEMBERS", HINTS]).trim(), held.to_string());

    add_stale_hints();
    assert_eq!(open_storage(&redis, 1, 2).sessions().unwrap(), [held]);
    assert_eq!(redis.command(&["SMEMBERS", HINTS]).trim(), held.to_string());
}

#[test]
fn large_write_is_invisible_until_it_is_complete() {
    let redis = Redis::start();
    let mut storage = open_storage(&redis, 1, 1);
    let session = SessionId::from_random_bits(1);
    let limit = redis.statistic("used_memory:") + 3_000_000;
    redis.command(&["CONFIG", "SET", "maxmemory", &limit.to_string()]);
    let large = checkpoint_with(session, 0, vec![1; 8 << 20]);
    assert_eq!(write_error(&mut storage, large.clone()), Some(StorageError::Full));
    assert!(redis.statistic("cmdstat_rpush:calls=") > 1, "some parts were written");
    assert_eq!(
        open_storage(&redis, 2, 1).acquire(session, ALLOW_TAKEOVER),
        Ok(AcquireOutcome::Missing)
    );

    // The other node has not fenced the session, and a failed write leaves the stored one intact.
    storage.commit(&[checkpoint_write(session, 0)]).unwrap();
    assert_eq!(write_error(&mut storage, large), Some(StorageError::Full));
    assert_eq!(
        storage.acquire(session, NO_TAKEOVER).unwrap().acquired().unwrap().checkpoint,
        [9; 4]
    );
}

#[test]
fn mistakes_in_a_sentinel_url_are_explained() {
    let sentinel = Redis::start().start_sentinel(0);
    let misspelled = format!("redis+sentinel://{}/mian?replicas=0", sentinel.socket());

    for (url, hint) in [(sentinel.address(), "redis+sentinel://"), (misspelled, "SENTINEL MASTERS")]
    {
        let error = try_open(&url, identity(1, 1)).err().unwrap();
        assert!(error.to_string().contains(hint) && !error.is_partitioned(), "{error}");
    }
}

#[test]
fn write_to_a_redis_cluster_waits_for_the_replicas_of_its_primary() {
    let servers = Redis::start_cluster(Some(1));
    let error = try_open(&servers[0].address(), identity(1, 1)).err().unwrap();
    assert!(error.to_string().contains("`?replicas=1`") && !error.is_partitioned(), "{error}");

    let url = format!("{}?replicas=1", servers[0].address());
    // The first renewal waits for the replica for a part of the lease.
    let identity = NodeIdentity { lease: Duration::from_secs(45), ..identity(1, 1) };
    let mut storage = try_open(&url, identity).unwrap();

    // Only the second primary, which has the leases, has a replica.
    for is_replicated in [true, false] {
        let is_suitable = |session: &SessionId| {
            let slot = servers[0].command(&["CLUSTER", "KEYSLOT", &session.to_string()]);
            (8_001..=12_000).contains(&slot.trim().parse::<u32>().unwrap()) == is_replicated
        };
        let session = (1..).map(SessionId::from_random_bits).find(is_suitable).unwrap();
        assert_eq!(
            write_error(&mut storage, StorageWrite::Delete(session)).is_none(),
            is_replicated
        );
    }

    // The key that makes a write wait must not be that of a name.
    let session = SessionId::from_random_bits(1);
    let binding = Binding { session, request_digest: 0, is_persistent: false };
    let bind = |tenant: u8| {
        let name = SessionName::new("wait").unwrap();
        let key = NameKey { tenant: Tenant::new(&tenant.to_string()), name };
        let change = NameChange::Bind(binding);
        storage.names(&[(key.clone(), Some(change))]).is_ok().then_some(key)
    };
    let key = (0..=u8::MAX).find_map(bind).unwrap();
    assert_eq!(
        storage.names(&[(key, None)]).unwrap()[0].map(|binding| binding.session),
        Some(session)
    );
}

#[test]
fn renewal_reports_that_any_shard_has_failed_over_or_was_erased() {
    let servers = Redis::start_cluster(Some(0));
    let storage = try_open(&servers[1].unchecked_address(), identity(1, 1));
    let mut leases = storage.unwrap().take_leases().unwrap();
    // The former primary keeps running as a replica.
    let faults: [(usize, &[&str]); 4] =
        [(0, &["FLUSHALL"]), (1, &["FLUSHALL"]), (2, &["FLUSHALL"]), (3, &["CLUSTER", "FAILOVER"])];
    for (server, command) in faults {
        eventually("nothing changes", || (!leases.renew().ok()?.has_store_changed).then_some(()));
        assert_eq!(servers[server].command(command), "OK\n");
        let renewal = eventually("the change is noticed", || {
            leases.renew().ok().filter(|renewal| renewal.has_store_changed)
        });
        assert_eq!(renewal.was_erased, command == ["FLUSHALL"]);
    }
}

#[test]
fn sessions_of_all_shards_are_listed_without_the_sets_of_their_owners() {
    let servers = Redis::start_cluster(None);
    let mut storage = open_storage(&servers[0], 1, 1);
    let sessions = Vec::from_iter((1..=20).map(SessionId::from_random_bits));
    for session in sessions.iter() {
        storage.commit(&[checkpoint_write(*session, 0)]).unwrap();
    }
    storage.commit(&[StorageWrite::Delete(sessions[0])]).unwrap();
    for server in servers.iter() {
        server.command(&["DEL", "weir:owned:127.0.0.1:1"]);
    }
    assert_eq!(storage.all_sessions().unwrap(), sessions[1..]);
}

#[test]
fn names_in_redis_behave_like_the_model() {
    let redis = Redis::start();
    let mut storage = open_storage(&redis, 1, 1);
    let mut model = NameTable::default();
    let key = NameKey { tenant: Tenant::default(), name: SessionName::new("grid").unwrap() };
    let mut rng = TestRng::seeded(1);

    for _ in 0..300 {
        let number = rng.below(3) as u128;
        let session = SessionId::from_random_bits(number);
        let binding = Binding { session, request_digest: number, is_persistent: number == 0 };
        let changes =
            [NameChange::Bind(binding), NameChange::Renew(binding), NameChange::Release(session)];
        let change = changes.get(rng.below(4)).copied();
        assert_eq!(storage.names(&[(key.clone(), change)]), Ok(vec![model.apply(&key, change)]));
    }
}

#[test]
fn silent_request_moves_to_the_new_primary_with_the_other_connections() {
    let former = Redis::start();
    let promoted = Redis::start();
    let proxy = Proxy::start(([127, 0, 0, 1], 0).into(), former.socket());
    let url = format!("redis://{},{}", proxy.address(), promoted.socket());
    let mut storage = try_open(&url, identity(1, 1)).unwrap();
    let mut feeds = storage.feeds(&Clock::system(), HOUR);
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
fn released_session_is_listed_for_a_backup_and_needs_no_takeover() {
    let redis = Redis::start();
    let [mut first, mut node] = [1, 2].map(|port| open_storage(&redis, port, 1));
    let session = SessionId::from_random_bits(1);
    first.commit(&[checkpoint_write(session, 0)]).unwrap();
    first.release(session).unwrap();

    assert_eq!(node.all_sessions(), Ok(vec![session]));
    assert!(node.acquire(session, NO_TAKEOVER).unwrap().acquired().is_some());
    assert_eq!(redis.command(&["EXISTS", "weir:owned:none"]).trim(), "0");
}

/// The shared secret lets each server validate the signed links that the others create.
#[test]
fn nodes_share_a_secret_that_survives_data_loss() {
    let redis = Redis::start();
    let start = |port: u16| {
        let mut storage = open_storage(&redis, port, 1);
        (storage.get_or_init_secret([port as u8; 32]).unwrap(), storage.take_leases().unwrap())
    };
    let (first, mut first_leases) = start(1);
    let (second, _) = start(2);
    assert_eq!([first.get(), second.get()], [[1; 32]; 2]);

    redis.command(&["FLUSHALL"]);
    // This node starts before a running one has stored the secret again.
    let (early, mut early_leases) = start(3);
    assert!(first_leases.renew().unwrap().was_erased);
    early_leases.renew().unwrap();
    let (late, _) = start(4);
    assert_eq!([first.get(), early.get(), late.get()], [[1; 32]; 3]);
}

#[test]
fn concurrent_takeover_has_one_winner() {
    let redis = Redis::start();
    let session = SessionId::from_random_bits(1);
    open_storage(&redis, 9, 1).commit(&[checkpoint_write(session, 0)]).unwrap();

    let is_acquired = &AtomicBool::new(false);
    let acquired_epochs = std::thread::scope(|scope| {
        let contender = |port| {
            let redis = &redis;
            move || {
                let mut storage = open_storage(redis, port, 1);
                let mut leases = storage.take_leases().unwrap();
                loop {
                    leases.renew().unwrap();
                    match storage.acquire(session, ALLOW_TAKEOVER).unwrap() {
                        AcquireOutcome::Acquired(stored) => {
                            is_acquired.store(true, Ordering::Relaxed);
                            break Some(stored.epoch);
                        }
                        _ if is_acquired.load(Ordering::Relaxed) => break None,
                        AcquireOutcome::OwnedBy(_) | AcquireOutcome::RetryLater => {}
                        AcquireOutcome::Missing => panic!("the session is missing from the store"),
                    }
                }
            }
        };
        let nodes: Vec<_> = (1..5).map(|port| scope.spawn(contender(port))).collect();
        nodes.into_iter().filter_map(|handle| handle.join().unwrap()).collect::<Vec<_>>()
    });

    assert_eq!(acquired_epochs, [1]);
}

#[test]
fn log_with_missing_parts_is_lost_and_has_no_records() {
    let redis = Redis::start();
    let mut storage = open_storage(&redis, 1, 1);
    let sessions = [1, 2].map(SessionId::from_random_bits);
    for session in sessions {
        storage.commit(&[checkpoint_write(session, 0)]).unwrap();
        storage.commit(&[update_write(session, 1)]).unwrap();
    }
    let [missing, truncated] = sessions.map(|id| Redis::session_key(&id.to_string()) + ":log");
    redis.command(&["DEL", &missing]);
    redis.command(&["RPOP", &truncated]);

    for session in sessions {
        assert_eq!(write_error(&mut storage, update_write(session, 2)), Some(StorageError::Lost));
        let stored = storage.acquire(session, NO_TAKEOVER).unwrap().acquired().unwrap();
        assert_eq!((stored.checkpoint, stored.updates), (vec![], vec![]));
    }
}

#[test]
fn verification_marks_an_erased_store_with_its_format_again() {
    let redis = Redis::start();
    let mut storage = open_storage(&redis, 1, 1);
    redis.command(&["FLUSHALL"]);
    storage.verify_owned().unwrap();
    assert_eq!(redis.command(&["EXISTS", "weir:format"]), "1\n");
}

#[test]
fn former_primary_that_lacks_later_writes_is_no_evidence_of_a_loss() {
    let primary = Redis::start();
    let [former, _replica] = [(); 2].map(|()| primary.start_replica());
    let port = reserve_port();
    let address = port.local_addr().unwrap().as_socket().unwrap();
    let proxy = Proxy::start(address, primary.socket());
    let mut storage = try_open(&format!("redis://{address}?replicas=1"), identity(1, 1)).unwrap();
    let move_to = |proxy: Proxy, redis: &Redis| {
        proxy.break_connections();
        drop(proxy);
        Proxy::start(address, redis.socket())
    };

    let [older, missing] = [1, 2].map(SessionId::from_random_bits);
    storage.commit(&[checkpoint_write(older, 0)]).unwrap();
    primary.await_replication(&former);
    former.command(&["REPLICAOF", "NO", "ONE"]);
    storage.commit(&[update_write(older, 1), checkpoint_write(missing, 0)]).unwrap();

    let proxy = move_to(proxy, &former);
    assert!(storage.acquire(older, NO_TAKEOVER).is_err_and(|error| error.is_partitioned()));
    assert!(storage.release(missing).is_err_and(|error| error.is_partitioned()));
    // A command that stops the session would be repeated on the real primary if the connection moved.
    let key = Redis::session_key(&older.to_string());
    assert_eq!(former.command(&["HEXISTS", &key, "behind"]), "0\n");

    let _proxy = move_to(proxy, &primary);
    storage.commit(&[update_write(older, 2), update_write(missing, 1)]).unwrap();
}

#[test]
fn redis_cluster_satisfies_storage_contract() {
    let servers = Redis::start_cluster(None);
    let mut run = 0;
    check_contract(CHUNK_BYTES, || {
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
    check_feed_contract(|| storage.feeds(&Clock::system(), HOUR));
}

#[test]
fn store_opens_only_with_the_configured_replicas() {
    let redis = Redis::start();
    let url = format!("{}?replicas=1", redis.address());
    let error = try_open(&url, identity(1, 1)).err().unwrap();
    assert!(
        error.is_partitioned() && error.to_string().contains("0 of 1 Redis replicas"),
        "{error}"
    );

    let replica = redis.start_replica();
    let mut storage = try_open(&url, identity(1, 1)).unwrap();
    storage.commit(&[checkpoint_write(SessionId::from_random_bits(1), 0)]).unwrap();
    // The address of a replica leads to its primary.
    let url = format!("{}?replicas=1", replica.address());
    assert_eq!(try_open(&url, identity(1, 2)).unwrap().sessions().unwrap().len(), 1);
}

#[test]
fn the_manuals_acl_suffices() {
    let redis = Redis::start();
    let manual = include_str!("../../../docs/operations/clustering.md");
    let command = manual.lines().find(|line| line.starts_with("ACL SETUSER")).unwrap();
    assert_eq!(redis.command(&Vec::from_iter(command.split(' '))), "OK\n");
    let url = format!("redis://weir:PASSWORD@{}", redis.socket());
    let mut run = 0;
    let mut open = || {
        run += 1;
        try_open(&url, identity(1, run)).unwrap()
    };
    check_contract(CHUNK_BYTES, || Box::new(open()));
    let storage = open();
    check_feed_contract(|| storage.feeds(&Clock::system(), HOUR));
}

#[test]
fn redis_tls_trusts_only_system_certificates() {
    let redis = Redis::with_tls();
    let serve = |authority: Option<&Path>| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        // `--parent 0` is not the real parent process, so the server exits right after startup.
        command.args(["serve", "--port", "0", "--parent", "0", "--store", &redis.address()]);
        command.env("XDG_STATE_HOME", STATE_HOME);
        if let Some(path) = authority {
            command.env("SSL_CERT_FILE", path);
        }
        let output = command.output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    let (code, stderr) = serve(Some(redis.authority()));
    assert_eq!(code, Some(0), "{stderr}");
    let (code, stderr) = serve(None);
    assert_eq!(code, Some(2), "{stderr}");
}

#[test]
fn missing_or_wrong_redis_password_is_named_as_the_cause() {
    let redis = Redis::with_settings(vec!["--requirepass".to_owned(), "secret".to_owned()]);
    for credentials in ["", ":wrong@"] {
        let url = format!("redis://{credentials}{}", redis.socket());
        let error = try_open(&url, identity(1, 1)).err().unwrap().to_string();
        assert!(error.contains(":PASSWORD@"), "{error}");
    }
}

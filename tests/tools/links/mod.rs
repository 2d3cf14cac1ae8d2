//! Tests of a real node's cluster links, with the test acting as a peer or as an impostor.

mod validator;

use std::time::Duration;

use bytes::BytesMut;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use weir_policy::access::Caller;
use weir_policy::formats::{FORMATS, FormatRange};
use weir_policy::ids::{PublicKey, SessionId};
use weir_protocol::stream::follow::Follow;
use weir_runtime::links::tls::TlsLinks;
use weir_runtime::links::{ByteStream, Links};
use weir_session::error::NodeError;
use weir_session::query::{GetStatus, Query, QueryResult, ReadSolution, Unknowns};
use weir_store::Cluster;
use weir_store::redis::{NodeIdentity, RedisStorage};
use weir_swarm::chunk::{ChunkKind, ChunkReader, MAX_CHUNK_BYTES, MAX_MESSAGE_BYTES, write_chunk};
use weir_swarm::message::{
    CallId, Message, Operation, Reply, Request, Response, SessionRequest, Subscription,
};

use crate::support::http::client::{get, post_json};
use crate::support::http::process::Process;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

/// A running node, and a fake peer whose key is registered with a lease in the same Redis.
struct Fixture {
    node: Process,
    node_key: PublicKey,
    peer: TlsLinks,
    redis: Redis,
}

/// The test's end of a cluster link.
struct PeerConnection {
    stream: Box<dyn ByteStream>,
    reader: ChunkReader,
    buffer: BytesMut,
}

impl Fixture {
    fn start(lease: &str) -> Self {
        Self::start_with(&format!("--lease {lease}"))
    }

    fn start_with(flags: &str) -> Self {
        let redis = Redis::start();
        let peer = TlsLinks::generate();
        let hour = Duration::from_secs(3_600);
        let flags = format!("--store {} {flags}", redis.address());
        let node = Process::start(&Vec::from_iter(flags.split(' ')));

        let address = ([127, 0, 0, 1], 1).into();
        let host = "test".to_owned();
        let identity = NodeIdentity {
            name: host.clone(),
            address,
            is_encrypted: false,
            host,
            run: 1,
            lease: hour,
            key: peer.key(),
            formats: FORMATS,
        };
        let mut storage =
            RedisStorage::open(&redis.address(), hour, identity, redis.recovery_dir()).unwrap();
        let mut lease = storage.take_leases().unwrap();
        let node_lease =
            eventually("the node has a lease", || lease.renew().unwrap().peers.into_iter().next());
        Self { node, node_key: node_lease.key, peer, redis }
    }

    /// Connects as `peer` with the given formats. Returns `None` if the node closes the
    /// connection before sending its own.
    async fn connect(&self, peer: &TlsLinks, formats: FormatRange) -> Option<PeerConnection> {
        let mut stream = peer.connect(self.node.address, self.node_key).await.unwrap();
        // The formats are the upper half of the first eight bytes that each side sends.
        let encode = |FormatRange { oldest, newest }| u64::from(oldest) << 16 | u64::from(newest);
        stream.write_u64(encode(formats) << 32).await.ok()?;
        stream.flush().await.ok()?;
        assert_eq!(stream.read_u64().await.ok()? >> 32, encode(FORMATS));
        Some(PeerConnection {
            stream,
            reader: ChunkReader::new(MAX_MESSAGE_BYTES),
            buffer: BytesMut::new(),
        })
    }

    async fn link(&self) -> PeerConnection {
        self.connect(&self.peer, FORMATS).await.unwrap()
    }

    /// Waits until the node has rejected `count` links for `reason`.
    fn wait_for_rejections(&self, reason: &str, count: usize) {
        eventually(&format!("{count} links are rejected for `{reason}`"), || {
            let swarm = get(self.node.address, "/api/v1/swarm").json();
            (swarm["rejected_links"][reason] == count).then_some(())
        });
    }
}

impl PeerConnection {
    /// Writes `bytes` and ignores errors, because the tests observe the outcome through `reply`.
    async fn write(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes).await;
        let _ = self.stream.flush().await;
    }

    async fn send_request(&mut self, call: u64, operation: Operation) {
        self.write(&encode(&request_message(call, operation))).await;
    }

    /// Returns the next reply with its call ID, or `None` if the node has closed the connection.
    async fn reply(&mut self) -> Option<(u64, Reply)> {
        loop {
            if let Some(bytes) = self.reader.next_message(&mut self.buffer).unwrap() {
                let Ok(Message::Reply(call, reply)) = Message::from_bytes(&bytes) else { panic!() };
                return Some((call.0, reply));
            }
            let bytes_read = self.stream.read_buf(&mut self.buffer).await.ok()?;
            if bytes_read == 0 {
                return None;
            }
        }
    }
}

fn request_message(call: u64, operation: Operation) -> Message {
    Message::Request(
        CallId(call),
        Request { caller: Caller::anonymous(), hops: 1, at_least: None, origin: None, operation },
    )
}

fn get_status(session: SessionId) -> Operation {
    Operation::Session(session, SessionRequest::Query(Query::Status(GetStatus)))
}

fn chunk(bytes: &[u8]) -> Vec<u8> {
    let mut chunk = vec![];
    write_chunk(&mut chunk, ChunkKind::Whole, bytes);
    chunk
}

fn encode(message: &Message) -> Vec<u8> {
    chunk(&message.to_bytes(MAX_CHUNK_BYTES).unwrap())
}

/// Opens a live session with an identity matrix of order `unknowns`, and waits until it is solved.
fn open(node: &Process, unknowns: usize) -> SessionId {
    let indices = Vec::from_iter(0..unknowns);
    let ones = vec![1; unknowns];
    let data = json!({ "row_indices": indices, "col_indices": indices, "values": ones });
    let system =
        json!({ "matrix": { "rows": unknowns, "cols": unknowns, "data": data }, "vector": ones });
    let opened =
        post_json(node.address, "/api/v1/sessions?live=true&wait_ms=60000", &system.to_string());
    opened.json()["session_id"].as_str().unwrap().parse().unwrap()
}

fn send_update(node: &Process, session: SessionId) {
    let path = format!("/api/v1/sessions/{session}/costs?wait_ms=60000");
    let response =
        post_json(node.address, &path, r#"{"delta_costs": {"indices": [0], "values": [1]}}"#);
    assert_eq!(response.json()["settled"], true);
}

#[tokio::test]
async fn peer_with_unknown_key_is_rejected_and_counted() {
    let fixture = Fixture::start("10s");
    assert!(fixture.connect(&TlsLinks::generate(), FORMATS).await.is_none());
    fixture.wait_for_rejections("unknown_key", 1);
    assert!(fixture.connect(&fixture.peer, FORMATS).await.is_some());
}

#[tokio::test]
async fn only_peers_with_a_common_format_are_accepted() {
    let mut fixture = Fixture::start("10s");
    let mut extended: Value =
        serde_json::to_value(request_message(7, Operation::GetCapacity)).unwrap();
    extended["Request"][1]["added_later"] = json!([{ "any": "thing" }]);

    let FormatRange { oldest, newest } = FORMATS;
    let cases = [
        (oldest - 1, oldest, true),
        (newest, newest + 1, true),
        (oldest - 2, newest + 2, true),
        (newest + 1, newest + 2, false),
        (oldest - 2, oldest - 1, false),
    ];
    for (oldest, newest, is_accepted) in cases {
        let formats = FormatRange { oldest, newest };
        let mut link = fixture.connect(&fixture.peer, formats).await.unwrap();
        link.write(&chunk(&rmp_serde::to_vec(&extended).unwrap())).await;
        let is_served = matches!(link.reply().await, Some((7, Ok(Response::FreeCapacity(_)))));
        assert_eq!(is_served, is_accepted, "{formats}");
    }

    fixture.wait_for_rejections("version_mismatch", 2);
    let mut log = std::io::BufRead::lines(fixture.node.stderr()).map(Result::unwrap);
    let message = log.find(|line| line.contains("link_rejected")).unwrap();
    let later = FormatRange { oldest: newest + 1, newest: newest + 2 };
    assert!([FORMATS, later].iter().all(|range| message.contains(&range.to_string())), "{message}");
}

#[tokio::test]
async fn malformed_message_closes_connection_and_discards_later_messages() {
    let fixture = Fixture::start("10s");
    let session = open(&fixture.node, 2);
    let deletion = encode(&request_message(1, Operation::Session(session, SessionRequest::Delete)));

    // The header of a chunk has one byte for its kind, and three for its length.
    let too_long = vec![0, 0xff, 0xff, 0xff];
    let unknown_kind = vec![9, 0, 0, 0];
    let truncated = chunk(&deletion[4..deletion.len() - 1]);
    // MessagePack for `{"Request": [1, {"x": [[[…`, with 60,000 nested arrays.
    let nested = chunk(&[b"\x81\xa7Request\x92\x01\x81\xa1x", &[0x91; 60_000][..]].concat());
    let malformed = [too_long, unknown_kind, truncated, nested, encode(&Message::ShuttingDown)];

    for (index, bytes) in malformed.iter().enumerate() {
        let mut link = fixture.link().await;
        link.write(&[bytes, &deletion[..]].concat()).await;
        assert_eq!(link.reply().await, None);
        fixture.wait_for_rejections("malformed_message", index + 1);
    }

    let mut link = fixture.link().await;
    link.write(&deletion).await;
    assert_eq!(link.reply().await, Some((1, Ok(Response::Deleted))));
}

#[tokio::test]
async fn silent_peer_is_disconnected() {
    assert_eq!(Fixture::start("1s").link().await.reply().await, None);
}

#[tokio::test]
async fn relayed_request_is_not_relayed_again() {
    let fixture = Fixture::start("10s");
    let owner_node = Process::start(&[
        "--store",
        &fixture.redis.address(),
        "--durability",
        "sync",
        "--lease",
        "10s",
    ]);
    let session = open(&owner_node, 2);
    send_update(&fixture.node, session);
    let mut link = fixture.link().await;
    link.send_request(1, get_status(session)).await;
    let (_, reply) = link.reply().await.unwrap();
    assert!(
        matches!(reply, Err(NodeError::OwnedElsewhere { owner, .. }) if owner.socket == owner_node.address),
        "{reply:?}"
    );
}

#[tokio::test]
async fn stream_sends_one_batch_per_credit() {
    let fixture = Fixture::start("10s");
    let session = open(&fixture.node, 2);
    let mut link = fixture.link().await;
    link.send_request(
        1,
        Operation::Subscribe(Subscription { session, follow: Follow::All, from: None }),
    )
    .await;
    assert_eq!(link.reply().await, Some((1, Ok(Response::Session(session)))));

    for version in 0..3 {
        let Some((1, Ok(Response::Frames(frames)))) = link.reply().await else { panic!() };
        assert_eq!(frames.last().unwrap().system_version.0, version);
        send_update(&fixture.node, session);
        link.send_request(2 + version, get_status(session)).await;
        let (call, _) = link.reply().await.unwrap();
        assert_eq!(call, 2 + version, "frames must wait for credit");
        link.write(&encode(&Message::Credit(CallId(1)))).await;
    }
}

#[tokio::test]
async fn slow_peer_blocks_neither_other_peers_nor_small_replies() {
    const READS: u64 = 40;
    let fixture = Fixture::start("10s");
    let session = open(&fixture.node, 100_000);
    let read = || {
        Operation::Session(
            session,
            SessionRequest::Query(Query::Solution(ReadSolution {
                min_version: None,
                unknowns: Unknowns::ALL.clone(),
            })),
        )
    };
    let mut slow = fixture.link().await;
    let mut fast = fixture.link().await;

    for call in 1..=READS {
        slow.send_request(call, read()).await;
    }

    fast.send_request(1, read()).await;
    let Some((_, Ok(Response::Query(QueryResult::Solution(result))))) = fast.reply().await else {
        panic!()
    };
    assert!(*result.state.unwrap().x == vec![1.0; 100_000]);

    slow.send_request(0, Operation::GetCapacity).await;
    let mut replies_before = 0;
    while slow.reply().await.unwrap().0 != 0 {
        replies_before += 1;
    }
    assert!(replies_before < READS / 2, "{replies_before}");
}

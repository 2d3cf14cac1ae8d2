//! A real node as another node meets it, and as those meet it who only say that they are one.

mod witness;

use std::time::Duration;

use bytes::BytesMut;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use weir::ids::{PublicKey, SessionId};
use weir::policy::access::Caller;
use weir::runtime::links::tls::TlsLinks;
use weir::runtime::links::{ByteStream, Links};
use weir::runtime::storage::Storage;
use weir::runtime::storage::redis::{Member, RedisStorage};
use weir::swarm::message::{
    Answer, CallId, Message, Question, Reply, Request, Subscription, Task, VERSION,
};
use weir::swarm::node_error::NodeError;
use weir::swarm::pieces::{Kind, MESSAGE_BYTES_MAX, PIECE_BYTES_MAX, PieceReader, write_piece};

use crate::http::client::{get, post_json};
use crate::http::process::Process;
use crate::storage::Redis;

/// A node, and the key of a lease that the test holds beside it.
struct Pair {
    node: Process,
    node_key: PublicKey,
    member: TlsLinks,
    redis: Redis,
}

/// The test's end of a connection.
struct Link {
    stream: Box<dyn ByteStream>,
    pieces: PieceReader,
    arrived: BytesMut,
}

impl Pair {
    fn start(lease: &str) -> Self {
        Self::start_with(&format!("--lease {lease}"))
    }

    fn start_with(flags: &str) -> Self {
        let (redis, member, hour) =
            (Redis::start(), TlsLinks::generate(), Duration::from_secs(3_600));
        let flags = format!("--store {} {flags}", redis.address());
        let node = Process::start(&Vec::from_iter(flags.split(' ')));
        let (address, host) = (([127, 0, 0, 1], 1).into(), "test".to_owned());
        let own =
            Member { address, is_encrypted: false, host, run: 1, lease: hour, key: member.key() };
        let mut storage = RedisStorage::open(&redis.address(), hour, own).unwrap();
        let mut leases = std::iter::repeat_with(|| storage.renew_lease().unwrap().others).flatten();
        Self { node, node_key: leases.next().unwrap().key.unwrap(), member, redis }
    }

    /// None if the node hangs up without naming its version.
    async fn connect(&self, who: &TlsLinks, version: u32) -> Option<Link> {
        let mut stream = who.connect(self.node.address, self.node_key).await.unwrap();
        stream.write_u64(u64::from(version) << 32).await.ok()?;
        stream.flush().await.ok()?;
        assert_eq!(stream.read_u64().await.ok()? >> 32, u64::from(VERSION));
        Some(Link { stream, pieces: PieceReader::new(MESSAGE_BYTES_MAX), arrived: BytesMut::new() })
    }

    async fn link(&self) -> Link {
        self.connect(&self.member, VERSION).await.unwrap()
    }

    /// Waits until the node has counted so many connections that it has ended.
    fn await_refused(&self, why: &str, count: usize) {
        while get(self.node.address, "/api/v1/swarm").json()["rejected_links"][why] != count {}
    }
}

impl Link {
    /// Whether it has arrived shows in what comes back.
    async fn write(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes).await;
        let _ = self.stream.flush().await;
    }

    async fn ask(&mut self, call: u64, task: Task) {
        self.write(&whole(&asking(call, task))).await;
    }

    /// None when the node has hung up.
    async fn reply(&mut self) -> Option<(u64, Reply)> {
        loop {
            if let Some(bytes) = self.pieces.next(&mut self.arrived).unwrap() {
                let Ok(Message::Reply(call, reply)) = Message::from_bytes(&bytes) else { panic!() };
                return Some((call.0, reply));
            }
            self.stream.read_buf(&mut self.arrived).await.ok().filter(|read| *read > 0)?;
        }
    }
}

fn asking(call: u64, task: Task) -> Message {
    Message::Ask(CallId(call), Request { caller: Caller::anybody(), hops: 1, at_least: None, task })
}

fn piece(bytes: &[u8]) -> Vec<u8> {
    let mut piece = vec![];
    write_piece(&mut piece, Kind::Whole, bytes);
    piece
}

fn whole(message: &Message) -> Vec<u8> {
    piece(&message.to_bytes(PIECE_BYTES_MAX).unwrap())
}

/// A live session of so many unknowns that is solved.
fn open(node: &Process, unknowns: usize) -> SessionId {
    let (places, ones) = (Vec::from_iter(0..unknowns), vec![1; unknowns]);
    let data = json!({ "row_indices": places, "col_indices": places, "values": ones });
    let system =
        json!({ "matrix": { "rows": unknowns, "cols": unknowns, "data": data }, "vector": ones });
    let opened =
        post_json(node.address, "/api/v1/sessions?live=true&wait_ms=60000", &system.to_string());
    opened.json()["session_id"].as_str().unwrap().parse().unwrap()
}

fn change(node: &Process, session: SessionId) {
    let path = format!("/api/v1/sessions/{session}/costs?wait_ms=60000");
    let answer =
        post_json(node.address, &path, r#"{"delta_costs": {"indices": [0], "values": [1]}}"#);
    assert_eq!(answer.json()["settled"], true);
}

#[tokio::test]
async fn a_peer_whose_key_no_lease_shows_is_told_nothing_and_counted() {
    let pair = Pair::start("10s");
    assert!(pair.connect(&TlsLinks::generate(), VERSION).await.is_none());
    pair.await_refused("unknown_key", 1);
    assert!(pair.connect(&pair.member, VERSION).await.is_some());
}

#[tokio::test]
async fn the_versions_before_and_after_are_understood_and_others_refused() {
    let mut pair = Pair::start("10s");
    let mut with_more: Value = serde_json::to_value(asking(7, Task::TellRoom)).unwrap();
    with_more["Ask"][1]["added_later"] = json!([{ "any": "thing" }]);
    for version in [VERSION - 1, VERSION + 1, VERSION + 2] {
        let mut link = pair.connect(&pair.member, version).await.unwrap();
        link.write(&piece(&rmp_serde::to_vec(&with_more).unwrap())).await;
        assert_eq!(
            matches!(link.reply().await, Some((7, Ok(Answer::Room(_))))),
            version != VERSION + 2
        );
    }
    pair.await_refused("version_mismatch", 1);
    let mut log = std::io::BufRead::lines(pair.node.stderr()).map(Result::unwrap);
    let told = log.find(|line| line.contains("link_rejected")).unwrap();
    assert!(
        [VERSION, VERSION + 2].iter().all(|it| told.contains(&format!("version {it}"))),
        "{told}"
    );
}

#[tokio::test]
async fn a_broken_message_ends_its_connection_and_nothing_after_it_is_done() {
    let pair = Pair::start("10s");
    let session = open(&pair.node, 2);
    let deletion = whole(&asking(1, Task::Answer(session, Question::Delete)));
    let too_long = vec![0, 0xff, 0xff, 0xff];
    let cut_short = piece(&deletion[4..deletion.len() - 1]);
    let nested = piece(&[b"\x81\xa3Ask\x92\x01\x81\xa1x", &[0x91; 60_000][..]].concat());
    let broken = [too_long, vec![9, 0, 0, 0], cut_short, nested, whole(&Message::Leaving)];
    for (before, bytes) in broken.iter().enumerate() {
        let mut link = pair.link().await;
        link.write(&[bytes, &deletion[..]].concat()).await;
        assert_eq!(link.reply().await, None);
        pair.await_refused("malformed_message", before + 1);
    }
    let mut link = pair.link().await;
    link.write(&deletion).await;
    assert_eq!(link.reply().await, Some((1, Ok(Answer::Deleted))));
}

#[tokio::test]
async fn a_peer_that_gives_no_sign_of_life_is_given_up() {
    assert_eq!(Pair::start("1s").link().await.reply().await, None);
}

#[tokio::test]
async fn a_relayed_request_goes_back_to_its_asker_and_not_on_to_the_owner() {
    let pair = Pair::start("10s");
    let other = Process::start(&[
        "--store",
        &pair.redis.address(),
        "--durability",
        "sync",
        "--lease",
        "10s",
    ]);
    let session = open(&other, 2);
    change(&pair.node, session);
    let mut link = pair.link().await;
    link.ask(1, Task::Answer(session, Question::Status)).await;
    let (_, reply) = link.reply().await.unwrap();
    assert!(
        matches!(reply, Err(NodeError::Elsewhere { owner, .. }) if owner.socket == other.address),
        "{reply:?}"
    );
}

#[tokio::test]
async fn a_stream_is_sent_one_batch_for_each_that_is_asked_for() {
    let pair = Pair::start("10s");
    let (session, mut link) = (open(&pair.node, 2), pair.link().await);
    link.ask(1, Task::Follow(Subscription { session, include_solution: true, from: None })).await;
    assert_eq!(link.reply().await, Some((1, Ok(Answer::Session(session)))));
    for version in 0..3 {
        let Some((1, Ok(Answer::Frames(frames)))) = link.reply().await else { panic!() };
        assert_eq!(frames.last().unwrap().system_version.0, version);
        change(&pair.node, session);
        link.ask(2 + version, Task::Answer(session, Question::Status)).await;
        assert_eq!(link.reply().await.unwrap().0, 2 + version, "the frames of the change wait");
        link.write(&whole(&Message::More(CallId(1)))).await;
    }
}

#[tokio::test]
async fn a_peer_that_reads_nothing_holds_up_nobody_and_short_answers_pass_its_long_ones() {
    const READINGS: u64 = 40;
    let pair = Pair::start("10s");
    let session = open(&pair.node, 100_000);
    let read = || Task::Answer(session, Question::Read { solves: None, indices: None });
    let (mut slow, mut quick) = (pair.link().await, pair.link().await);
    for call in 1..=READINGS {
        slow.ask(call, read()).await;
    }
    quick.ask(1, read()).await;
    let Some((_, Ok(Answer::Reading(reading)))) = quick.reply().await else { panic!() };
    assert!(*reading.state.unwrap().x == vec![1.0; 100_000]);
    slow.ask(0, Task::TellRoom).await;
    let mut before_it = 0;
    while slow.reply().await.unwrap().0 != 0 {
        before_it += 1;
    }
    assert!(before_it < READINGS / 2, "{before_it}");
}

//! Matrix updates through NDJSON streams, and the times until they are acknowledged and solved.

use std::collections::BTreeMap;
use std::time::Instant;

use futures_util::future::join_all;
use tokio::io::{AsyncRead, AsyncWriteExt, BufReader};
use tokio::runtime::Handle;

use super::cluster::{HEAVY, LIGHT, User};
use crate::harness::percentiles;
use crate::http::{SolvedTimes, due_time, encode_upload, is_frame, number_after, upload_lines};
use crate::open_loop::{Failure, Outcome, Period, Response, TIMEOUT, read_line};

/// The outcomes of the same updates, until their acknowledgement and until their solution. All lists
/// have one entry per update.
#[derive(Default)]
pub(super) struct UpdateOutcomes {
    pub sessions: Vec<String>,
    /// The number of unknowns of each update's session.
    orders: Vec<usize>,
    pub acknowledged: Vec<Outcome>,
    pub solved: Vec<Outcome>,
}

/// When and how one stage of an update has ended.
#[derive(Clone, Copy)]
struct Ending {
    ended: Instant,
    result: Result<(), Failure>,
}

impl UpdateOutcomes {
    pub(super) fn print_latencies(&self) {
        for (event, outcomes) in [("acknowledged", &self.acknowledged), ("solved", &self.solved)] {
            let latencies = Vec::from_iter(outcomes.iter().map(Outcome::latency));
            println!("time until an update is {event}: {}", percentiles(&latencies));
            print_latencies_by_class(outcomes, &self.orders);
        }
    }
}

/// Sends `rate` updates per second, each to the node of its user.
pub(super) fn update_all(
    runtime: &Handle,
    users: &[User],
    streams: Vec<Response>,
    period: Period,
    rate: usize,
    entries: usize,
) -> UpdateOutcomes {
    let mut groups = BTreeMap::<_, (Vec<_>, Vec<_>)>::new();
    for (user, stream) in users.iter().zip(streams) {
        let (node_users, node_streams) = groups.entry(user.node_index).or_default();
        node_users.push(user);
        node_streams.push(stream);
    }

    let rate = rate.div_ceil(groups.len()) as u64;
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(groups.into_values().map(|(users, streams)| {
            scope.spawn(move || update(runtime, &users, streams, period, rate, entries, "each"))
        }));
        let mut all = UpdateOutcomes::default();
        for thread in threads {
            let outcomes = thread.join().expect("no sender panics");
            all.sessions.extend(outcomes.sessions);
            all.orders.extend(outcomes.orders);
            all.acknowledged.extend(outcomes.acknowledged);
            all.solved.extend(outcomes.solved);
        }
        all
    })
}

/// Sends `rate` updates per second round-robin to the users of one node, through one request. An
/// update is solved when the user's subscriber reads a solution that includes it. `acknowledge` is the
/// request's parameter of that name.
pub(super) fn update(
    runtime: &Handle,
    users: &[&User],
    streams: Vec<Response>,
    Period { start, end }: Period,
    rate: u64,
    entries: usize,
    acknowledge: &str,
) -> UpdateOutcomes {
    let count = (rate * (end - start).as_secs()) as usize;
    let deadline = end + TIMEOUT;
    let indices = |user| (user..count).step_by(users.len());
    let readers =
        Vec::from_iter(streams.into_iter().enumerate().map(|(user, stream)| {
            runtime.spawn(read_stream(stream, indices(user).len(), deadline))
        }));

    let node = &users[0].node;
    let (response, mut request) =
        tokio::io::split(runtime.block_on(node.connect()).expect("the node is listening"));
    let acknowledgements = runtime.spawn(read_acknowledgements(response, deadline));

    let mut write = |bytes: &[u8]| {
        runtime.block_on(async {
            let write = async { request.write_all(bytes).await.and(request.flush().await) };
            tokio::time::timeout_at(deadline.into(), write).await?
        })
    };
    let line = |index| update_line(users[index % users.len()], index / users.len(), entries);
    let target = format!("POST /api/v1/swarm/costs?acknowledge={acknowledge}");
    // If this fails, the remaining updates are counted as unfinished.
    let _ = write(encode_upload(&target, node.headers()).as_bytes())
        .and_then(|()| upload_lines(write, (start, Some(rate)), count, line));
    let acknowledgements = runtime.block_on(acknowledgements).expect("the reader does not panic");

    let mut outcomes = UpdateOutcomes::default();
    let unfinished = Ending { ended: deadline, result: Err(Failure::Unfinished) };
    for (user, solved) in runtime.block_on(join_all(readers)).into_iter().enumerate() {
        let mut times = solved.expect("no reader panics").times.into_iter();
        for index in indices(user) {
            let due = due_time(start, rate, index);
            let outcome = |Ending { ended, result }| Outcome { due, ended, result };
            let acknowledged = acknowledgements.get(&index).copied().unwrap_or(unfinished);
            // A rejected update gets no version, so it uses up none of the `times`.
            let solved = if acknowledged.result == Err(Failure::Rejected) {
                acknowledged
            } else {
                times.next().map_or(unfinished, |ended| Ending { ended, result: Ok(()) })
            };

            outcomes.sessions.push(users[user].session.id.clone());
            outcomes.orders.push(users[user].order);
            outcomes.acknowledged.push(outcome(acknowledged));
            outcomes.solved.push(outcome(solved));
        }
    }
    outcomes
}

/// Returns when each update was accepted or rejected, by its index.
async fn read_acknowledgements(
    response: impl AsyncRead + Unpin,
    deadline: Instant,
) -> BTreeMap<usize, Ending> {
    let mut response = BufReader::new(response);
    let mut acknowledgements = BTreeMap::new();
    let read = async {
        while let Ok(line) = read_line(&mut response).await
            && !is_frame(&line, "end")
        {
            let Some(number) = number_after(&line, r#""line":"#) else { continue };
            let is_accepted = line.contains(r#""status":"accepted""#);
            let result = if is_accepted { Ok(()) } else { Err(Failure::Rejected) };
            acknowledgements.insert(number as usize - 1, Ending { ended: Instant::now(), result });
        }
    };
    let _ = tokio::time::timeout_at(deadline.into(), read).await;
    acknowledgements
}

/// Returns update `round` of a user. It increases diagonal entries, which preserves dominance.
pub(super) fn update_line(
    User { session, order, .. }: &User,
    round: usize,
    entries: usize,
) -> String {
    let rows = Vec::from_iter((0..entries).map(|entry| (round * entries + entry) * 37 % order));
    let values = vec!["1e-4"; entries].join(",");
    let delta = format!(r#"{{"rows":{rows:?},"cols":{rows:?},"values":[{values}]}}"#);
    format!(r#"{{"session_id":"{}","delta_matrix":{delta}}}"#, session.id) + "\n"
}

/// Reads a stream until `version` is solved, the stream ends or `deadline` passes.
async fn read_stream(mut stream: Response, version: usize, deadline: Instant) -> SolvedTimes {
    let mut solved = SolvedTimes::default();
    let read = async {
        while solved.times.len() < version
            && let Ok(line) = read_line(&mut stream).await
        {
            solved.record(&line);
        }
    };
    let _ = tokio::time::timeout_at(deadline.into(), read).await;
    solved
}

/// Prints the latencies of the light and the heavy sessions. `orders` has the order of each outcome's system.
fn print_latencies_by_class(outcomes: &[Outcome], orders: &[usize]) {
    for (class, class_order) in [("light", LIGHT), ("heavy", HEAVY)] {
        let of_class = outcomes.iter().zip(orders).filter(|(_, order)| **order == class_order);
        let latencies = Vec::from_iter(of_class.map(|(outcome, _)| outcome.latency()));
        if !latencies.is_empty() {
            println!("  {class} sessions: {}", percentiles(&latencies));
        }
    }
}

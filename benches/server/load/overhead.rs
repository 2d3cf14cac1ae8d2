//! The server's CPU time per update of a system that is trivial to solve.

use std::time::Instant;

use serde_json::json;
use weir_solver::gallery;

use super::cluster::{LIGHT, STREAM, User};
use super::output::print_outcomes;
use super::updates::{update, update_line};
use crate::endpoint::Endpoint;
use crate::http::{Client, due_time};
use crate::open_loop::{Period, sleep_until, start_runtime, subscribe};

const SESSIONS: usize = 200;
/// Entries of `A` per update.
const ENTRIES: usize = 10;
/// Time for which updates are sent in a stream.
const STREAM_SECONDS: u64 = 10;
/// Number of updates that are sent as separate requests.
const REQUESTS: usize = 8_000;

/// Prints the CPU time per update of one server without a store. Each session has a diagonal
/// system and a subscriber.
pub(crate) fn overhead(rate: u64) {
    let server = crate::start_server();
    let runtime = start_runtime();
    let system = gallery::diagonally_dominant(LIGHT, LIGHT, 1).expect("sizes in range");
    let address = server.address;
    let open = |_| {
        let session = Client::connect(address).open_session(&system, json!({}));
        let node = Endpoint::local(address);
        let stream = runtime.block_on(subscribe(&node, session.target("GET", STREAM)));
        (User { node_index: 0, node, session, order: LIGHT }, stream.expect("the session exists"))
    };

    let (users, streams): (Vec<_>, _) = (0..SESSIONS).map(open).unzip();
    let users = Vec::from_iter(&users);
    let (cpu, outcomes) = server.cpu_time_during(|| {
        update(
            &runtime,
            &users,
            streams,
            Period::from_now(STREAM_SECONDS),
            rate,
            ENTRIES,
            "rejected",
        )
        .solved
    });
    print_outcomes("updates", &outcomes);
    println!("in a stream: {} µs each", (cpu / outcomes.len() as u32).as_micros());

    // The sockets of the subscribers can buffer all of these frames.
    let (users, _streams): (Vec<_>, Vec<_>) = (0..SESSIONS).map(open).unzip();
    let mut client = Client::connect(address);
    let start = Instant::now();
    let send = |index: usize| {
        let user = &users[index % users.len()];
        sleep_until(due_time(start, rate, index));
        client.request(
            &user.session.target("POST", "/costs"),
            update_line(user, index / users.len(), ENTRIES),
        );
    };
    let (cpu, ()) = server.cpu_time_during(|| (0..REQUESTS).for_each(send));
    println!("as requests: {} µs each", (cpu / REQUESTS as u32).as_micros());
}

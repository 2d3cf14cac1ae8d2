//! The overhead of authentication, monitoring and persistence on a small request.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use serde_json::json;
use weir_protocol::access_file::KeyHash;

use crate::harness::{Contender, interleave, print_comparison, wall_time};
use crate::http::{Client, SMALL_UPDATE, small_system};
use crate::process::Process;

const KEY: &str = "weir_a-key-for-this-bench-alone";

pub(crate) fn authentication(requests: u32) {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let access = format!(
        "keys: [{{name: a, permissions: [solve, change], hash: {}}}]\n\
         limits: {{user: {{requests: off}}, address: {{requests: off}}}}",
        KeyHash::from_key(KEY)
    );
    std::fs::write(&file, access).expect("the file is writable");
    let path = file.path().to_str().expect("a UTF-8 path");
    let servers = [
        ("without an API key", Process::weir(&["--store", "none"])),
        ("with an API key", Process::weir(&["--store", "none", "--access", path])),
    ];
    for (title, request) in
        [("status", ("GET", "", "")), ("update", ("POST", "/costs", SMALL_UPDATE))]
    {
        let contenders = servers.iter().map(|(name, server)| {
            let mut send = repeater(server, request, requests);
            Contender::new(*name, move || server.cpu_time_during(&mut send).0 / requests)
        });
        let times = interleave(15, contenders.collect());
        print_comparison(&format!("{title}: server CPU time per request"), &times);
    }
}

pub(crate) fn monitoring(requests: u32) {
    let server = Process::weir(&["--store", "none"]);
    let contenders =
        [("no scrape", false), ("a scrape every second", true)].map(|(name, scrapes)| {
            let server = &server;
            let mut send = repeater(server, ("POST", "/costs", SMALL_UPDATE), requests);
            Contender::new(name, move || {
                let (done, running) = mpsc::channel::<()>();
                let mut scraper = Client::connect(server.address);
                std::thread::spawn(move || {
                    while scrapes
                        && !scraper.request("GET /metrics", "").is_empty()
                        && running.recv_timeout(Duration::from_secs(1))
                            == Err(RecvTimeoutError::Timeout)
                    {}
                });
                let cpu_time = server.cpu_time_during(&mut send).0;
                drop(done);
                cpu_time / requests
            })
        });
    print_comparison("server CPU time per update", &interleave(15, contenders.into()));

    let mut scraper = Client::connect(server.address);
    let scrape = || (0..1_000).for_each(|_| drop(scraper.request("GET /metrics", "")));
    println!("server CPU time per scrape: {:.0?}", server.cpu_time_during(scrape).0 / 1_000);
}

pub(crate) fn persistence(requests: u32) {
    // A temporary directory in memory would make syncing free.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
    let path = dir.path().to_str().expect("a UTF-8 path");
    let redis = Process::redis();
    let servers = [
        ("no store", Process::weir(&["--store", "none"])),
        ("embedded store, sync", Process::weir(&["--store", path])),
        ("Redis", Process::weir(&["--store", &redis.redis_url()])),
    ];
    let contenders = servers.iter().map(|(name, server)| {
        let mut send = repeater(server, ("POST", "/costs", SMALL_UPDATE), requests);
        Contender::new(*name, move || wall_time(&mut send).0 / requests)
    });
    let (cpu, times) = redis.cpu_time_during(|| interleave(7, contenders.collect()));
    print_comparison("time until an update is acknowledged", &times);
    println!("Redis CPU time per update: {:.2?}", cpu / (7 * requests));
}

/// Opens a small session, and returns a function that sends it the same request `count` times.
fn repeater(
    server: &Process,
    (method, suffix, body): (&str, &str, &'static str),
    count: u32,
) -> impl FnMut() + use<> {
    let address = server.address;
    let connect = move || {
        let mut client = Client::connect(address);
        client.headers = format!("authorization: Bearer {KEY}\r\n");
        client
    };
    let target = connect().open_session(&small_system(), json!({})).target(method, suffix);
    move || {
        let mut client = connect();
        (0..count).for_each(|_| drop(client.request(&target, body)));
    }
}

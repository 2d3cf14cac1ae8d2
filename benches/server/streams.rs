//! Latency and throughput of `POST /api/v1/solve-stream`.

use std::time::Instant;

use serde_json::json;
use weir_protocol::solve::request_encoder::json_request;

use crate::harness::systems::System;
use crate::harness::{percentiles, wall_time};
use crate::http::{Client, count_frames, slow_solve};
use crate::start_server;

pub(crate) fn first_frame() {
    let server = start_server();
    let body =
        json_request(&System::Dominant10k.build(), "hybrid", &json!({"include_solution": false}));
    let request = |_| {
        let mut client = Client::connect(server.address);
        client.send("POST /api/v1/solve-stream", &body);
        let start = Instant::now();
        let frames: Vec<_> = client.frames().map(|frame| (start.elapsed(), frame)).collect();
        let (last, end) = frames.last().expect("the stream has frames");
        assert!(end.contains(r#""reason":"converged""#), "{end}");
        (frames[0].0, *last)
    };
    let (first, last): (Vec<_>, Vec<_>) = (0..101).map(request).skip(1).unzip();
    println!("system dominant-10k: time from the last byte of the request");
    println!("  to the first frame: {}", percentiles(&first));
    println!("  to the last frame: {}", percentiles(&last));
}

pub(crate) fn throughput(streams: u32, iterations: u32) {
    let server = start_server();
    let request = slow_solve(iterations / streams);
    let read_all = || {
        std::thread::scope(|scope| {
            let read = |_| scope.spawn(|| count_frames(server.address, &request));
            let readers: Vec<_> = (0..streams).map(read).collect();
            readers.into_iter().map(|reader| reader.join().expect("no reader panics")).sum::<u32>()
        })
    };
    for _ in 0..3 {
        let (cpu, (time, frames)) = server.cpu_time_during(|| wall_time(read_all));
        println!(
            "{frames} frames for {iterations} iterations: {:.0} per second, {:.2?} of server CPU time each",
            f64::from(frames) / time.as_secs_f64(),
            cpu / frames,
        );
    }
}

//! The load profile: heavy, light and idle users arrive at a cluster during a ramp-up. The steady
//! state then offers the target throughput open-loop, and `weir report` compares the latencies with
//! their targets.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWriteExt, BufReader};
use tokio::runtime::Handle;
use weir_protocol::status::cluster::TimedOperation;
use weir_solver::gallery;

use crate::client_recording::ClientRecording;
use crate::endpoint::Endpoint;
use crate::harness::percentiles;
use crate::http::{
    Client, Session, SolvedTimes, due_time, encode_upload, is_frame, live_request, number_after,
    slow_solve, upload_lines,
};
use crate::open_loop::{
    Failure, Outcome, Response, TIMEOUT, fetch, offer, read_line, sleep_until, start_runtime,
    subscribe, with_timeout,
};
use crate::process::{Process, weir};

const HEAVY: usize = 10_000;
const LIGHT: usize = 1_000;

/// The number of cores for which the targets are specified.
const TARGET_CORES: f64 = 8.0;
/// Targets, per second.
const MATRIX_UPDATES: f64 = 50_000.0;
const PROBES: f64 = 1_000.0;
const ITERATIONS: f64 = 10_000.0;

const ITERATIONS_PER_SOLVE: usize = 500;
/// Time for which each kind of request is offered alone, to measure its CPU time.
const ALONE_SECONDS: u64 = 2;
/// Requests per second during that time, so that the background work adds little to each.
const ALONE_RATE: usize = 200;
const PROBES_PER_REQUEST: usize = 10;
const SUBSCRIPTIONS_PER_SECOND: usize = 10;
const DOWNLOAD_TIME: Duration = Duration::from_secs(3);
const STREAM: &str = "/stream?include_solution=false";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Time in seconds during which the users arrive
    #[arg(long, default_value_t = 60)]
    ramp_up: u64,
    /// Duration of the steady state in seconds
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Fraction of the target rates of iterations, matrix updates and probes to offer [default: the
    /// cores divided by 8, up to 1; with --url, 1]
    #[arg(long)]
    scale: Option<f64>,
    /// Number of validator nodes to start [default: half of the cores, and at least 4]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=64))]
    nodes: Option<u32>,
    /// Starts one node with the default store, a folder, instead of a cluster with Redis
    #[arg(long, conflicts_with_all = ["nodes", "endpoints"])]
    standalone: bool,
    /// A node or the load balancer of a running cluster, which is used instead. Repeat it for each
    /// node. WEIR_KEY is the API key, and SSL_CERT_FILE names private certificate authorities
    #[arg(long = "url", value_name = "URL", value_parser = Endpoint::from_url, conflicts_with = "nodes")]
    endpoints: Vec<Endpoint>,
    /// Fraction of the 1,000 sessions to open
    #[arg(long, default_value_t = 1.0)]
    users: f64,
    /// Heavy users among every 60 active ones
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u8).range(0..=60))]
    heavy: u8,
    /// Entries of A per update
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    entries: u64,
}

type Period = (Instant, Instant);
/// Offers one kind of request at a rate per second.
type Requests<'a> = dyn Fn(Period, usize) -> Vec<Outcome> + Sync + 'a;

struct User {
    /// The index of `node` in the cluster.
    node_index: usize,
    node: Endpoint,
    session: Session,
    order: usize,
}

struct Cluster {
    runtime: Handle,
    endpoints: Vec<Endpoint>,
    /// The nodes and Redis, unless the cluster runs elsewhere.
    processes: Vec<Process>,
}

/// The outcomes of the same updates, up to two points in time.
#[derive(Default)]
struct UpdateOutcomes {
    sessions: Vec<String>,
    /// The number of unknowns of each update's session.
    orders: Vec<usize>,
    acknowledged: Vec<Outcome>,
    solved: Vec<Outcome>,
}

pub(crate) fn run(arguments: &Arguments) {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("load");
    let _ = std::fs::remove_dir_all(&dir);
    std::fs::create_dir_all(&dir).expect("the directory can be created");
    std::env::set_current_dir(&dir).expect("the directory exists");
    match arguments.endpoints.as_slice() {
        [] => run_local(arguments),
        endpoints => run_deployed(arguments, endpoints),
    }
    println!("\nLatencies measured by the client, from the due time");
    report("client.ndjson -o client.html --histograms client.hlog");
    println!("\nfiles: {}", dir.display());
}

fn run_local(arguments: &Arguments) {
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
    let default_count = if arguments.standalone { 1 } else { (cores / 2).clamp(4, 64) };
    let count = arguments.nodes.unwrap_or(default_count);
    let scale = arguments.scale.unwrap_or((f64::from(cores) / TARGET_CORES).min(1.0));
    println!("{count} nodes on {cores} cores, at {scale} times the target rates");
    let redis = (!arguments.standalone).then(Process::redis);
    let origin = Instant::now();
    let limits = "--max-sessions 4000 --max-streams 4000 --drain-timeout 5s --log-level error";
    let flags = |node| format!("{limits} --record node-{node}.ndjson");
    let mut processes = match &redis {
        Some(redis) => Process::validators(count, redis, flags),
        None => {
            let line = format!("--store store {}", flags(1));
            vec![Process::weir(&Vec::from_iter(line.split_whitespace()))]
        }
    };
    let endpoints = processes.iter().map(|node| Endpoint::local(node.address)).collect();
    processes.extend(redis);
    let mut cluster = Cluster { runtime: start_runtime(), endpoints, processes };
    let (users, streams, _) = cluster.ramp_up(arguments);
    let (start, end) = cluster.steady_state(arguments, scale, &users, streams);

    let nodes = Vec::from_iter(cluster.processes.drain(..count as usize));
    for node in &nodes {
        node.terminate();
    }
    let deadline = Instant::now() + 3 * TIMEOUT;
    for node in nodes {
        node.wait_until(deadline);
    }
    let [from, to] = [start, end].map(|time| (time - origin).as_millis());
    let recordings = String::from_iter((1..=count).map(|node| format!("node-{node}.ndjson ")));
    println!("\nLatencies measured by the servers");
    report(&format!(
        "{recordings}--from {from}ms --to {to}ms -o server.html --histograms server.hlog"
    ));
}

fn run_deployed(arguments: &Arguments, endpoints: &[Endpoint]) {
    let cluster =
        Cluster { runtime: start_runtime(), endpoints: endpoints.to_vec(), processes: vec![] };
    if let Err(failure) = cluster.sessions() {
        let hint = match failure {
            Failure::Rejected => "the server refused; check WEIR_KEY and its permissions",
            Failure::Unfinished => {
                "no valid response; check the scheme, and set SSL_CERT_FILE for a private \
                 certificate authority"
            }
        };
        let message = format!("cannot list the sessions at the first --url: {hint}\n");
        clap::Error::raw(clap::error::ErrorKind::InvalidValue, message).exit();
    }
    let (users, streams, idle) = cluster.ramp_up(arguments);
    cluster.steady_state(arguments, arguments.scale.unwrap_or(1.0), &users, streams);
    let delete = |User { node, session, .. }: &User| {
        let target = session.target("DELETE", "");
        cluster.runtime.block_on(with_timeout(fetch(node, &target, "", b"")))
    };
    let left = users.iter().chain(&idle).filter(|user| delete(user).is_err()).count();
    println!("\nsessions that could not be deleted: {left}");
}

impl Cluster {
    fn node(&self, index: usize) -> (usize, Endpoint) {
        let index = index % self.endpoints.len();
        (index, self.endpoints[index].clone())
    }

    /// Returns the CPU time of the nodes and Redis during `work`, and its result.
    fn cpu_time_during<T>(&self, work: impl FnOnce() -> T) -> (Duration, T) {
        let total = || self.processes.iter().map(Process::cpu_time).sum::<Duration>();
        let before = total();
        let result = work();
        (total().saturating_sub(before), result)
    }

    /// Opens the sessions, and returns the active users, their streams, and the idle users.
    fn ramp_up(&self, arguments: &Arguments) -> (Vec<User>, Vec<Response>, Vec<User>) {
        let request = |order, is_certified| {
            let system = gallery::diagonally_dominant(order, 5 * order, 1).expect("sizes in range");
            (order, Arc::new(live_request(&system, &json!({"swarm_enabled": is_certified}))))
        };
        let heavy = request(HEAVY, false);
        let light = request(LIGHT, false);
        let certified = request(LIGHT, true);

        let start = Instant::now();
        let end = start + Duration::from_secs(arguments.ramp_up);
        // Of 100 arrivals, 60 are active (one of them certified) and 40 are idle.
        let is_heavy =
            |k: usize| k % 10 < 6 && k % 10 * 10 + k / 10 % 10 < usize::from(arguments.heavy);
        let arrivals = offer(&self.runtime, (start, end), (1e3 * arguments.users) as usize, |k| {
            let (order, body) = match k % 100 {
                1 => certified.clone(),
                _ if is_heavy(k) => heavy.clone(),
                _ => light.clone(),
            };
            let (node_index, node) = self.node(k % 10 + k / 10 + k / 100);
            async move {
                let session = open_session(&node, &body).await?;
                let stream = if k % 10 < 6 {
                    Some(subscribe(&node, session.target("GET", STREAM)).await?)
                } else {
                    None
                };
                Ok((User { node_index, node, session, order }, stream))
            }
        });
        sleep_until(end);
        print_outcomes("arrivals", &arrivals);

        let (active, idle): (Vec<_>, Vec<_>) = arrivals
            .into_iter()
            .filter_map(|arrival| arrival.result.ok())
            .partition(|(_, stream)| stream.is_some());
        assert!(!active.is_empty(), "no user could open a session");
        let (users, streams): (_, Vec<_>) = active.into_iter().unzip();
        let idle = idle.into_iter().map(|(user, _)| user).collect();
        (users, streams.into_iter().flatten().collect(), idle)
    }

    /// Offers the load, prints the throughput and writes `client.ndjson`. Returns when the steady
    /// state started and ended.
    fn steady_state(
        &self,
        &Arguments { seconds, users: fraction, entries, .. }: &Arguments,
        scale: f64,
        users: &[User],
        streams: Vec<Response>,
    ) -> Period {
        let rate = |target: f64, each| ((scale * target / each as f64).round() as usize).max(1);
        let entries = entries as usize;
        let update_rate = rate(MATRIX_UPDATES, entries);
        let verify_rate = rate(PROBES, PROBES_PER_REQUEST);
        let solve_rate = rate(ITERATIONS, ITERATIONS_PER_SOLVE);
        let verify = |index: usize| {
            let User { node, session, .. } = &users[index % users.len()];
            let node = node.clone();
            let body = json!({"session_id": session.id, "probe_count": PROBES_PER_REQUEST});
            let body = body.to_string().into_bytes();
            async move { fetch(&node, "POST /api/v1/verify", "", &body).await.map(drop) }
        };
        let connect = |index: usize| {
            let User { node, session, .. } = &users[index % users.len()];
            let node = node.clone();
            let target = session.target("GET", STREAM);
            async move { subscribe(&node, target).await.map(drop) }
        };
        let request = slow_solve(ITERATIONS_PER_SOLVE as u32);
        let solve = |index| iterate(self.node(index).1, request.clone());
        let runtime = &self.runtime;
        let count = |rate, (start, end): Period| rate * (end - start).as_secs() as usize;
        let requests: [(usize, &Requests<'_>); 3] = [
            (verify_rate, &|period, rate| offer(runtime, period, count(rate, period), verify)),
            (SUBSCRIPTIONS_PER_SECOND, &|period, rate| {
                offer(runtime, period, count(rate, period), connect)
            }),
            (solve_rate, &|period, rate| offer(runtime, period, count(rate, period), solve)),
        ];

        let before = self.sessions();
        let period @ (start, end) = from_now(seconds);
        let (cpu, (updates, [verifications, subscriptions, solves])) = self.cpu_time_during(|| {
            std::thread::scope(|scope| {
                let threads =
                    requests.map(|(rate, offer)| scope.spawn(move || offer(period, rate)));
                let updates = self.update_all(users, streams, period, update_rate, entries);
                (updates, threads.map(|thread| thread.join().expect("no sender panics")))
            })
        });
        let sessions =
            before.ok().zip(self.sessions().ok()).map(|(before, after)| before.min(after));

        let UpdateOutcomes { sessions: updated_sessions, orders, acknowledged, solved: updates } =
            updates;
        print_outcomes("solves", &solves);
        print_outcomes("subscriptions", &subscriptions);
        print_outcomes("updates", &updates);
        print_outcomes("verifications", &verifications);

        let mut recording = ClientRecording::new(start);
        let session = |index: usize| users[index % users.len()].session.id.as_str();
        for (operation, outcomes) in [
            (TimedOperation::InitialConnection, &subscriptions),
            (TimedOperation::VerificationProbe, &verifications),
        ] {
            for (index, outcome) in outcomes.iter().enumerate() {
                recording.add(operation, session(index), outcome, None);
            }
        }
        for ((session, acknowledged), solved) in
            updated_sessions.iter().zip(&acknowledged).zip(&updates)
        {
            let accepted = acknowledged.result.is_ok().then_some(acknowledged.ended);
            recording.add(TimedOperation::CostPropagation, session, solved, accepted);
        }
        recording.write("client.ndjson");

        for (event, outcomes) in [("acknowledged", &acknowledged), ("solved", &updates)] {
            let latencies = Vec::from_iter(outcomes.iter().map(Outcome::latency));
            println!("time until an update is {event}: {}", percentiles(&latencies));
            print_latencies_by_class(outcomes, &orders);
        }

        // Work that completes after the steady state does not count toward its throughput.
        let achieved = |outcomes: &[Outcome], each| {
            let completed =
                outcomes.iter().filter(|outcome| outcome.result.is_ok() && outcome.ended <= end);
            Some((completed.count() * each) as f64 / seconds as f64)
        };
        let iterations = achieved(&solves, ITERATIONS_PER_SOLVE);
        let matrix_updates = update_rate * entries;
        let probes = verify_rate * PROBES_PER_REQUEST;
        let updated = achieved(&updates, entries);
        let probed = achieved(&verifications, PROBES_PER_REQUEST);
        println!("\n| throughput | target | offered | achieved | met |\n|---|---|---|---|---|");
        print_row("concurrent sessions", 1e3, Some((1e3 * fraction) as usize), sessions);
        print_row(
            "iterations per second",
            ITERATIONS,
            Some(solve_rate * ITERATIONS_PER_SOLVE),
            iterations,
        );
        print_row("matrix updates per second", MATRIX_UPDATES, Some(matrix_updates), updated);
        print_row("verification probes per second", PROBES, Some(probes), probed);
        print_row("bandwidth in Mbit/s", 1e3, None, Some(self.bandwidth(users)));

        if self.processes.is_empty() {
            return period;
        }
        let alone = |offer: &Requests<'_>| {
            let period = from_now(ALONE_SECONDS);
            self.cpu_time_during(|| (offer(period, ALONE_RATE), sleep_until(period.1))).0
                / ALONE_SECONDS as u32
        };
        let total = cpu / seconds as u32;
        let others = requests.map(|(rate, offer)| alone(offer) * rate as u32 / ALONE_RATE as u32);
        println!("\nCPU time of the nodes and Redis: {:.2} cores", total.as_secs_f64());
        for (name, per_second, rate) in [
            ("Verification probe", others[0], verify_rate),
            ("Initial connection", others[1], SUBSCRIPTIONS_PER_SECOND),
            ("Iteration update", others[2], solve_rate * ITERATIONS_PER_SOLVE),
            // Updates are charged the rest, which includes certificates and background work.
            (
                "Cost propagation",
                total.saturating_sub(others.iter().sum::<Duration>()),
                update_rate,
            ),
        ] {
            println!("  {name}: {} µs each", (per_second / rate as u32).as_micros());
        }
        period
    }

    /// Sends `rate` updates per second, each to the node of its user.
    fn update_all(
        &self,
        users: &[User],
        streams: Vec<Response>,
        period: Period,
        rate: usize,
        entries: usize,
    ) -> UpdateOutcomes {
        let mut groups = BTreeMap::<_, (Vec<_>, Vec<_>)>::new();
        for (user, stream) in users.iter().zip(streams) {
            groups.entry(user.node_index).or_default().extend([(user, stream)]);
        }
        let rate = rate.div_ceil(groups.len()) as u64;
        std::thread::scope(|scope| {
            let threads = Vec::from_iter(groups.into_values().map(|(users, streams)| {
                scope.spawn(move || {
                    update(&self.runtime, &users, streams, period, rate, entries, "each")
                })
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

    /// Returns the rate in Mbit/s at which up to four heavy users download their solutions.
    fn bandwidth(&self, users: &[User]) -> f64 {
        let end = Instant::now() + DOWNLOAD_TIME;
        let downloads = users.iter().filter(|user| user.order == HEAVY).take(4).map(|user| {
            let node = user.node.clone();
            let target = user.session.target("GET", "/solution");
            let mut bytes = 0;
            self.runtime.spawn(async move {
                let download =
                    || fetch(&node, &target, "accept: application/octet-stream\r\n", b"");
                while Instant::now() < end {
                    let body = tokio::time::timeout_at(end.into(), download()).await;
                    bytes += body.ok().and_then(Result::ok).map_or(0, |body| body.len());
                }
                bytes
            })
        });
        let bytes: usize = self.runtime.block_on(join_all(downloads)).into_iter().flatten().sum();
        8e-6 * bytes as f64 / DOWNLOAD_TIME.as_secs_f64()
    }

    /// Returns the number of sessions in the memory of all nodes.
    fn sessions(&self) -> Result<f64, Failure> {
        let mut count = 0;
        let mut after = String::new();
        loop {
            let target = format!("GET /api/v1/sessions?limit=1000{after}");
            let body =
                self.runtime.block_on(with_timeout(fetch(&self.endpoints[0], &target, "", b"")))?;
            let page: Value = serde_json::from_slice(&body).map_err(|_| Failure::Unfinished)?;
            let states =
                page["sessions"].as_array().into_iter().flatten().map(|session| &session["state"]);
            count += states.filter(|state| *state == "live" || *state == "running").count();
            let Some(next) = page["next"].as_str() else { return Ok(count as f64) };
            after = format!("&after={next}");
        }
    }
}

/// Sends `rate` updates per second round-robin to the users of one node, through one request. An
/// update is solved when the user's subscriber reads a solution that includes it.
fn update(
    runtime: &Handle,
    users: &[&User],
    streams: Vec<Response>,
    (start, end): Period,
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
    let line = |k| update_line(users[k % users.len()], k / users.len(), entries);
    let target = format!("POST /api/v1/swarm/costs?acknowledge={acknowledge}");
    // If this fails, the remaining updates are counted as unfinished.
    let _ = write(encode_upload(&target, node.headers()).as_bytes())
        .and_then(|()| upload_lines(write, (start, Some(rate)), count, line));
    let acknowledgements = runtime.block_on(acknowledgements).expect("the reader does not panic");

    let mut outcomes = UpdateOutcomes::default();
    let unfinished = (deadline, Err(Failure::Unfinished));
    for (user, solved) in runtime.block_on(join_all(readers)).into_iter().enumerate() {
        let mut times = solved.expect("no reader panics").0.into_iter();
        for index in indices(user) {
            let due = due_time(start, rate, index);
            let outcome = |(ended, result)| Outcome { due, ended, result };
            let acknowledged = acknowledgements.get(&index).copied().unwrap_or(unfinished);
            let solved = match acknowledged {
                (_, Err(Failure::Rejected)) => acknowledged,
                _ => times.next().map_or(unfinished, |time| (time, Ok(()))),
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
) -> BTreeMap<usize, (Instant, Result<(), Failure>)> {
    let mut response = BufReader::new(response);
    let mut acknowledgements = BTreeMap::new();
    let read = async {
        while let Ok(line) = read_line(&mut response).await
            && !is_frame(&line, "end")
        {
            let Some(number) = number_after(&line, r#""line":"#) else { continue };
            let result =
                line.contains(r#""status":"accepted""#).then_some(()).ok_or(Failure::Rejected);
            acknowledgements.insert(number as usize - 1, (Instant::now(), result));
        }
    };
    let _ = tokio::time::timeout_at(deadline.into(), read).await;
    acknowledgements
}

/// Streams a [`slow_solve`] to its end.
async fn iterate(node: Endpoint, request: Vec<u8>) -> Result<(), Failure> {
    let body = fetch(&node, "POST /api/v1/solve-stream", "", &request).await?;
    let end = String::from_utf8_lossy(&body[body.len().saturating_sub(1_000)..]);
    end.contains(r#""reason":"max_iterations""#).then_some(()).ok_or(Failure::Unfinished)
}

fn from_now(seconds: u64) -> Period {
    let start = Instant::now();
    (start, start + Duration::from_secs(seconds))
}

/// Prints the CPU time per update of one server without a store. Each of 200 sessions has a diagonal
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
    let (users, streams): (Vec<_>, _) = (0..200).map(open).unzip();
    let users = Vec::from_iter(&users);
    let (cpu, outcomes) = server.cpu_time_during(|| {
        update(&runtime, &users, streams, from_now(10), rate, 10, "rejected").solved
    });
    print_outcomes("updates", &outcomes);
    println!("in a stream: {} µs each", (cpu / outcomes.len() as u32).as_micros());

    // The sockets of the subscribers can buffer all of these frames.
    let (users, _streams): (Vec<_>, Vec<_>) = (0..200).map(open).unzip();
    let mut client = Client::connect(address);
    let start = Instant::now();
    let count = 8_000;
    let send = |k: usize| {
        let user = &users[k % users.len()];
        sleep_until(due_time(start, rate, k));
        client.request(
            &user.session.target("POST", "/costs"),
            update_line(user, k / users.len(), 10),
        );
    };
    let (cpu, ()) = server.cpu_time_during(|| (0..count).for_each(send));
    println!("as requests: {} µs each", (cpu / count as u32).as_micros());
}

async fn open_session(node: &Endpoint, request: &[u8]) -> Result<Session, Failure> {
    let body = fetch(node, "POST /api/v1/sessions?wait_ms=5000", "", request).await?;
    let opened: Value = serde_json::from_slice(&body).map_err(|_| Failure::Unfinished)?;
    let id = opened["session_id"].as_str().expect("the response has a session ID");
    Ok(Session { id: id.to_owned() })
}

/// Returns update `round` of a user. It increases diagonal entries, which preserves dominance.
fn update_line(User { session, order, .. }: &User, round: usize, entries: usize) -> String {
    let rows = Vec::from_iter((0..entries).map(|entry| (round * entries + entry) * 37 % order));
    let values = vec!["1e-4"; entries].join(",");
    let delta = format!(r#"{{"rows":{rows:?},"cols":{rows:?},"values":[{values}]}}"#);
    format!(r#"{{"session_id":"{}","delta_matrix":{delta}}}"#, session.id) + "\n"
}

/// Reads a stream until `version` is solved, the stream ends or `deadline` passes.
async fn read_stream(mut stream: Response, version: usize, deadline: Instant) -> SolvedTimes {
    let mut solved = SolvedTimes::default();
    let read = async {
        while solved.0.len() < version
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

fn print_outcomes<T>(name: &str, outcomes: &[Outcome<T>]) {
    let [completed, rejected, unfinished] =
        [None, Some(Failure::Rejected), Some(Failure::Unfinished)].map(|kind| {
            outcomes.iter().filter(|outcome| outcome.result.as_ref().err() == kind.as_ref()).count()
        });
    println!("{name}: {completed} completed, {rejected} rejected, {unfinished} unfinished");
}

/// Prints a row of the throughput table. A target is met within 1%, because the requests that are
/// in flight at the end keep an achieved rate below the offered rate.
fn print_row(name: &str, target: f64, offered: Option<usize>, achieved: Option<f64>) {
    let met = if achieved.is_some_and(|rate| rate >= 0.99 * target) { "yes" } else { "no" };
    let offered = offered.map_or("-".to_owned(), |count| count.to_string());
    let achieved = achieved.map_or("no response".to_owned(), |rate| format!("{rate:.0}"));
    println!("| {name} | {target} | {offered} | {achieved} | {met} |");
}

fn report(arguments: &str) {
    let status = weir().arg("report").args(arguments.split(' ')).status();
    assert!(status.is_ok_and(|status| status.success()), "weir report {arguments} failed");
}

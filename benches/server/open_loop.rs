//! An open-loop load generator. Each request has a due time and its own connection, so a stalled
//! server neither reduces the offered load nor hides samples (coordinated omission).

use std::io;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::runtime::{Builder, Handle};
use weir_runtime::client_request::FAILURE_LATENCY;

use crate::endpoint::{Connection, Endpoint};
use crate::http::{encode_request, number_after};

/// Time after which a request is abandoned.
pub(crate) const TIMEOUT: Duration = FAILURE_LATENCY;

/// A connection from which the body of a response can be read.
pub(crate) type Response = BufReader<Box<dyn Connection>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The server responded with an error, such as 429 or 503.
    Rejected,
    /// The request timed out, or its connection failed.
    Unfinished,
}

impl From<io::Error> for Failure {
    fn from(_: io::Error) -> Self {
        Self::Unfinished
    }
}

pub(crate) struct Outcome<T = ()> {
    pub due: Instant,
    /// When the request completed, failed or was abandoned.
    pub ended: Instant,
    pub result: Result<T, Failure>,
}

impl<T> Outcome<T> {
    /// Returns the time since the request was due. A failure counts as at least [`TIMEOUT`], so
    /// that rejecting requests cannot improve a percentile.
    pub(crate) fn latency(&self) -> Duration {
        let elapsed = self.ended - self.due;
        if self.result.is_ok() { elapsed } else { elapsed.max(TIMEOUT) }
    }
}

/// The time during which requests are offered.
#[derive(Clone, Copy)]
pub(crate) struct Period {
    pub start: Instant,
    pub end: Instant,
}

impl Period {
    pub(crate) fn from_now(seconds: u64) -> Self {
        let start = Instant::now();
        Self { start, end: start + Duration::from_secs(seconds) }
    }

    pub(crate) fn duration(self) -> Duration {
        self.end - self.start
    }
}

/// Starts the thread on which all requests run.
pub(crate) fn start_runtime() -> Handle {
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime can be created");
    let handle = runtime.handle().clone();
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    handle
}

/// Starts `count` requests at even intervals from `start` to `end`, and waits for their outcomes.
pub(crate) fn offer<T: Send + 'static, F: Future<Output = Result<T, Failure>> + Send + 'static>(
    runtime: &Handle,
    Period { start, end }: Period,
    count: usize,
    request: impl Fn(usize) -> F,
) -> Vec<Outcome<T>> {
    let tasks = Vec::from_iter((0..count).map(|index| {
        let due = start + (end - start).mul_f64(index as f64 / count as f64);
        let request = request(index);
        // Tokio's timer would add up to a millisecond to every latency.
        sleep_until(due);
        runtime.spawn(async move {
            let result = with_timeout(request).await;
            Outcome { due, ended: Instant::now(), result }
        })
    }));
    runtime
        .block_on(join_all(tasks))
        .into_iter()
        .map(|joined| joined.expect("no request panics"))
        .collect()
}

pub(crate) fn sleep_until(time: Instant) {
    std::thread::sleep(time - Instant::now());
}

pub(crate) async fn with_timeout<T>(
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::time::timeout(TIMEOUT, work).await.unwrap_or(Err(Failure::Unfinished))
}

/// Sends a request, and returns the body of its response.
pub(crate) async fn fetch(
    node: &Endpoint,
    target: &str,
    headers: &str,
    body: &[u8],
) -> Result<Vec<u8>, Failure> {
    let headers = format!("{}connection: close\r\n{headers}", node.headers());
    let mut response = send(node, &encode_request(target, &headers, body)).await?;
    let mut body = vec![];
    match response.read_to_end(&mut body).await {
        // A TLS server may close the connection without an alert.
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error.into()),
        _ => Ok(body),
    }
}

/// Opens a stream, and waits for its first frame.
pub(crate) async fn subscribe(node: &Endpoint, target: String) -> Result<Response, Failure> {
    let mut response = send(node, &encode_request(&target, node.headers(), b"")).await?;
    while !read_line(&mut response).await?.starts_with('{') {}
    Ok(response)
}

pub(crate) async fn read_line(
    response: &mut (impl AsyncBufRead + Unpin),
) -> Result<String, Failure> {
    let mut line = String::new();
    if response.read_line(&mut line).await? == 0 { Err(Failure::Unfinished) } else { Ok(line) }
}

/// Sends a request on a new connection, and reads the head of the response.
async fn send(node: &Endpoint, request: &[u8]) -> Result<Response, Failure> {
    let mut response = BufReader::new(node.connect().await?);
    response.write_all(request).await?;
    response.flush().await?;
    let status = number_after(&read_line(&mut response).await?, "HTTP/1.1 ");
    while read_line(&mut response).await? != "\r\n" {}
    if status.is_some_and(|status| status < 300) { Ok(response) } else { Err(Failure::Rejected) }
}

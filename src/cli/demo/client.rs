//! The demo's HTTP client, which reads NDJSON frames as they arrive. It uses none of the server's
//! protocol types, so it sees only what is on the wire.

use std::time::Duration;

use bytes::BytesMut;
use futures_util::StreamExt;
use serde_json::Value;
use weir_runtime::clock::Clock;

/// Size limit for a buffered response body.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// A transport or decoding error in a request to the demo's server.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("the request failed: {0}; run the demo again, and report a bug if it recurs")]
    Request(String),
    #[error("the stream was interrupted: {0}; run the demo again, and report a bug if it recurs")]
    BrokenStream(String),
    #[error("line {line} of the response is not valid JSON: {source}; please report this as a bug")]
    NotJson { line: u64, source: serde_json::Error },
}

/// The server's response to a streaming solve request: a summary of the frames it streamed, or its
/// rejection of the request.
#[derive(Debug)]
pub enum SolveResponse {
    Stream(StreamSummary),
    /// The server rejected the solve request with an HTTP error status and a JSON problem document
    /// that gives the reason.
    Rejected {
        status: u16,
        problem: Value,
    },
}

/// What the demo received from a streamed solve: the number of frames (JSON messages), the solution
/// `x`, the final frame, and the timing.
#[derive(Debug, Default)]
pub struct StreamSummary {
    pub frames: u64,
    /// The sequence number of the last frame received from the solve's stream.
    last_sequence: u64,
    /// Whether the stream has no gaps: every sequence number was either received or counted in a
    /// frame's `skipped` field.
    pub complete: bool,
    pub x: Vec<f64>,
    pub end: Value,
    /// Time from sending the solve request to receiving the first frame of the streamed response.
    pub first_line_latency: Duration,
    /// Time from sending the solve request to receiving the last frame of the streamed response.
    pub elapsed: Duration,
}

/// A buffered HTTP response.
pub struct Response {
    pub status: u16,
    /// The `Location` header, or an empty string.
    pub location: String,
    pub body: Vec<u8>,
}

/// Sends a POST request with `body` (content type and bytes), or a GET request if it is `None`, and
/// buffers the response.
pub async fn request(url: &str, body: Option<(&str, Vec<u8>)>) -> Result<Response, ClientError> {
    let client = awc::Client::builder().timeout(Duration::from_secs(60)).finish();
    let sent = match body {
        Some((content_type, body)) => {
            client.post(url).insert_header(("content-type", content_type)).send_body(body)
        }
        None => client.get(url).send(),
    };
    let mut response = sent.await.map_err(|error| ClientError::Request(error.to_string()))?;
    let location = response.headers().get("location").and_then(|value| value.to_str().ok());
    let (status, location) = (response.status().as_u16(), location.unwrap_or("").to_owned());
    let text = response.body().limit(MAX_RESPONSE_BYTES).await;
    let body = text.map_err(|error| ClientError::BrokenStream(error.to_string()))?.to_vec();
    Ok(Response { status, location, body })
}

impl Response {
    /// Parses the body as JSON.
    pub fn json(&self) -> Result<Value, ClientError> {
        serde_json::from_slice(&self.body)
            .map_err(|source| ClientError::NotJson { line: 1, source })
    }

    /// Parses the body as NDJSON.
    pub fn lines(&self) -> Result<Vec<Value>, ClientError> {
        let lines = self.body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        lines
            .zip(1..)
            .map(|(text, line)| {
                serde_json::from_slice(text).map_err(|source| ClientError::NotJson { line, source })
            })
            .collect()
    }
}

/// Posts `body` to `url` and calls `on_frame` for each frame as it arrives.
pub async fn solve(
    clock: &Clock,
    url: &str,
    content_type: &str,
    body: Vec<u8>,
    mut on_frame: impl FnMut(&Value),
) -> Result<SolveResponse, ClientError> {
    let started = clock.now();
    let builder = awc::Client::builder()
        .timeout(Duration::from_secs(60))
        .finish()
        .post(url)
        .insert_header(("content-type", content_type))
        .insert_header(("accept", "application/x-ndjson"));
    let mut response =
        builder.send_body(body).await.map_err(|error| ClientError::Request(error.to_string()))?;
    if !response.status().is_success() {
        let status = response.status().as_u16();
        let text = response.body().await.map_err(|e| ClientError::BrokenStream(e.to_string()))?;
        let problem = serde_json::from_slice(&text)
            .map_err(|source| ClientError::NotJson { line: 1, source })?;
        return Ok(SolveResponse::Rejected { status, problem });
    }
    let mut summary = StreamSummary { complete: true, ..StreamSummary::default() };
    let mut pending = BytesMut::new();
    let mut searched = 0;
    while let Some(chunk) = response.next().await {
        pending.extend_from_slice(&chunk.map_err(|e| ClientError::BrokenStream(e.to_string()))?);
        while let Some(length) = pending[searched..].iter().position(|&byte| byte == b'\n') {
            let line = pending.split_to(searched + length + 1);
            searched = 0;
            let elapsed = clock.now().since(started);
            summary.push_line(&line, elapsed, &mut on_frame)?;
        }
        searched = pending.len();
    }
    match summary.end.is_null() {
        true => Err(ClientError::BrokenStream("the end frame is missing".to_owned())),
        false => Ok(SolveResponse::Stream(summary)),
    }
}

impl StreamSummary {
    fn push_line(
        &mut self,
        line: &[u8],
        elapsed: Duration,
        on_frame: &mut impl FnMut(&Value),
    ) -> Result<(), ClientError> {
        let frame: Value = serde_json::from_slice(line)
            .map_err(|source| ClientError::NotJson { line: self.frames + 1, source })?;
        if self.frames == 0 {
            self.first_line_latency = elapsed;
        }
        let sequence = frame["sequence"].as_u64().unwrap_or(0);
        let skipped = frame["skipped"].as_u64().unwrap_or(0);
        self.complete &= sequence == self.last_sequence + 1 + skipped;
        self.last_sequence = sequence;
        self.frames += 1;
        self.elapsed = elapsed;
        on_frame(&frame);
        match frame["type"].as_str() {
            Some("solution") => self.x = parse_numbers(&frame["x"]),
            Some("end") => self.end = frame,
            _ => {}
        }
        Ok(())
    }
}

/// Converts a JSON array to floats. Returns an empty vector if any element is not a number.
pub fn parse_numbers(array: &Value) -> Vec<f64> {
    let items = array.as_array().map_or(&[][..], Vec::as_slice);
    items.iter().map(Value::as_f64).collect::<Option<_>>().unwrap_or_default()
}

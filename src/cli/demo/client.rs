//! The demo's client: real HTTP, frames read line by line as they arrive. Knows no type of the server's;
//! what it believes is what the lines say.

use std::time::Duration;

use bytes::BytesMut;
use futures_util::StreamExt;
use serde_json::Value;

use crate::runtime::clock::Clock;

/// Longest answer that is read whole.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// What went wrong between the demo and its own server.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("the request failed: {0}")]
    Request(String),
    #[error("the stream broke off: {0}")]
    BrokenStream(String),
    #[error("line {line} of the stream is not JSON: {source}")]
    NotJson { line: u64, source: serde_json::Error },
}

/// How the server answered.
#[derive(Debug)]
pub enum SolveResponse {
    Stream(StreamSummary),
    /// A problem document instead of a stream.
    Rejected {
        status: u16,
        problem: Value,
    },
}

/// What a stream held, and when.
#[derive(Debug, Default)]
pub struct StreamSummary {
    pub frames: u64,
    /// `sequence` of the last frame.
    last_sequence: u64,
    /// Every number is there, or was announced as skipped because this reader was slow.
    pub complete: bool,
    pub x: Vec<f64>,
    pub end: Value,
    /// From the request to the first line.
    pub first_line_latency: Duration,
    /// From the request to the last line.
    pub elapsed: Duration,
}

/// An answer of one piece.
pub struct Response {
    pub status: u16,
    /// Where the thing that was made can be found.
    pub location: String,
    pub body: Vec<u8>,
}

/// Posts `body` to `url`, or gets what is there if there is none, and reads the whole answer.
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
    /// The answer as JSON.
    pub fn json(&self) -> Result<Value, ClientError> {
        serde_json::from_slice(&self.body)
            .map_err(|source| ClientError::NotJson { line: 1, source })
    }

    /// The lines of the answer as JSON.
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

/// Posts `body` to `url` and shows every frame to `watch` as it arrives.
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
        true => Err(ClientError::BrokenStream("it has no end frame".to_owned())),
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

/// The numbers of an array; empty where any is missing.
pub fn parse_numbers(array: &Value) -> Vec<f64> {
    let items = array.as_array().map_or(&[][..], Vec::as_slice);
    items.iter().map(Value::as_f64).collect::<Option<_>>().unwrap_or_default()
}

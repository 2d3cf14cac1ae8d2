//! A minimal blocking HTTP/1.1 client, which lets tests observe every byte as it arrives.
//!
//! Responses are validated against the OpenAPI document.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;

use crate::support::http::contract::{self, BodyChecker};

/// Socket read timeout, longer than any delay of a healthy server.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// Request bodies of this size or larger are not validated against the schema; smaller bodies cover
/// the same shapes.
const MAX_CHECKED_BODY_BYTES: usize = 1 << 20;

/// An HTTP response whose status and headers have been read. The body is read on demand.
pub(crate) struct Response {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    reader: BufReader<TcpStream>,
    framing: Framing,
    /// Validates the body against the OpenAPI document as it is read. Consumed at the end of the
    /// body.
    checker: Option<BodyChecker>,
}

enum Framing {
    /// Chunked transfer encoding, with the number of bytes left in the current chunk.
    Chunked(usize),
    /// A known length, with the number of bytes left in the body.
    Length(usize),
}

/// Sends a request and reads the response headers. `line` is the method and path, such as
/// `GET /api/v1/health`.
pub(crate) fn request(
    address: SocketAddr,
    line: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Response {
    let response = Response::read_from(line, send(address, line, headers, body));
    let is_json = headers.contains(&("content-type", "application/json"));
    if response.status < 300 && is_json && body.len() < MAX_CHECKED_BODY_BYTES {
        contract::check_accepted_body(line, body);
    }
    response
}

/// Sends a request with an optional `Authorization` header. The body is JSON, unless it is empty.
pub(crate) fn request_as(
    address: SocketAddr,
    line: &str,
    authorization: Option<&str>,
    body: &str,
) -> Response {
    let mut headers = vec![];
    if let Some(value) = authorization {
        headers.push(("authorization", value));
    }
    if !body.is_empty() {
        headers.push(("content-type", "application/json"));
    }
    request(address, line, &headers, body.as_bytes())
}

/// Requests a path that is not in the OpenAPI document, such as a configured alias.
pub(crate) fn get_undocumented(
    address: SocketAddr,
    path: &str,
    headers: &[(&str, &str)],
) -> Response {
    Response::read_head(BufReader::new(send(address, &format!("GET {path}"), headers, b"")))
}

fn send(address: SocketAddr, line: &str, headers: &[(&str, &str)], body: &[u8]) -> TcpStream {
    let mut socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
    let mut head = format!("{line} HTTP/1.1\r\nhost: {address}\r\n");
    for (name, value) in headers {
        head += &format!("{name}: {value}\r\n");
    }
    if !body.is_empty() || line.starts_with("POST") {
        head += &format!("content-length: {}\r\n", body.len());
    }
    socket.write_all((head + "\r\n").as_bytes()).unwrap();
    // The server may respond and close the connection before it has read the whole body.
    let _ = socket.write_all(body);
    socket
}

pub(crate) fn get(address: SocketAddr, path: &str) -> Response {
    request(address, &format!("GET {path}"), &[], b"")
}

pub(crate) fn post_json(address: SocketAddr, path: &str, body: &str) -> Response {
    let headers = [("content-type", "application/json")];
    request(address, &format!("POST {path}"), &headers, body.as_bytes())
}

/// Posts JSON to a server that may exit at any time. Returns `None` unless a complete JSON response
/// arrives.
pub(crate) fn try_post_json(address: SocketAddr, path: &str, body: &str) -> Option<Value> {
    let mut socket = TcpStream::connect(address).ok()?;
    socket.set_read_timeout(Some(READ_TIMEOUT)).ok()?;
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    socket.write_all((head + body).as_bytes()).ok()?;
    let mut response = String::new();
    socket.read_to_string(&mut response).ok()?;
    let (_, body) = response.split_once("\r\n\r\n")?;
    serde_json::from_str(body).ok()
}

impl Response {
    /// Reads the response headers from `socket`. `request` (method and path) selects the OpenAPI
    /// operation against which the response is validated.
    pub(crate) fn read_from(request: &str, socket: TcpStream) -> Self {
        Self::read(request, BufReader::new(socket))
    }

    /// Returns this response's body and the response to the next pipelined request on the same
    /// connection.
    pub(crate) fn read_next(mut self, request: &str) -> (Vec<u8>, Self) {
        let mut body = vec![];
        self.read_to_end(&mut body).unwrap();
        (body, Self::read(request, self.reader))
    }

    fn read(request: &str, reader: BufReader<TcpStream>) -> Self {
        let response = Self::read_head(reader);
        let encoding = response.header("content-encoding");
        let media_type = response.header("content-type");
        let checker = contract::check_response_head(request, response.status, media_type);
        // A compressed body cannot be validated.
        Self { checker: checker.filter(|_| encoding.is_none()), ..response }
    }

    fn read_head(mut reader: BufReader<TcpStream>) -> Self {
        let mut lines = vec![];
        loop {
            let mut line = String::new();
            assert!(
                reader.read_line(&mut line).unwrap() > 0,
                "connection closed within the headers: {lines:?}"
            );
            let line = line.trim_end().to_owned();
            if line.is_empty() {
                break;
            }
            lines.push(line);
        }

        let status = lines[0].split(' ').nth(1).unwrap().parse().unwrap();
        let headers: Vec<(String, String)> = lines[1..]
            .iter()
            .filter_map(|line| line.split_once(':'))
            .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
            .collect();

        let find =
            |name: &str| headers.iter().find(|(found, _)| found == name).map(|(_, value)| value);
        let framing = match find("content-length") {
            Some(length) => Framing::Length(length.parse().unwrap()),
            None if status == 204 => Framing::Length(0),
            None => {
                assert_eq!(find("transfer-encoding").map(String::as_str), Some("chunked"));
                Framing::Chunked(0)
            }
        };
        Self { status, headers, reader, framing, checker: None }
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_str())
    }

    /// Reads the body to its end.
    pub(crate) fn bytes(mut self) -> Vec<u8> {
        let mut body = vec![];
        self.read_to_end(&mut body).unwrap();
        body
    }

    /// Reads the body to its end without validating it, which is slow for a large one.
    pub(crate) fn discard_unchecked(self) -> std::io::Result<u64> {
        std::io::copy(&mut self.unchecked(), &mut std::io::sink())
    }

    /// Turns off the validation of the body, which is slow for long lines.
    pub(crate) fn unchecked(self) -> Self {
        Self { checker: None, ..self }
    }

    pub(crate) fn text(self) -> String {
        String::from_utf8(self.bytes()).unwrap()
    }

    pub(crate) fn json(self) -> Value {
        let text = self.text();
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }

    /// Iterates over the lines of the body as they arrive.
    pub(crate) fn lines(self) -> impl Iterator<Item = String> {
        BufReader::new(self).lines().map(|line| line.expect("cannot read the response body"))
    }

    /// Iterates over the frames of an NDJSON body as they arrive.
    pub(crate) fn frames(self) -> impl Iterator<Item = Value> {
        self.lines().map(|line| serde_json::from_str(&line).unwrap())
    }
}

impl Read for Response {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let bytes_read = self.read_body(buffer)?;
        if bytes_read > 0 {
            if let Some(checker) = &mut self.checker {
                checker.feed(&buffer[..bytes_read]);
            }
        } else if !buffer.is_empty()
            && let Some(checker) = self.checker.take()
        {
            checker.finish();
        }
        Ok(bytes_read)
    }
}

impl Response {
    fn read_body(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        if let Framing::Chunked(0) = self.framing {
            self.start_chunk()?;
        }
        let (Framing::Chunked(remaining) | Framing::Length(remaining)) = &mut self.framing;

        let limit = buffer.len().min(*remaining);
        if limit == 0 {
            return Ok(0);
        }
        let bytes_read = self.reader.read(&mut buffer[..limit])?;
        if bytes_read == 0 {
            return Err(std::io::Error::other("the response body is truncated"));
        }
        *remaining -= bytes_read;

        if let Framing::Chunked(0) = self.framing {
            let mut end = String::new();
            self.reader.read_line(&mut end)?;
        }
        Ok(bytes_read)
    }

    /// Reads the size of the next chunk. A size of zero and an empty line end the body.
    fn start_chunk(&mut self) -> std::io::Result<()> {
        let mut line = String::new();
        self.reader.read_line(&mut line)?;
        let size = usize::from_str_radix(line.trim_end(), 16)
            .map_err(|_| std::io::Error::other(format!("invalid chunk size `{line}`")))?;

        if size == 0 {
            self.reader.read_line(&mut line)?;
            self.framing = Framing::Length(0);
        } else {
            self.framing = Framing::Chunked(size);
        }
        Ok(())
    }
}

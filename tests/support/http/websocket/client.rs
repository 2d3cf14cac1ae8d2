//! A minimal blocking WebSocket client (RFC 6455). It does not use the server's library, so that
//! tests can send invalid frames and inspect every frame they receive.

use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;

use crate::support::http::contract::check_message;

/// Read timeout. A healthy server always responds sooner.
const TIMEOUT: Duration = Duration::from_secs(20);
const MASK: [u8; 4] = [0x12, 0x34, 0x56, 0x78];

// The bits of the first byte of a frame.
const FIN_BIT: u8 = 0x80;
const RESERVED_BITS: u8 = 0x70;
const OPCODE_BITS: u8 = 0x0F;

// The second byte has the mask bit, and either the length or one of these two markers.
const MASK_BIT: u8 = 0x80;
const LENGTH_IN_U16: u8 = 126;
const LENGTH_IN_U64: u8 = 127;

/// The code that stands for a close frame without a code.
const NO_STATUS_RECEIVED: u16 = 1005;

// Opcodes.
pub(crate) const CONTINUE: u8 = 0;
pub(crate) const TEXT: u8 = 1;
pub(crate) const BINARY: u8 = 2;
pub(crate) const CLOSE: u8 = 8;
pub(crate) const PING: u8 = 9;
pub(crate) const PONG: u8 = 10;

/// An open WebSocket connection.
pub(crate) struct Socket {
    reader: BufReader<TcpStream>,
}

/// A WebSocket protocol frame, as opposed to a session's JSON frame.
#[derive(Debug, PartialEq)]
pub(crate) struct WireFrame {
    pub is_final: bool,
    pub opcode: u8,
    pub payload: Vec<u8>,
}

/// Sends an upgrade request with additional `headers`. Returns the response head and the socket.
pub(crate) fn upgrade(address: SocketAddr, path: &str, headers: &str) -> (String, Socket) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.set_nodelay(true).unwrap();
    let head = format!(
        "GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n{headers}\r\n"
    );
    stream.write_all(head.as_bytes()).unwrap();
    let mut reader = BufReader::new(stream);
    let mut response = vec![];
    while !response.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        reader.read_exact(&mut byte).unwrap();
        response.push(byte[0]);
    }
    (String::from_utf8(response).unwrap(), Socket { reader })
}

/// Encodes a masked client frame. `first_byte` holds the FIN bit, the reserved bits and the opcode.
pub(crate) fn masked(first_byte: u8, payload: &[u8]) -> Vec<u8> {
    let mut frame = vec![first_byte];
    match payload.len() {
        length @ 0..=125 => frame.push(MASK_BIT | length as u8),
        length @ 126..=0xFFFF => {
            frame.push(MASK_BIT | LENGTH_IN_U16);
            frame.extend((length as u16).to_be_bytes());
        }
        length => {
            frame.push(MASK_BIT | LENGTH_IN_U64);
            frame.extend((length as u64).to_be_bytes());
        }
    }
    frame.extend(MASK);
    frame.extend(payload.iter().enumerate().map(|(index, byte)| byte ^ MASK[index % 4]));
    frame
}

impl Socket {
    /// Opens a socket at `/ws/solver`.
    pub(crate) fn open(address: SocketAddr) -> Self {
        Self::open_at(address, "/ws/solver")
    }

    pub(crate) fn open_at(address: SocketAddr, path: &str) -> Self {
        let (response, socket) = upgrade(address, path, "");
        assert!(response.starts_with("HTTP/1.1 101 "), "{response}");
        // The example value from RFC 6455, §1.3.
        let accept = "sec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";
        assert!(response.to_ascii_lowercase().contains(&accept.to_ascii_lowercase()), "{response}");
        socket
    }

    /// Returns the underlying TCP stream.
    pub(crate) fn into_stream(self) -> TcpStream {
        self.reader.into_inner()
    }

    pub(crate) fn send_bytes(&mut self, bytes: &[u8]) {
        self.reader.get_mut().write_all(bytes).unwrap();
    }

    pub(crate) fn send(&mut self, text: &str) {
        self.send_bytes(&masked(FIN_BIT | TEXT, text.as_bytes()));
    }

    pub(crate) fn send_json(&mut self, message: &Value) {
        self.send(&message.to_string());
    }

    /// Reads the next frame. Returns `None` if the server has closed the connection, even in the
    /// middle of a frame.
    pub(crate) fn frame(&mut self) -> Option<WireFrame> {
        let mut head = [0; 2];
        if let Err(error) = self.reader.read_exact(&mut head) {
            assert_ne!(
                error.kind(),
                std::io::ErrorKind::WouldBlock,
                "timed out waiting for a frame"
            );
            return None;
        }
        assert_eq!(
            head[0] & RESERVED_BITS,
            0,
            "reserved bits are set, but no extension was negotiated"
        );
        assert_eq!(head[1] & MASK_BIT, 0, "a server must not mask its frames");

        let length = match head[1] {
            LENGTH_IN_U16 => u64::from(u16::from_be_bytes(self.read_array()?)),
            LENGTH_IN_U64 => u64::from_be_bytes(self.read_array()?),
            short => u64::from(short),
        };
        let mut payload = vec![0; length as usize];
        self.reader.read_exact(&mut payload).ok()?;
        Some(WireFrame { is_final: head[0] & FIN_BIT != 0, opcode: head[0] & OPCODE_BITS, payload })
    }

    fn read_array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let mut bytes = [0; N];
        self.reader.read_exact(&mut bytes).ok().map(|()| bytes)
    }

    /// Reads the next text message, and returns it with its number of fragments. Responds to pings.
    pub(crate) fn message(&mut self) -> (String, usize) {
        let mut text = vec![];
        let mut frames = 0;
        loop {
            let frame =
                self.frame().expect("the connection should stay open until a message arrives");
            match frame.opcode {
                PING => self.send_bytes(&masked(FIN_BIT | PONG, &frame.payload)),
                TEXT | CONTINUE => {
                    assert_eq!(
                        frame.opcode == TEXT,
                        frames == 0,
                        "exactly the first fragment must have the text opcode"
                    );
                    frames += 1;
                    text.extend(frame.payload);
                    if frame.is_final {
                        let text = String::from_utf8(text).unwrap();
                        check_message(&text);
                        return (text, frames);
                    }
                }
                other => {
                    panic!("expected a text message, found opcode {other}: {:?}", frame.payload)
                }
            }
        }
    }

    pub(crate) fn json(&mut self) -> Value {
        let (text, _) = self.message();
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }

    /// Returns the next message of type `name`, skipping all others.
    pub(crate) fn next_of_type(&mut self, name: &str) -> Value {
        loop {
            let message = self.json();
            if message["type"] == name {
                return message;
            }
        }
    }

    /// Sends a request and returns its response, skipping all other messages.
    pub(crate) fn request(&mut self, message: &Value) -> Value {
        self.send_json(message);
        loop {
            let response = self.json();
            if response["in_reply_to"] == message["type"] {
                return response;
            }
        }
    }

    /// Skips to the server's close frame and returns its code and reason. Asserts that the
    /// connection then ends.
    pub(crate) fn await_close(&mut self) -> (u16, String) {
        loop {
            let frame = self.frame().expect("the server should send a close frame");
            if frame.opcode == CLOSE {
                let (code, reason) = frame.payload.split_at(2.min(frame.payload.len()));
                let code = code.try_into().map_or(NO_STATUS_RECEIVED, u16::from_be_bytes);
                // Complete the closing handshake.
                let _ = self.reader.get_mut().write_all(&masked(FIN_BIT | CLOSE, &frame.payload));
                assert_eq!(self.frame(), None, "no frame may follow a close frame");
                return (code, String::from_utf8(reason.to_vec()).unwrap());
            }
        }
    }
}

//! Decodes incoming WebSocket frames into complete messages (RFC 6455 §5). The size limit is
//! checked before a payload is buffered.

use std::rc::Rc;
use std::time::Duration;

use actix_http::ws::{CloseCode, CloseReason, Codec, Frame, Item, ProtocolError};
use actix_web::web::{Bytes, BytesMut};
use tokio_util::codec::Decoder;
use weir_solver::advanced::ByteSize;

use crate::request::body::{BodyMeter, BodyPermit, UNMETERED_BYTES};
use crate::request::decoder::RequestDecoder;

/// Maximum payload size of a control frame (RFC 6455 §5.5).
const MAX_CONTROL_FRAME_BYTES: u64 = 125;

/// A complete text message or control frame from the client.
#[derive(Debug)]
pub(crate) enum Incoming {
    Text(TextMessage),
    Ping(Bytes),
    Pong,
    Close(Option<CloseReason>),
}

/// A text message, with its reservation in the memory budget for request bodies.
#[derive(Debug)]
pub(crate) struct TextMessage {
    pub text: String,
    pub memory_permit: Option<BodyPermit>,
}

/// An incremental decoder that buffers incomplete frames and reassembles fragmented messages.
#[derive(Debug)]
pub(crate) struct MessageDecoder {
    decoder: Rc<RequestDecoder>,
    codec: Codec,
    bytes: BytesMut,
    /// The payload so far of a fragmented message.
    fragments: Option<Vec<u8>>,
    /// Enforces the memory budget and minimum data rate for the WebSocket message being received,
    /// once it exceeds `UNMETERED_BYTES`.
    meter: Option<BodyMeter>,
    /// Time spent waiting for input since the last data rate check. `bytes_received` covers the
    /// same period.
    waited: Duration,
    bytes_received: usize,
}

impl MessageDecoder {
    pub(crate) fn new(decoder: Rc<RequestDecoder>) -> Self {
        let codec = Codec::new().max_size(decoder.max_bytes());
        Self {
            decoder,
            codec,
            bytes: BytesMut::new(),
            fragments: None,
            meter: None,
            waited: Duration::ZERO,
            bytes_received: 0,
        }
    }

    pub(crate) fn feed(&mut self, chunk: &[u8]) {
        self.bytes.extend_from_slice(chunk);
        self.bytes_received += chunk.len();
    }

    /// Records time spent waiting for input, for the minimum data rate check.
    pub(crate) fn record_wait(&mut self, waited: Duration) {
        self.waited += waited;
    }

    /// Returns the next complete message, or `None` if more input is needed.
    ///
    /// # Errors
    /// Returns the close reason if the client violates the protocol, or if a message is too large,
    /// too slow or not text.
    pub(crate) fn next_message(&mut self) -> Result<Option<Incoming>, CloseReason> {
        let waited = std::mem::take(&mut self.waited);
        let bytes_received = std::mem::take(&mut self.bytes_received);
        if let Some(meter) = &mut self.meter {
            let progress = meter.record_progress(bytes_received, waited);
            progress.map_err(|problem| (CloseCode::Policy, problem.detail))?;
        }

        loop {
            if let Some(header) = FrameHeader::parse(&self.bytes) {
                self.check_frame_size(header)?;
                if (self.bytes.len() as u64) < header.payload_bytes {
                    // Wait for the payload, because the codec would allocate the whole announced
                    // length at once.
                    return Ok(None);
                }
            }

            let Some(frame) = self.codec.decode(&mut self.bytes).map_err(protocol_error)? else {
                return Ok(None);
            };
            match frame {
                Frame::Text(text) => return self.finish_text(text.into()).map(Some),
                Frame::Continuation(Item::FirstText(chunk)) => self.fragments = Some(chunk.into()),
                Frame::Continuation(Item::Continue(chunk)) => self.append_fragment(&chunk),
                Frame::Continuation(Item::Last(chunk)) => {
                    self.append_fragment(&chunk);
                    let text = self.fragments.take().unwrap_or_default();
                    return self.finish_text(text).map(Some);
                }
                Frame::Binary(_) | Frame::Continuation(Item::FirstBinary(_)) => {
                    let detail = "binary messages are not supported; send JSON as a text message";
                    return Err((CloseCode::Unsupported, detail).into());
                }
                Frame::Ping(payload) => return Ok(Some(Incoming::Ping(payload))),
                Frame::Pong(_) => return Ok(Some(Incoming::Pong)),
                Frame::Close(reason) => return Ok(Some(Incoming::Close(reason))),
            }
        }
    }

    fn append_fragment(&mut self, chunk: &[u8]) {
        self.fragments.get_or_insert_default().extend_from_slice(chunk);
    }

    /// Checks the payload length that a frame announces, and reserves memory for the part that has
    /// arrived.
    fn check_frame_size(&mut self, header: FrameHeader) -> Result<(), CloseReason> {
        if header.is_control {
            if header.payload_bytes > MAX_CONTROL_FRAME_BYTES {
                let detail = "control frame too long; expected a payload of at most 125 bytes";
                return Err((CloseCode::Protocol, detail).into());
            }
            return Ok(());
        }

        let max_bytes = self.decoder.max_bytes();
        let buffered = self.fragments.as_ref().map_or(0, Vec::len);
        let total =
            usize::try_from(header.payload_bytes).unwrap_or(usize::MAX).saturating_add(buffered);
        if total > max_bytes {
            let detail = format!(
                "the message exceeds the limit of {}; send less data, or increase \
                 `--max-body`",
                ByteSize(max_bytes as u64)
            );
            return Err((CloseCode::Size, detail).into());
        }

        let bytes_received = total.min(buffered + self.bytes.len());
        if bytes_received > UNMETERED_BYTES {
            let meter = self.meter.get_or_insert_with(|| self.decoder.new_meter());
            meter.reserve(bytes_received).map_err(|problem| (CloseCode::Again, problem.detail))?;
        }
        Ok(())
    }

    fn finish_text(&mut self, bytes: Vec<u8>) -> Result<Incoming, CloseReason> {
        let memory_permit = self.meter.take().and_then(BodyMeter::into_permit);
        match String::from_utf8(bytes) {
            Ok(text) => Ok(Incoming::Text(TextMessage { text, memory_permit })),
            Err(error) => {
                let offset = error.utf8_error().valid_up_to();
                let detail = format!("invalid UTF-8 at byte {offset}; encode messages as UTF-8");
                Err((CloseCode::Invalid, detail).into())
            }
        }
    }
}

fn protocol_error(error: ProtocolError) -> CloseReason {
    (CloseCode::Protocol, format!("{error}; use a client that conforms to RFC 6455")).into()
}

/// The fields of a WebSocket frame header that the size check needs (RFC 6455 §5.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FrameHeader {
    is_control: bool,
    payload_bytes: u64,
}

impl FrameHeader {
    /// The bit of the first byte that is set in the opcodes of control frames.
    const CONTROL_BIT: u8 = 0x08;
    /// The bits of the second byte that hold the payload length, or one of the two markers below.
    const LENGTH_BITS: u8 = 0x7F;
    const LENGTH_FOLLOWS_AS_U16: u8 = 126;
    const LENGTH_FOLLOWS_AS_U64: u8 = 127;

    /// Parses the header at the start of `bytes`. Returns `None` if the length field is incomplete.
    fn parse(bytes: &[u8]) -> Option<Self> {
        let first = *bytes.first()?;
        let second = *bytes.get(1)?;
        let payload_bytes = match second & Self::LENGTH_BITS {
            Self::LENGTH_FOLLOWS_AS_U16 => {
                u64::from(u16::from_be_bytes(bytes.get(2..4)?.try_into().ok()?))
            }
            Self::LENGTH_FOLLOWS_AS_U64 => u64::from_be_bytes(bytes.get(2..10)?.try_into().ok()?),
            short => u64::from(short),
        };
        Some(Self { is_control: first & Self::CONTROL_BIT != 0, payload_bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_length_is_parsed_from_header_alone() {
        let header = |bytes: &[u8]| FrameHeader::parse(bytes);
        let expected = |is_control, payload_bytes| Some(FrameHeader { is_control, payload_bytes });
        assert_eq!(header(&[0x81]), None);
        assert_eq!(header(&[0x81, 0x85]), expected(false, 5));
        assert_eq!(header(&[0x89, 0x85]), expected(true, 5));
        assert_eq!(header(&[0x00, 0xFE, 0x01]), None);
        assert_eq!(header(&[0x00, 0xFE, 0x01, 0x02]), expected(false, 0x102));
        assert_eq!(header(&[0x81, 0xFF, 1, 0, 0, 0, 0, 0, 0, 2]), expected(false, (1 << 56) + 2));
    }
}

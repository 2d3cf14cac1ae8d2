//! What a client sends over a WebSocket: from bytes to whole messages, within a limit that is checked
//! before anything is kept (RFC 6455 §5).

use std::time::Duration;

use actix_http::ws::{CloseCode, CloseReason, Codec, Frame, Item, ProtocolError};
use actix_web::web::{Bytes, BytesMut};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::codec::Decoder;

use crate::http::request::body::{BodyMeter, UNMETERED_BYTES};
use crate::http::request::decoder::RequestDecoder;

/// Longest payload of a control frame (RFC 6455 §5.5).
const MAX_CONTROL_FRAME_BYTES: u64 = 125;

/// Something that arrived in full.
#[derive(Debug)]
pub enum Incoming {
    Text(TextMessage),
    Ping(Bytes),
    Pong,
    Close(Option<CloseReason>),
}

/// A text, and the room that it takes among all bodies being read.
#[derive(Debug)]
pub struct TextMessage {
    pub text: String,
    pub memory_permit: Option<OwnedSemaphorePermit>,
}

/// Bytes and fragments of messages that have not arrived in full.
#[derive(Debug)]
pub struct MessageDecoder {
    decoder: RequestDecoder,
    codec: Codec,
    bytes: BytesMut,
    /// Of a message that comes in fragments.
    fragments: Option<Vec<u8>>,
    /// Of a message that is longer than what needs no room.
    meter: Option<BodyMeter>,
    /// For how long more was waited for since that was last looked at, and how much has come.
    waited: Duration,
    bytes_received: usize,
}

impl MessageDecoder {
    pub fn new(decoder: RequestDecoder) -> Self {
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

    pub fn feed(&mut self, chunk: &[u8]) {
        self.bytes.extend_from_slice(chunk);
        self.bytes_received += chunk.len();
    }

    /// More was waited for.
    pub fn record_wait(&mut self, waited: Duration) {
        self.waited += waited;
    }

    /// The next that is there in full.
    ///
    /// # Errors
    /// Why the connection must be closed: a breach of the protocol, a message that is too large, too slow or no text.
    pub fn next_message(&mut self) -> Result<Option<Incoming>, CloseReason> {
        let (waited, bytes_received) =
            (std::mem::take(&mut self.waited), std::mem::take(&mut self.bytes_received));
        if let Some(meter) = &mut self.meter {
            let progress = meter.record_progress(bytes_received, waited);
            progress.map_err(|problem| (CloseCode::Policy, problem.detail))?;
        }
        loop {
            if let Some(header) = FrameHeader::parse(&self.bytes) {
                self.check_frame_size(header)?;
                if (self.bytes.len() as u64) < header.payload_bytes {
                    // The codec would take all the room at once.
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
                    let detail = "messages are JSON texts; send them as text";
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

    /// Checks what a frame announces before any of it is kept.
    fn check_frame_size(&mut self, header: FrameHeader) -> Result<(), CloseReason> {
        if header.is_control {
            return match header.payload_bytes > MAX_CONTROL_FRAME_BYTES {
                true => Err((CloseCode::Protocol, "a control frame is too long").into()),
                false => Ok(()),
            };
        }
        let max_bytes = self.decoder.max_bytes();
        let buffered = self.fragments.as_ref().map_or(0, Vec::len);
        let total =
            usize::try_from(header.payload_bytes).unwrap_or(usize::MAX).saturating_add(buffered);
        if total > max_bytes {
            let detail = format!("this server takes messages of at most {max_bytes} bytes");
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
                let detail = format!("the message is not UTF-8 from byte {offset} on");
                Err((CloseCode::Invalid, detail).into())
            }
        }
    }
}

fn protocol_error(error: ProtocolError) -> CloseReason {
    (CloseCode::Protocol, error.to_string()).into()
}

/// What the first bytes of a frame say of it (RFC 6455 §5.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FrameHeader {
    is_control: bool,
    payload_bytes: u64,
}

impl FrameHeader {
    /// `None` while the length has not arrived.
    fn parse(bytes: &[u8]) -> Option<Self> {
        let (first, second) = (*bytes.first()?, *bytes.get(1)?);
        let payload_bytes = match second & 0x7F {
            126 => u64::from(u16::from_be_bytes(bytes.get(2..4)?.try_into().ok()?)),
            127 => u64::from_be_bytes(bytes.get(2..10)?.try_into().ok()?),
            short => u64::from(short),
        };
        Some(Self { is_control: first & 0x08 != 0, payload_bytes })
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

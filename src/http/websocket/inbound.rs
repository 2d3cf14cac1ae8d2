//! What a client sends over a WebSocket: from bytes to whole messages, within a limit that is checked
//! before anything is kept (RFC 6455 §5).

use std::time::Duration;

use actix_http::ws::{CloseCode, CloseReason, Codec, Frame, Item, ProtocolError};
use actix_web::web::{Bytes, BytesMut};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::codec::Decoder;

use crate::http::request::body::{BodyMeter, ROOM_FREE_BYTES};
use crate::http::request::intake::Intake;

/// Longest payload of a control frame (RFC 6455 §5.5).
const CONTROL_BYTES_MAX: u64 = 125;

/// Something that arrived in full.
#[derive(Debug)]
pub enum Incoming {
    Text(Text),
    Ping(Bytes),
    Pong,
    Close(Option<CloseReason>),
}

/// A text, and the room that it takes among all bodies being read.
#[derive(Debug)]
pub struct Text {
    pub text: String,
    pub room: Option<OwnedSemaphorePermit>,
}

/// Bytes and fragments of messages that have not arrived in full.
#[derive(Debug)]
pub struct Inbound {
    intake: Intake,
    codec: Codec,
    bytes: BytesMut,
    /// Of a message that comes in fragments.
    fragments: Option<Vec<u8>>,
    /// Of a message that is longer than what needs no room.
    meter: Option<BodyMeter>,
    /// For how long more was waited for since that was last looked at, and how much has come.
    waited: Duration,
    arrived: usize,
}

impl Inbound {
    pub fn new(intake: Intake) -> Self {
        let codec = Codec::new().max_size(intake.bytes_max());
        Self {
            intake,
            codec,
            bytes: BytesMut::new(),
            fragments: None,
            meter: None,
            waited: Duration::ZERO,
            arrived: 0,
        }
    }

    pub fn feed(&mut self, piece: &[u8]) {
        self.bytes.extend_from_slice(piece);
        self.arrived += piece.len();
    }

    /// More was waited for.
    pub fn note_waited(&mut self, waited: Duration) {
        self.waited += waited;
    }

    /// The next that is there in full.
    ///
    /// # Errors
    /// Why the connection must be closed: a breach of the protocol, a message that is too large, too slow or no text.
    pub fn next(&mut self) -> Result<Option<Incoming>, CloseReason> {
        let (waited, arrived) =
            (std::mem::take(&mut self.waited), std::mem::take(&mut self.arrived));
        if let Some(meter) = &mut self.meter {
            let noted = meter.note_arrived(arrived, waited);
            noted.map_err(|slow| (CloseCode::Policy, slow.detail))?;
        }
        loop {
            if let Some(head) = FrameHead::at_start_of(&self.bytes) {
                self.admit(head)?;
                if (self.bytes.len() as u64) < head.payload_bytes {
                    // The codec would take all the room at once.
                    return Ok(None);
                }
            }
            let Some(frame) = self.codec.decode(&mut self.bytes).map_err(breach)? else {
                return Ok(None);
            };
            match frame {
                Frame::Text(text) => return self.text(text.into()).map(Some),
                Frame::Continuation(Item::FirstText(piece)) => self.fragments = Some(piece.into()),
                Frame::Continuation(Item::Continue(piece)) => self.keep(&piece),
                Frame::Continuation(Item::Last(piece)) => {
                    self.keep(&piece);
                    let text = self.fragments.take().unwrap_or_default();
                    return self.text(text).map(Some);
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

    fn keep(&mut self, piece: &[u8]) {
        self.fragments.get_or_insert_default().extend_from_slice(piece);
    }

    /// Checks what a frame announces before any of it is kept.
    fn admit(&mut self, head: FrameHead) -> Result<(), CloseReason> {
        if head.is_control {
            return match head.payload_bytes > CONTROL_BYTES_MAX {
                true => Err((CloseCode::Protocol, "a control frame is too long").into()),
                false => Ok(()),
            };
        }
        let bytes_max = self.intake.bytes_max();
        let so_far = self.fragments.as_ref().map_or(0, Vec::len);
        let total =
            usize::try_from(head.payload_bytes).unwrap_or(usize::MAX).saturating_add(so_far);
        if total > bytes_max {
            let detail = format!("this server takes messages of at most {bytes_max} bytes");
            return Err((CloseCode::Size, detail).into());
        }
        let arrived = total.min(so_far + self.bytes.len());
        if arrived > ROOM_FREE_BYTES {
            let meter = self.meter.get_or_insert_with(|| self.intake.meter());
            meter.hold(arrived).map_err(|problem| (CloseCode::Again, problem.detail))?;
        }
        Ok(())
    }

    fn text(&mut self, bytes: Vec<u8>) -> Result<Incoming, CloseReason> {
        let room = self.meter.take().and_then(BodyMeter::into_share);
        match String::from_utf8(bytes) {
            Ok(text) => Ok(Incoming::Text(Text { text, room })),
            Err(error) => {
                let at = error.utf8_error().valid_up_to();
                let detail = format!("the message is not UTF-8 from byte {at} on");
                Err((CloseCode::Invalid, detail).into())
            }
        }
    }
}

fn breach(error: ProtocolError) -> CloseReason {
    (CloseCode::Protocol, error.to_string()).into()
}

/// What the first bytes of a frame say of it (RFC 6455 §5.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FrameHead {
    is_control: bool,
    payload_bytes: u64,
}

impl FrameHead {
    /// `None` while the length has not arrived.
    fn at_start_of(bytes: &[u8]) -> Option<Self> {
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
    fn lengths_are_known_before_the_payload_comes() {
        let head = |bytes: &[u8]| FrameHead::at_start_of(bytes);
        let of = |is_control, payload_bytes| Some(FrameHead { is_control, payload_bytes });
        assert_eq!(head(&[0x81]), None);
        assert_eq!(head(&[0x81, 0x85]), of(false, 5));
        assert_eq!(head(&[0x89, 0x85]), of(true, 5));
        assert_eq!(head(&[0x00, 0xFE, 0x01]), None);
        assert_eq!(head(&[0x00, 0xFE, 0x01, 0x02]), of(false, 0x102));
        assert_eq!(head(&[0x81, 0xFF, 1, 0, 0, 0, 0, 0, 0, 2]), of(false, (1 << 56) + 2));
    }
}

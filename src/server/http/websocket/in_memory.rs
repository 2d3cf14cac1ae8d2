//! A WebSocket without a network, through which the simulator reaches the real handler.

use actix_http::ws::{Codec, Frame, Message};
use actix_web::FromRequest;
use actix_web::body::{BoxBody, MessageBody};
use actix_web::error::PayloadError;
use actix_web::test::TestRequest;
use actix_web::web::{Bytes, BytesMut, Data, Payload};
use futures_util::stream::poll_fn;
use tokio::sync::{mpsc, watch};
use tokio_util::codec::{Decoder, Encoder};

use crate::access::Access;
use crate::state::AppState;

/// The client's sending half. Dropping it and the receiver disconnects.
#[derive(Clone)]
pub struct MessageSender(mpsc::UnboundedSender<Bytes>);

/// The client's receiving half.
pub struct MessageReceiver {
    body: BoxBody,
    buffer: BytesMut,
    codec: Codec,
    pongs: MessageSender,
    _draining: watch::Sender<bool>,
}

pub(crate) async fn connect(
    node: weir_node::Node,
    state: AppState,
    draining: watch::Sender<bool>,
) -> Option<(MessageSender, MessageReceiver)> {
    let request = TestRequest::get()
        .insert_header(("connection", "upgrade"))
        .insert_header(("upgrade", "websocket"))
        .insert_header(("sec-websocket-version", "13"))
        .insert_header(("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="))
        .to_http_request();
    let (sender, mut sent) = mpsc::unbounded_channel();
    let chunks =
        poll_fn(move |cx| sent.poll_recv(cx).map(|chunk| chunk.map(Ok::<_, PayloadError>)));
    let mut payload = actix_web::dev::Payload::Stream { payload: Box::pin(chunks) as _ };
    let payload = Payload::from_request(&request, &mut payload).await.ok()?;
    let access = Access::unrestricted(node, Data::new(state));
    let body = super::open(request, payload, access).await.ok()?.into_body();
    let sender = MessageSender(sender);
    let codec = Codec::new().client_mode().max_size(usize::MAX);
    let buffer = BytesMut::new();
    let pongs = sender.clone();
    Some((sender, MessageReceiver { body, buffer, codec, pongs, _draining: draining }))
}

impl MessageSender {
    /// Sends a text message. It is lost if the server has closed the socket.
    pub fn send(&self, text: String) {
        self.send_message(Message::Text(text.into()));
    }

    fn send_message(&self, message: Message) {
        let mut bytes = BytesMut::new();
        let encoded = Codec::new().client_mode().encode(message, &mut bytes);
        encoded.expect("a complete message can always be encoded");
        let _ = self.0.send(bytes.freeze());
    }
}

impl MessageReceiver {
    /// Returns the next text message, or `None` once the socket is closed. Responds to pings.
    pub async fn next(&mut self) -> Option<Bytes> {
        loop {
            match self.codec.decode(&mut self.buffer).ok()? {
                Some(Frame::Text(text)) => return Some(text),
                Some(Frame::Ping(payload)) => self.pongs.send_message(Message::Pong(payload)),
                Some(_) => return None,
                None => {
                    let chunk = std::future::poll_fn(|cx| self.body.as_pin_mut().poll_next(cx));
                    let chunk = chunk.await?.ok()?;
                    self.buffer.extend_from_slice(&chunk);
                }
            }
        }
    }
}

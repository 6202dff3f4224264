//! The messages of a connection: pgwire's encoding, with a limit for their size.

use bytes::BytesMut;
use futures::SinkExt;
use pgwire::error::ErrorInfo;
use pgwire::messages::{
    DecodeContext, PgWireBackendMessage, PgWireFrontendMessage, ProtocolVersion,
};
use pgwire::tokio::server::MaybeTls;
use tokio_util::codec::{Decoder, Encoder, Framed};

use crate::failure::{Failure, Outcome, state};
use crate::limits::{LOGIN_BYTES_MAX, MESSAGE_BYTES_MAX};

pub type Socket = Framed<MaybeTls, Codec>;

pub struct Codec {
    context: DecodeContext,
    bytes_max: usize,
}

impl Codec {
    /// The codec after the negotiation of TLS.
    pub fn new() -> Codec {
        let mut context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
        context.awaiting_frontend_ssl = false;
        Codec { context, bytes_max: LOGIN_BYTES_MAX }
    }

    pub fn note_login(&mut self) {
        self.bytes_max = MESSAGE_BYTES_MAX;
    }
}

impl Decoder for Codec {
    type Item = PgWireFrontendMessage;
    type Error = Failure;

    fn decode(&mut self, bytes: &mut BytesMut) -> Outcome<Option<PgWireFrontendMessage>> {
        // Only the first message has no type before its length.
        let start = usize::from(!self.context.awaiting_frontend_startup);
        let Some(length) = bytes.get(start..).and_then(<[u8]>::first_chunk) else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if !(4..=self.bytes_max).contains(&length) {
            let message =
                format!("a message has {length} bytes, and the limit is {}", self.bytes_max);
            return Err(Failure::new(state::LIMIT_EXCEEDED, message));
        }
        if bytes.len() < start + length {
            return Ok(None);
        }
        // A malformed message must not reach into the next one.
        let mut own = bytes.split_to(start + length);
        check_text(&own)?;
        let message = PgWireFrontendMessage::decode(&mut own, &self.context)?;
        self.context.awaiting_frontend_startup = false;
        message.map(Some).ok_or_else(|| Failure::new(state::PROTOCOL_VIOLATION, "invalid message"))
    }
}

/// pgwire replaces invalid bytes in a statement, which would change its meaning.
fn check_text(message: &[u8]) -> Outcome<()> {
    let texts = match message.first() {
        Some(b'Q') => 1,
        Some(b'P') => 2,
        _ => 0,
    };
    let mut texts = message.get(5..).unwrap_or_default().split(|byte| *byte == 0).take(texts);
    match texts.all(|text| std::str::from_utf8(text).is_ok()) {
        true => Ok(()),
        false => Err(Failure::new(state::INVALID_CHARACTER, "the statement is not valid UTF-8")),
    }
}

impl Encoder<PgWireBackendMessage> for Codec {
    type Error = Failure;

    fn encode(&mut self, message: PgWireBackendMessage, bytes: &mut BytesMut) -> Outcome<()> {
        Ok(message.encode(bytes)?)
    }
}

/// Sends an error. After a fatal one, the caller closes the connection.
pub async fn report(socket: &mut Socket, failure: &Failure, is_fatal: bool) -> Outcome<()> {
    let severity = if is_fatal { "FATAL" } else { "ERROR" };
    // The protocol ends texts with this character.
    let message = failure.message.replace('\0', "\\0");
    let mut info = ErrorInfo::new(severity.to_owned(), failure.state.to_owned(), message);
    info.severity_nonlocalized = Some(severity.to_owned());
    info.routine = failure.routine.map(str::to_owned);
    socket.send(PgWireBackendMessage::ErrorResponse(info.into())).await
}

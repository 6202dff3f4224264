//! The messages of a connection: pgwire's encoding, with a limit for their size.

use bytes::BytesMut;
use futures::SinkExt;
use pgwire::error::ErrorInfo;
use pgwire::messages::{
    DecodeContext, PgWireBackendMessage, PgWireFrontendMessage, ProtocolVersion,
};
use pgwire::tokio::server::MaybeTls;
use tokio_util::codec::{Decoder, Encoder, Framed};

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::limits::{LOGIN_BYTES_MAX, MESSAGE_BYTES_MAX};

pub type PgSocket = Framed<MaybeTls, PgCodec>;

pub struct PgCodec {
    context: DecodeContext,
    message_bytes_max: usize,
}

impl PgCodec {
    /// The codec after the negotiation of TLS.
    pub fn new() -> PgCodec {
        let mut context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
        context.awaiting_frontend_ssl = false;
        PgCodec { context, message_bytes_max: LOGIN_BYTES_MAX }
    }

    pub fn raise_limit_after_login(&mut self) {
        self.message_bytes_max = MESSAGE_BYTES_MAX;
    }
}

impl Decoder for PgCodec {
    type Item = PgWireFrontendMessage;
    type Error = SqlError;

    fn decode(&mut self, bytes: &mut BytesMut) -> SqlResult<Option<PgWireFrontendMessage>> {
        // Only the first message has no type before its length.
        let start = usize::from(!self.context.awaiting_frontend_startup);
        let Some(length) = bytes.get(start..).and_then(<[u8]>::first_chunk) else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if !(4..=self.message_bytes_max).contains(&length) {
            let message = format!(
                "a message has {length} bytes, and the limit is {}",
                self.message_bytes_max
            );
            return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, message));
        }
        if bytes.len() < start + length {
            return Ok(None);
        }
        // A malformed message must not reach into the next one.
        let mut frame = bytes.split_to(start + length);
        check_statement_utf8(&frame)?;
        let message = PgWireFrontendMessage::decode(&mut frame, &self.context)?;
        self.context.awaiting_frontend_startup = false;
        message
            .map(Some)
            .ok_or_else(|| SqlError::new(sqlstate::PROTOCOL_VIOLATION, "invalid message"))
    }
}

/// pgwire replaces invalid bytes in a statement, which would change its meaning.
fn check_statement_utf8(message: &[u8]) -> SqlResult<()> {
    let text_count = match message.first() {
        Some(b'Q') => 1,
        Some(b'P') => 2,
        _ => 0,
    };
    let mut texts = message.get(5..).unwrap_or_default().split(|byte| *byte == 0).take(text_count);
    if texts.all(|text| std::str::from_utf8(text).is_ok()) {
        Ok(())
    } else {
        Err(SqlError::new(sqlstate::INVALID_CHARACTER, "the statement is not valid UTF-8"))
    }
}

impl Encoder<PgWireBackendMessage> for PgCodec {
    type Error = SqlError;

    fn encode(&mut self, message: PgWireBackendMessage, bytes: &mut BytesMut) -> SqlResult<()> {
        Ok(message.encode(bytes)?)
    }
}

/// Sends an error. After a fatal one, the caller closes the connection.
pub async fn send_error(
    socket: &mut PgSocket,
    failure: &SqlError,
    is_fatal: bool,
) -> SqlResult<()> {
    let severity = if is_fatal { "FATAL" } else { "ERROR" };
    // The protocol ends texts with this character.
    let message = failure.message.replace('\0', "\\0");
    let mut info = ErrorInfo::new(severity.to_owned(), failure.sqlstate.to_owned(), message);
    info.severity_nonlocalized = Some(severity.to_owned());
    // Some drivers decide by the name of the C function that reports this error in PostgreSQL.
    info.routine = failure.routine.map(str::to_owned);
    socket.send(PgWireBackendMessage::ErrorResponse(info.into())).await
}

//! The messages of call streams, which carry many unary calls in one HTTP/2 stream. Each message has gRPC's
//! prefix: one byte of flags, and its length in four bytes, big-endian ("gRPC over HTTP/2",
//! Length-Prefixed-Message).

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use blockdb_proto::Message;
use blockdb_proto::call_stream::{CallResponse, Header};
use bytes::{BufMut, Bytes, BytesMut};
use http_body::{Body, Frame};
use tonic::Status;
use tonic::codegen::StdError;
use tonic::codegen::http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};

const PREFIX_BYTES: usize = 5;

/// Cuts an HTTP body into gRPC messages.
#[derive(Debug)]
pub struct MessageReader<B> {
    body: B,
    /// Received bytes that were not returned yet.
    unread: BytesMut,
    /// The size limit of a message with its prefix.
    message_bytes_max: usize,
}

/// What a [`MessageReader`] has read.
#[derive(Debug, PartialEq, Eq)]
pub enum StreamItem {
    /// A message with its prefix.
    Message(Bytes),
    /// The end of the body, with its trailers, which may be empty.
    End(HeaderMap),
}

impl<B: Body<Data = Bytes, Error: Into<StdError>> + Unpin> MessageReader<B> {
    /// Reads messages of at most `message_bytes_max` from `body`.
    pub fn new(body: B, message_bytes_max: usize) -> Self {
        MessageReader { body, unread: BytesMut::new(), message_bytes_max }
    }

    /// Waits for the next message. Dropping the future loses nothing.
    pub async fn receive(&mut self) -> Result<StreamItem, StdError> {
        loop {
            if let Some(length) = self.complete_message_len(&self.unread)? {
                return Ok(StreamItem::Message(self.unread.split_to(length).freeze()));
            }
            let frame = next_frame(&mut self.body).await.map_err(Into::into)?;
            let trailers = match frame.map(Frame::into_data) {
                Some(Ok(data)) => {
                    // Usually a frame is exactly one message, which then needs no copy.
                    if self.unread.is_empty()
                        && self.complete_message_len(&data)? == Some(data.len())
                    {
                        return Ok(StreamItem::Message(data));
                    }
                    self.unread.extend_from_slice(&data);
                    continue;
                }
                Some(Err(frame)) => frame.into_trailers().unwrap_or_default(),
                None => HeaderMap::new(),
            };
            if !self.unread.is_empty() {
                return Err("a call stream has ended within a message".into());
            }
            return Ok(StreamItem::End(trailers));
        }
    }

    /// Returns the length of the first message of `bytes` with its prefix, if the message is complete.
    fn complete_message_len(&self, bytes: &[u8]) -> Result<Option<usize>, StdError> {
        let Some([_flags, length @ ..]) = bytes.first_chunk::<PREFIX_BYTES>() else {
            return Ok(None);
        };
        let length = (u32::from_be_bytes(*length) as usize).saturating_add(PREFIX_BYTES);
        let limit = self.message_bytes_max;
        if length > limit {
            let detail = format!("a message of a call stream has {length} bytes, above {limit}");
            return Err(detail.into());
        }
        Ok((length <= bytes.len()).then_some(length))
    }
}

async fn next_frame<B: Body + Unpin>(body: &mut B) -> Result<Option<Frame<B::Data>>, B::Error> {
    poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await.transpose()
}

/// The body of a unary request or response, in memory.
#[derive(Debug, Default)]
pub(super) struct BufferedBody {
    pub data: Bytes,
    trailers: HeaderMap,
}

impl BufferedBody {
    /// Reads `body` to its end.
    pub async fn read<B: Body<Data = Bytes> + Unpin>(mut body: B) -> Result<Self, B::Error> {
        let mut chunks = Vec::new();
        let mut trailers = HeaderMap::new();
        while let Some(frame) = next_frame(&mut body).await? {
            match frame.into_data() {
                Ok(data) => chunks.push(data),
                Err(frame) => trailers = frame.into_trailers().unwrap_or_default(),
            }
        }
        let data = match <[Bytes; 1]>::try_from(chunks) {
            Ok([only]) => only,
            Err(chunks) => chunks.concat().into(),
        };
        Ok(BufferedBody { data, trailers })
    }
}

impl Body for BufferedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(if !self.data.is_empty() {
            Some(Ok(Frame::data(std::mem::take(&mut self.data))))
        } else if !self.trailers.is_empty() {
            Some(Ok(Frame::trailers(std::mem::take(&mut self.trailers))))
        } else {
            None
        })
    }

    fn is_end_stream(&self) -> bool {
        self.data.is_empty() && self.trailers.is_empty()
    }
}

/// Reads the response to a unary call, and returns it as a message of a call stream.
pub async fn encode_response<B: Body<Data = Bytes> + Unpin>(
    response: Response<B>,
) -> Result<Bytes, B::Error> {
    let (head, body) = response.into_parts();
    let body = BufferedBody::read(body).await?;
    let response = CallResponse {
        status: head.status.as_u16().into(),
        headers: encode_headers(&head.headers),
        body: body.data,
        trailers: encode_headers(&body.trailers),
    };
    let length = response.encoded_len();
    let mut message = Vec::with_capacity(PREFIX_BYTES + length);
    message.put_u8(0);
    message.put_u32(length.try_into().expect("gRPC's encoder limits the size of a response"));
    response.encode(&mut message).expect("a vector grows");
    Ok(message.into())
}

/// The reverse of [`encode_response`], for a message of a [`MessageReader`].
pub(super) fn decode_response(message: &Bytes) -> Result<Response<BufferedBody>, StdError> {
    let decoded = CallResponse::decode(message.slice(PREFIX_BYTES..))?;
    let trailers = decode_headers(decoded.trailers)?;
    let mut response = Response::new(BufferedBody { data: decoded.body, trailers });
    *response.status_mut() = StatusCode::from_u16(decoded.status.try_into()?)?;
    *response.headers_mut() = decode_headers(decoded.headers)?;
    Ok(response)
}

fn encode_headers(headers: &HeaderMap) -> Vec<Header> {
    let encode = |(name, value): (&HeaderName, &HeaderValue)| Header {
        name: Bytes::copy_from_slice(name.as_ref()),
        value: Bytes::copy_from_slice(value.as_bytes()),
    };
    headers.iter().map(encode).collect()
}

fn decode_headers(encoded: Vec<Header>) -> Result<HeaderMap, StdError> {
    let mut headers = HeaderMap::new();
    for Header { name, value } in encoded {
        headers
            .try_append(HeaderName::from_bytes(&name)?, HeaderValue::from_maybe_shared(value)?)?;
    }
    Ok(headers)
}

//! Finds out what a request concerns. For HTTP the path says so, and for gRPC the first message.
//!
//! A wrong guess is harmless: the engine of a group refuses a collection that it does not have.

use axum::body::{Body, HttpBody, to_bytes};
use axum::http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{Method, Request};
use blockdb::Result;
use blockdb::api::operation::{self, OperationScope};
use blockdb::api::remote::wire;
use blockdb::unstable::limits::MESSAGE_BYTES_MAX;
use blockdb_proto::{Message, v1};
use bytes::{Bytes, BytesMut};
use percent_encoding::percent_decode_str;
use tokio_stream::StreamExt;

use crate::requests::middleware::{Endpoint, Protocol};
use crate::requests::problem::body_incomplete_error;

/// Bodies of HTTP requests up to this size are kept, so that they can be sent to another group.
const BUFFERED_BODY_BYTES_MAX: u64 = 1 << 20;
/// A gRPC message begins with a flag for compression, and its length.
const GRPC_HEADER_BYTES: usize = 5;

/// What a request concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestTarget {
    /// Group 0, or nothing that exists.
    RootGroup,
    /// The names of collections, or tokens, roles and tenants. Group 0 has them, but other groups take part in
    /// changes.
    Catalog,
    /// The collections of all groups, or a new transaction.
    AllGroups,
    /// The open transaction with this id.
    Transaction(String),
    /// The collection with this name.
    Collection(String),
}

impl RequestTarget {
    /// The target of a request that names no collection and no transaction.
    fn from_scope(scope: OperationScope) -> RequestTarget {
        match scope {
            OperationScope::AllGroups => RequestTarget::AllGroups,
            OperationScope::Directory => RequestTarget::Catalog,
            OperationScope::Named | OperationScope::RootGroup => RequestTarget::RootGroup,
        }
    }
}

/// A request whose beginning has been read.
pub struct PeekedRequest {
    pub parts: Parts,
    /// The whole body, or a stream that can be sent once.
    body: Result<Bytes, Option<Body>>,
}

impl PeekedRequest {
    /// Reads as much of a request as is needed to know its target.
    pub async fn read(
        protocol: Protocol,
        request: Request<Body>,
    ) -> Result<(RequestTarget, PeekedRequest)> {
        let (parts, body) = request.into_parts();
        let incomplete_error = body_incomplete_error;
        if protocol == Protocol::Http {
            let target = match parts.uri.path() {
                // Group 0 has the keys, and any group can have the collection in the query.
                "/v1/verifier-key" if parts.uri.query().is_some() => RequestTarget::AllGroups,
                path => target_of_path(&parts.method, path),
            };
            let length = parts
                .headers
                .get(CONTENT_LENGTH)
                .and_then(|value| value.to_str().ok()?.parse().ok());
            let body = if body.is_end_stream()
                || length.is_some_and(|bytes: u64| bytes <= BUFFERED_BODY_BYTES_MAX)
            {
                Ok(to_bytes(body, BUFFERED_BODY_BYTES_MAX as usize)
                    .await
                    .map_err(incomplete_error)?)
            } else {
                Err(Some(body))
            };
            return Ok((target, PeekedRequest { parts, body }));
        }
        let Some(method) = parts.uri.path().strip_prefix("/blockdb.v1.BlockDB/") else {
            return Ok((RequestTarget::RootGroup, PeekedRequest { parts, body: Err(Some(body)) }));
        };
        let mut remaining_body = body.into_data_stream();
        let mut buffer = BytesMut::new();
        // The service refuses a message that is too long as soon as it has read its head.
        while first_message_end_offset(&buffer)
            .is_none_or(|end| buffer.len() < end && end <= GRPC_HEADER_BYTES + MESSAGE_BYTES_MAX)
        {
            let Some(chunk) = remaining_body.next().await else { break };
            buffer.extend_from_slice(&chunk.map_err(incomplete_error)?);
        }
        let buffer = buffer.freeze();
        let message = first_message_end_offset(&buffer)
            .filter(|end| *end <= buffer.len())
            .map(|end| buffer.slice(GRPC_HEADER_BYTES..end));
        let target = message.and_then(|message| target_of_message(method, message));
        let body = if target.is_some() && method != "InsertMany" {
            Ok(buffer)
        } else {
            Err(Some(Body::from_stream(tokio_stream::once(Ok(buffer)).chain(remaining_body))))
        };
        Ok((target.unwrap_or(RequestTarget::RootGroup), PeekedRequest { parts, body }))
    }

    /// Whether the request can be sent more than once.
    pub fn can_repeat(&self) -> bool {
        self.body.is_ok()
    }

    /// Whether it can fail after it has written a part of its records.
    pub fn may_write_partially(&self) -> bool {
        let is_json = self
            .parts
            .headers
            .get(CONTENT_TYPE)
            .is_none_or(|kind| kind.as_bytes().starts_with(b"application/json"));
        let is_object = |body: &Bytes| body.trim_ascii_start().starts_with(b"{");
        let is_single_record = is_json
            && !self.parts.headers.contains_key(CONTENT_ENCODING)
            && self.body.as_ref().is_ok_and(is_object);
        !self.can_repeat()
            || (self.parts.method == Method::POST
                && ["/records", "/import"].iter().any(|end| self.parts.uri.path().ends_with(end))
                && !is_single_record)
    }

    /// Returns the request. Its body is empty if it was a stream and has been taken before.
    pub fn take_request(&mut self) -> Request<Body> {
        let body = match &mut self.body {
            Ok(bytes) => Body::from(bytes.clone()),
            Err(stream) => stream.take().unwrap_or_default(),
        };
        Request::from_parts(self.parts.clone(), body)
    }
}

fn first_message_end_offset(buffer: &[u8]) -> Option<usize> {
    Some(
        GRPC_HEADER_BYTES
            + u32::from_be_bytes(buffer.get(1..GRPC_HEADER_BYTES)?.try_into().ok()?) as usize,
    )
}

/// The target of an HTTP request.
pub fn target_of_path(method: &Method, path: &str) -> RequestTarget {
    let Some(rest) = path.strip_prefix("/v1/") else { return RequestTarget::RootGroup };
    let mut parts = rest.split('/');
    let first = parts.next().unwrap_or_default();
    let second = parts.next();
    match (first, second.map(|part| percent_decode_str(part).decode_utf8_lossy())) {
        // A log is named by its collection and its number.
        ("collections", Some(name)) => {
            RequestTarget::Collection(name.split('~').next().unwrap_or_default().to_owned())
        }
        // All routes below this path belong to one operation, whose specification names no route.
        ("access", _) => RequestTarget::Catalog,
        // This route combines operations on all collections.
        ("auditor-file", _) => RequestTarget::AllGroups,
        ("transactions", Some(id)) if id != "begin" => RequestTarget::Transaction(id.into_owned()),
        _ => Endpoint::for_http(method, path)
            .map_or(RequestTarget::RootGroup, |it| RequestTarget::from_scope(it.scope)),
    }
}

/// Returns `None` if the message cannot be read.
fn target_of_message(method: &str, message: Bytes) -> Option<RequestTarget> {
    use RequestTarget::{AllGroups, Collection, RootGroup, Transaction};
    macro_rules! decode_request {
        ($request:ident) => {
            v1::$request::decode(message).ok()?
        };
    }
    macro_rules! transaction_or_collection {
        ($request:ident) => {{
            let request = decode_request!($request);
            request.transaction.map_or(Collection(request.collection), Transaction)
        }};
    }
    Some(match method {
        "Insert" => transaction_or_collection!(InsertRequest),
        "Put" => transaction_or_collection!(PutRequest),
        "Get" => transaction_or_collection!(GetRequest),
        "Scan" => transaction_or_collection!(ScanRequest),
        "Find" | "Explain" => match decode_request!(FindRequest) {
            v1::FindRequest { transaction: Some(id), .. } if method == "Find" => Transaction(id),
            request => Collection(request.collection),
        },
        "Count" => transaction_or_collection!(CountRequest),
        // The calls for other groups get empty results, and the client sends them again one by one.
        "InsertEach" => decode_request!(InsertEachRequest)
            .inserts
            .into_iter()
            .next()
            .map_or(RootGroup, |first| Collection(first.collection)),
        "GetEach" => decode_request!(GetEachRequest)
            .gets
            .into_iter()
            .next()
            .map_or(RootGroup, |first| Collection(first.collection)),
        "ProveEach" => decode_request!(ProveEachRequest)
            .proofs
            .into_iter()
            .next()
            .map_or(RootGroup, |first| Collection(first.collection)),
        "InsertMany" => Collection(decode_request!(InsertManyRequest).options?.collection),
        "FindPage" => Collection(decode_request!(FindPageRequest).query?.collection),
        "Feed" => match decode_request!(FeedRequest).scope? {
            v1::feed_request::Scope::Collection(name) => Collection(name),
            v1::feed_request::Scope::Prefix(_) => AllGroups,
        },
        "Begin" => decode_request!(BeginRequest).again.map_or(AllGroups, Transaction),
        "Commit" | "CommitInParts" => Transaction(decode_request!(CommitRequest).transaction),
        "FindCommit" => AllGroups,
        "Rollback" | "TransactionOutcome" => {
            Transaction(decode_request!(TransactionRequest).transaction)
        }
        "Verify" => decode_request!(VerifyRequest).collection.map_or(AllGroups, Collection),
        "Perform" => target_of_operation(decode_request!(PerformRequest))?,
        _ => match Endpoint::for_grpc(method).map(|endpoint| endpoint.scope) {
            // All other requests for a collection have its name in the first field.
            Some(OperationScope::Named) | None => {
                Collection(decode_request!(CollectionRequest).collection)
            }
            Some(scope) => RequestTarget::from_scope(scope),
        },
    })
}

fn target_of_operation(request: v1::PerformRequest) -> Option<RequestTarget> {
    let spec = operation::find_operation(&request.operation).ok()?.facts;
    let arguments = wire::decode_document(request.arguments).ok()?;
    Some(match arguments.text("collection").ok().flatten() {
        Some(name) => RequestTarget::Collection(name.to_owned()),
        None => RequestTarget::from_scope(spec.scope),
    })
}

#[cfg(test)]
mod tests {
    use blockdb::api::catalogue::OPERATIONS;

    use super::*;

    #[test]
    fn every_route_of_a_collection_names_it_and_no_other_one_does() {
        for operation in OPERATIONS {
            let Some((method, route)) = operation.http.and_then(|http| http.split_once(' ')) else {
                continue;
            };
            let path = format!(
                "/v1{}",
                route.replace("{collection}", "acme%2Eorders~2").replace("{id}", "t-1")
            );
            let target = target_of_path(&method.parse().expect("a method"), &path);
            let expected = match operation.name {
                _ if route.contains("{collection}") => {
                    RequestTarget::Collection("acme.orders".to_owned())
                }
                _ if route.contains("{id}") => RequestTarget::Transaction("t-1".to_owned()),
                "create_collection" | "manage_access" => RequestTarget::Catalog,
                // Node-local operations concern the files or the machine of the node that gets the request.
                _ if operation.is_of_node || operation.name == "verifier_key" => {
                    RequestTarget::RootGroup
                }
                _ => RequestTarget::from_scope(operation.scope),
            };
            assert_eq!(target, expected, "{route}");
        }
    }

    #[test]
    fn a_grpc_method_has_the_target_of_its_operation() {
        let request = v1::CollectionRequest { collection: "orders".to_owned() };
        let target = |method| target_of_message(method, request.encode_to_vec().into());
        assert_eq!(target("DropCollection"), Some(RequestTarget::Collection("orders".to_owned())));
        assert_eq!(target("TransactInParts"), Some(RequestTarget::AllGroups));
        assert_eq!(target("CreateCollection"), Some(RequestTarget::Catalog));
        assert_eq!(target("VerifierKeyInParts"), Some(RequestTarget::RootGroup));
    }

    #[test]
    fn a_read_in_a_transaction_is_sent_to_the_node_of_the_transaction() {
        let get = |transaction: Option<&str>| {
            let collection = "orders".to_owned();
            let transaction = transaction.map(str::to_owned);
            target_of_message(
                "Get",
                v1::GetRequest { collection, transaction, ..Default::default() }
                    .encode_to_vec()
                    .into(),
            )
        };
        assert_eq!(get(None), Some(RequestTarget::Collection("orders".to_owned())));
        assert_eq!(get(Some("t-1")), Some(RequestTarget::Transaction("t-1".to_owned())));
        assert_eq!(target_of_message("Get", Bytes::from_static(&[0xff])), None);
    }
}

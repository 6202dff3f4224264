//! The address of the client in requests that a node forwards. Each node signs it with the secret id of the cluster.
//! Otherwise a client could write invented addresses into the audit log.

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Request};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::unstable::node::members::ReplicaIdentity;
use ring::hmac;

use crate::config::proxies::X_FORWARDED_FOR_HEADER;
use crate::requests::forwarded::{FORWARDED_HEADER, ForwardedFor, ProxiedClientIp};
use crate::transport::connections::ClientAddress;

/// Proves that a node has written [`FORWARDED_HEADER`].
const SIGNATURE_HEADER: HeaderName = HeaderName::from_static("blockdb-forwarded-signature");
/// The client's address, if the connection does not show it.
const UNKNOWN_ADDRESS: &str = "unknown";

fn hmac_key(identity: ReplicaIdentity) -> hmac::Key {
    // The id of the Raft group is random and never shown, so it serves as the secret of the cluster.
    hmac::Key::new(hmac::HMAC_SHA256, &identity.cluster_id)
}

/// Writes the address of the client into a request that this node forwards.
pub fn sign_client_address(identity: ReplicaIdentity, parts: &mut Parts) {
    // The next node may take this one for a proxy, if both are in the same network.
    parts.headers.remove(X_FORWARDED_FOR_HEADER);
    let peer = parts.extensions.get::<ClientAddress>().map(|address| address.0.ip());
    let client_ip = parts.extensions.get::<ProxiedClientIp>().map(|client| client.0).or(peer);
    let client_ip =
        client_ip.map_or_else(|| UNKNOWN_ADDRESS.to_owned(), |client_ip| client_ip.to_string());
    let signature = STANDARD.encode(hmac::sign(&hmac_key(identity), client_ip.as_bytes()));
    for (name, value) in [(FORWARDED_HEADER, client_ip), (SIGNATURE_HEADER, signature)] {
        let value = HeaderValue::try_from(value).expect("an address and base64 are valid");
        parts.headers.insert(name, value);
    }
}

/// Moves the address of the client from the headers of a forwarded request to its extensions. If no node has signed
/// the headers, they are only removed.
pub fn extract_signed_client_address(identity: ReplicaIdentity, request: &mut Request<Body>) {
    let headers = request.headers_mut();
    let (Some(client_ip), Some(signature)) =
        (headers.remove(FORWARDED_HEADER), headers.remove(SIGNATURE_HEADER))
    else {
        return;
    };
    let signature = STANDARD.decode(signature).unwrap_or_default();
    if hmac::verify(&hmac_key(identity), client_ip.as_bytes(), &signature).is_ok() {
        let client_ip = client_ip.to_str().ok().and_then(|client_ip| client_ip.parse().ok());
        request.extensions_mut().insert(ForwardedFor(client_ip));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDENTITY: ReplicaIdentity = ReplicaIdentity { cluster_id: [7; 16], node_id: 1 };

    fn forwarded_request(identity: ReplicaIdentity) -> Request<Body> {
        let (mut parts, body) = Request::new(Body::empty()).into_parts();
        parts.extensions.insert(ClientAddress(([192, 0, 2, 7], 4711).into()));
        sign_client_address(identity, &mut parts);
        parts.extensions.clear();
        Request::from_parts(parts, body)
    }

    #[test]
    fn the_client_of_a_proxy_is_passed_on_without_the_header_of_the_proxy() {
        let client = [192, 0, 2, 9].into();
        let (mut parts, body) = Request::new(Body::empty()).into_parts();
        parts.extensions.insert(ClientAddress(([10, 0, 0, 5], 4711).into()));
        parts.extensions.insert(ProxiedClientIp(client));
        parts.headers.insert(X_FORWARDED_FOR_HEADER, HeaderValue::from_static("192.0.2.9"));
        sign_client_address(IDENTITY, &mut parts);
        let mut request = Request::from_parts(parts, body);
        extract_signed_client_address(IDENTITY, &mut request);
        assert_eq!(request.extensions().get(), Some(&ForwardedFor(Some(client))));
        assert!(request.headers().is_empty(), "{request:?}");
    }

    #[test]
    fn the_address_of_a_client_is_accepted_from_nodes_of_the_same_cluster_only() {
        let mut request = forwarded_request(IDENTITY);
        extract_signed_client_address(ReplicaIdentity { node_id: 2, ..IDENTITY }, &mut request);
        let extension = request.extensions().get::<ForwardedFor>();
        assert_eq!(extension, Some(&ForwardedFor(Some([192, 0, 2, 7].into()))));
        assert!(request.headers().is_empty(), "{request:?}");

        // A client knows neither the id of the cluster nor a signature of this address.
        let mut other = forwarded_request(ReplicaIdentity { cluster_id: [8; 16], node_id: 1 });
        let mut changed = forwarded_request(IDENTITY);
        changed.headers_mut().insert(FORWARDED_HEADER, HeaderValue::from_static("192.0.2.8"));
        let mut unsigned = forwarded_request(IDENTITY);
        unsigned.headers_mut().remove(SIGNATURE_HEADER);
        for request in [&mut other, &mut changed, &mut unsigned] {
            extract_signed_client_address(IDENTITY, request);
            assert!(request.extensions().get::<ForwardedFor>().is_none(), "{request:?}");
            assert!(request.headers().is_empty(), "{request:?}");
        }
    }
}

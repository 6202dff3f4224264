//! Checks the host name and the origin of requests. A web page can reach a loopback port through a host name of its
//! author that resolves to 127.0.0.1 (DNS rebinding). So only names that mean this server are accepted: addresses,
//! `localhost`, and the names in `server.hosts`. With TLS every name is accepted, because the certificate proves it.
//! Web pages of other origins are refused, unless they are in `server.origins`.

use std::net::IpAddr;

use axum::http::header::{HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, Request, Uri, Version};
use blockdb::{Code, Error, Result};

use super::ServerSettings;

/// Refuses a setting with an entry that is not a host name alone.
pub fn check(hosts: &[String]) -> Result<()> {
    let is_name = |host: &String| {
        host.parse::<Authority>().is_ok_and(|authority| authority.as_str() == authority.host())
    };
    match hosts.iter().find(|host| !is_name(host)) {
        None => Ok(()),
        Some(host) => Err(Error::invalid(format!(
            "server.hosts: {host:?} is not a host name; write it without scheme and port, as \
             \"db.example.com\""
        ))),
    }
}

/// Refuses a setting with an entry that browsers do not send as an origin.
pub fn check_origins(origins: &[String]) -> Result<()> {
    let is_origin = |origin: &&String| {
        let uri = origin.parse::<Uri>().ok();
        let rebuilt = uri.as_ref().and_then(|uri| {
            Some(format!("{}://{}", uri.scheme_str()?, uri.authority()?.as_str().to_lowercase()))
        });
        rebuilt.as_ref() == Some(*origin)
    };
    match origins.iter().find(|origin| !is_origin(origin)) {
        None => Ok(()),
        Some(origin) => Err(Error::invalid(format!(
            "server.origins: {origin:?} is not an origin; write scheme and host, as \
             \"https://app.example.com\""
        ))),
    }
}

/// Refuses a request of a web page of another origin than the server's host and those in `accepted_origins`.
fn check_origin(headers: &HeaderMap, host: &str, accepted_origins: &[String]) -> Result<()> {
    let Some(origin) = headers.get(ORIGIN) else { return Ok(()) };
    let origin = String::from_utf8_lossy(origin.as_bytes());
    let is_same_host = origin.parse::<Uri>().is_ok_and(|uri| {
        uri.host().is_some_and(|origin_host| origin_host.eq_ignore_ascii_case(host))
    });
    match is_same_host || accepted_origins.iter().any(|accepted_origin| *accepted_origin == origin)
    {
        true => Ok(()),
        false => Err(Error::new(
            Code::PermissionDenied,
            format!(
                "web pages of {origin:?} are not accepted: add it to the setting `server.origins` \
                 (BLOCKDB_SERVER_ORIGINS)"
            ),
        )),
    }
}

/// Refuses a request whose `Host` is missing or malformed (`invalid_argument`), and a host name or origin that is not
/// accepted (`permission_denied`). HTTP/2 sends the host name in the request's target.
pub fn check_request<B>(
    request: &Request<B>,
    settings: &ServerSettings,
    has_tls: bool,
) -> Result<()> {
    let uri = request.uri();
    let headers = request.headers();
    let mut host_headers = headers.get_all(HOST).iter();
    let header_host = match (host_headers.next(), host_headers.next()) {
        // RFC 9112 section 3.2. HTTP/1.0 does not need the header.
        (None, _) if request.version() == Version::HTTP_11 => {
            return Err(Error::invalid("the request has no `Host` header; HTTP/1.1 needs one"));
        }
        (None, _) => None,
        (Some(host), None) => Some(parse_host_header(host.as_bytes())?),
        (Some(_), Some(_)) => {
            return Err(Error::invalid("the request has several `Host` headers; send one"));
        }
    };
    let Some(authority) = uri.authority().cloned().or(header_host) else { return Ok(()) };
    let host = authority.host();
    check_origin(headers, host, &settings.origins)?;
    let host = strip_trailing_dot(host);
    let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let matches_host = |name: &str| strip_trailing_dot(name).eq_ignore_ascii_case(host);
    let is_local =
        || matches_host("localhost") || host.to_ascii_lowercase().ends_with(".localhost");
    if has_tls || is_address || is_local() || settings.hosts.iter().any(|name| matches_host(name)) {
        return Ok(());
    }
    Err(Error::new(
        Code::PermissionDenied,
        format!(
            "the host name {host:?} is not accepted: add it to the setting `server.hosts` \
             (BLOCKDB_SERVER_HOSTS), or let the proxy in front send `Host: localhost`"
        ),
    ))
}

/// A name means the same with a dot at its end (RFC 3986 section 3.2.2).
fn strip_trailing_dot(name: &str) -> &str {
    name.strip_suffix('.').unwrap_or(name)
}

fn parse_host_header(host: &[u8]) -> Result<Authority> {
    let authority = std::str::from_utf8(host).ok().and_then(|host| host.parse::<Authority>().ok());
    authority.filter(|authority| !authority.as_str().contains('@')).ok_or_else(|| {
        let host = String::from_utf8_lossy(host);
        Error::invalid(format!("the `Host` header {host:?} is malformed; send a name and a port"))
    })
}

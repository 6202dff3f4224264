//! Sends messages in JSON to a web address that the user has chosen.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::{Code, Error, Result};
use blockdb_storage::https::{PostClient, Uri, parse_url};
use blockdb_storage::runtime::block_on;
use hyper::header::HeaderValue;
use percent_encoding::percent_decode_str;

/// A web address that receives messages. The URL is often secret, so errors do not contain it.
#[derive(Debug)]
pub struct Webhook {
    url: Uri,
    timeout: Duration,
}

impl Webhook {
    /// Reads the URL, which can contain a user and a password. Each message must be answered within `timeout`.
    pub fn new(url: &str, timeout: Duration) -> Result<Self> {
        let url = parse_url(url).ok_or_else(|| {
            Error::invalid("invalid URL of a webhook: use one like https://example.com/alarms")
        })?;
        Ok(Webhook { url, timeout })
    }

    /// Sends a message with the HTTP method POST. Returns `unavailable` unless the response has a status from 200 to
    /// 299.
    pub fn post(&self, json: String) -> Result<()> {
        // A connection belongs to the runtime of one message, so it is not kept.
        let client =
            PostClient::new(self.timeout)?.with_authorization(basic_credentials(&self.url));
        let unavailable_error =
            |reason: String| Error::new(Code::Unavailable, format!("the webhook: {reason}"));
        let send_request = || async move {
            // Only the status of the response matters.
            client
                .post(&self.url, "application/json", json.into(), 0)
                .await
                .map_err(unavailable_error)
        };
        match block_on(send_request)? {
            (200..=299, _) => Ok(()),
            (status, _) => Err(unavailable_error(format!("status {status}"))),
        }
    }
}

/// The user and the password of a URL, as a header of the scheme `Basic` (RFC 7617).
fn basic_credentials(url: &Uri) -> Option<HeaderValue> {
    let (credentials, _) = url.authority()?.as_str().rsplit_once('@')?;
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let pair: Vec<u8> = percent_decode_str(&format!("{user}:{password}")).collect();
    let header = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(pair)));
    let mut header = header.expect("base64 has only visible characters");
    header.set_sensitive(true);
    Some(header)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_without_a_host_is_refused_and_not_repeated() {
        for url in ["hooks.example/secret", "ftp://hooks.example/secret", "/secret", ""] {
            let error = Webhook::new(url, Duration::from_secs(1)).unwrap_err();
            assert!(!error.to_string().contains("secret"), "{error}");
        }
    }
}

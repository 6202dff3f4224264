//! Published checkpoints behind an HTTP address: a public bucket, or a web server with the files of a folder. It is
//! only read, and it cannot be listed.

use std::fmt;
use std::time::Duration;

use blockdb::{Code, Error, Result};
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::{Request, StatusCode};
use object_store::client::{HttpClient, HttpRequestBody};
use url::Url;

use crate::s3_transport::{self, S3Connector};

/// Maximum length of an object. Checkpoints are shorter.
const OBJECT_BYTES_MAX: usize = 1 << 20;
/// The timeout for a response, and for each piece of its content.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub struct WebSource {
    client: HttpClient,
    /// Without a slash at the end.
    address: String,
}

impl fmt::Display for WebSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)
    }
}

impl WebSource {
    /// Parses an address. Returns `None` for one that is not HTTP. Errors do not repeat an address that may contain a
    /// password.
    pub fn open(address: &str) -> Result<Option<WebSource>> {
        if !address.starts_with("http://") && !address.starts_with("https://") {
            return Ok(None);
        }
        let is_valid = |url: &Url| {
            url.username().is_empty()
                && url.password().is_none()
                && url.query().is_none()
                && url.fragment().is_none()
        };
        let url = Url::parse(address).ok().filter(is_valid).ok_or_else(|| {
            let advice =
                "use one like https://audit.example.com/checkpoints, without a password or a query";
            Error::invalid(format!("invalid address of published checkpoints; {advice}"))
        })?;
        let client = S3Connector::new(TIMEOUT, None, None)?.client();
        Ok(Some(WebSource { client, address: url.as_str().trim_end_matches('/').to_owned() }))
    }

    /// The content of an object; `None` if it does not exist or is not public.
    pub async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        let read_error = |cause: &dyn fmt::Display| {
            Error::new(Code::Unavailable, format!("{self}: reading {name} failed: {cause}"))
        };
        // Names of objects contain no other character that has a meaning in URLs.
        let url = format!("{}/{}", self.address, name.replace('%', "%25"));
        let request = Request::get(url).body(HttpRequestBody::empty());
        let request = request.map_err(|error| read_error(&error))?;
        let response = self.client.execute(request).await;
        let response =
            response.map_err(|error| read_error(&s3_transport::root_cause_text(&error)))?;
        match response.status() {
            StatusCode::OK => {}
            // S3 responds with 403 for a missing object if the public may not list the bucket.
            StatusCode::NOT_FOUND | StatusCode::GONE | StatusCode::FORBIDDEN => return Ok(None),
            StatusCode::UNAUTHORIZED => {
                let cause = "the web server requires a login; make the checkpoints public";
                return Err(Error::new(Code::PermissionDenied, read_error(&cause).detail()));
            }
            status => return Err(read_error(&format!("the response has the status {status}"))),
        }
        match Limited::new(response.into_body(), OBJECT_BYTES_MAX).collect().await {
            Ok(content) => Ok(Some(content.to_bytes())),
            Err(error) => Err(read_error(&s3_transport::root_cause_text(&*error))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_http_addresses_without_a_password_or_a_query_are_accepted() {
        for other in ["s3://audit", "/mnt/audit", "httpd"] {
            assert!(WebSource::open(other).unwrap().is_none(), "{other}");
        }
        let web = WebSource::open("http://127.0.0.1:1/a/").unwrap().unwrap();
        assert_eq!(web.to_string(), "http://127.0.0.1:1/a");
        for wrong in ["https://", "http://user:secret@host/a", "https://host/a?token=secret"] {
            let error = WebSource::open(wrong).unwrap_err();
            assert!(!error.to_string().contains("secret"), "{error}");
        }
    }
}

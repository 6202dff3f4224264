//! The versions of the objects in a bucket. Object lock protects one version. It prevents neither a newer version nor a
//! delete marker, and both hide the locked version from ordinary requests.
//!
//! object_store cannot list or delete versions, so this sends the requests itself:
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectVersions.html>.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use blockdb::{Code, Error, Result};
use bytes::Bytes;
use hyper::{Method, Request, StatusCode};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{HttpClient, HttpRequestBody};
use serde::Deserialize;
use tokio::time::sleep;
use url::Url;

use crate::service;

/// Pauses before the repetitions of a request that has failed.
const PAUSES_MS: [u64; 4] = [200, 400, 800, 1600];

/// Everything that a bucket stores under one name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// The ids of the versions, the oldest first.
    pub versions: Vec<String>,
    /// Whether there is a delete marker.
    pub was_deleted: bool,
}

/// Lists the versions in one bucket.
#[derive(Debug)]
pub struct Lister {
    pub client: HttpClient,
    /// The URL of the bucket.
    pub url: Url,
    pub credentials: AwsCredential,
    pub region: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    is_truncated: bool,
    next_key_marker: Option<String>,
    next_version_id_marker: Option<String>,
    #[serde(default)]
    version: Vec<Entry>,
    #[serde(default)]
    delete_marker: Vec<Entry>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    key: String,
    #[serde(default)]
    version_id: String,
}

impl Lister {
    /// Returns the objects whose keys begin with `prefix` and end with `ending`, by the rest of the key after `prefix`.
    /// Returns `None` if the service has no versions.
    pub async fn list(
        &self,
        prefix: &str,
        ending: &str,
    ) -> Result<Option<BTreeMap<String, Stored>>> {
        let (mut all, mut after) = (BTreeMap::<String, Stored>::new(), None);
        let name_of = |entry: &Entry| {
            entry.key.strip_prefix(prefix).filter(|name| name.ends_with(ending)).map(str::to_owned)
        };
        loop {
            let Some(page) = self.page(prefix, after.as_ref()).await? else { return Ok(None) };
            for entry in page.version {
                if let Some(name) = name_of(&entry) {
                    // The service lists the newest version first.
                    all.entry(name).or_default().versions.insert(0, entry.version_id);
                }
            }
            for name in page.delete_marker.iter().filter_map(name_of) {
                all.entry(name).or_default().was_deleted = true;
            }
            if !page.is_truncated {
                return Ok(Some(all));
            }
            let version = page.next_version_id_marker.unwrap_or_default();
            let next = page.next_key_marker.map(|key| (key, version));
            if next.is_none() || next == after {
                return Err(failed(&"the list is incomplete, and names no next page"));
            }
            after = next;
        }
    }

    /// Requests the page after this key and version. Repeats the request after failures of the service.
    async fn page(&self, prefix: &str, after: Option<&(String, String)>) -> Result<Option<Page>> {
        let mut url = self.url.clone();
        url.query_pairs_mut().append_pair("versions", "").append_pair("prefix", prefix);
        if let Some((key, version)) = after {
            url.query_pairs_mut().append_pair("key-marker", key);
            if !version.is_empty() {
                url.query_pairs_mut().append_pair("version-id-marker", version);
            }
        }
        for pause_ms in PAUSES_MS {
            match self.request(&url).await {
                Err(error) if error.code() == Code::Unavailable => {}
                answer => return answer,
            }
            sleep(Duration::from_millis(pause_ms)).await;
        }
        self.request(&url).await
    }

    /// Deletes one version of the object `key` for good.
    pub async fn delete(&self, key: &str, version: &str) -> Result<()> {
        let mut url = self.url.clone();
        url.path_segments_mut().map_err(|()| failed(&"invalid endpoint"))?.extend(key.split('/'));
        url.query_pairs_mut().append_pair("versionId", version);
        let advice =
            "allow s3:DeleteObjectVersion, and do not use object lock, which prevents erasures";
        let (status, body) = self.send(Method::DELETE, &url, advice).await?;
        if status.is_success() || status == StatusCode::NOT_FOUND {
            return Ok(());
        }
        let why = String::from_utf8_lossy(&body);
        Err(failed(&format!("the answer has the status {status}: {why}")))
    }

    /// Sends a request without content. `advice` is added if it is denied.
    async fn send(&self, method: Method, url: &Url, advice: &str) -> Result<(StatusCode, Bytes)> {
        let request = Request::builder().method(method).uri(url.as_str());
        let mut request = request.body(HttpRequestBody::empty()).map_err(|error| failed(&error))?;
        let authorizer = AwsAuthorizer::new(&self.credentials, "s3", &self.region);
        authorizer.try_authorize(&mut request, None).map_err(|error| failed(&error))?;
        let response = self.client.execute(request).await;
        let response = response.map_err(|failure| {
            let error = Error::new(service::code_of(&failure), service::cause(&failure));
            match service::lacks_permission(&failure) {
                true => error.note(advice),
                false => error,
            }
        })?;
        let (status, body) = (response.status(), response.into_body().bytes().await);
        Ok((status, body.map_err(|error| failed(&service::cause(&error)))?))
    }

    async fn request(&self, url: &Url) -> Result<Option<Page>> {
        let advice = "allow s3:ListBucketVersions and s3:GetObjectVersion";
        let (status, body) = self.send(Method::GET, url, advice).await?;
        let code = match status {
            StatusCode::OK => {
                let page = quick_xml::de::from_reader(&body[..]);
                return page.map(Some).map_err(|error| failed(&error));
            }
            StatusCode::NOT_IMPLEMENTED => return Ok(None),
            StatusCode::NOT_FOUND => Code::NotFound,
            _ => Code::Unavailable,
        };
        let why = String::from_utf8_lossy(&body);
        Err(Error::new(code, format!("the answer has the status {status}: {why}")))
    }
}

fn failed(why: &dyn fmt::Display) -> Error {
    Error::new(Code::Unavailable, why.to_string())
}

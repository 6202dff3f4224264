//! The versions of the objects in a bucket. Object lock protects one version. It prevents neither a newer version nor
//! a delete marker, and both hide the locked version from ordinary requests.
//!
//! object_store cannot list or delete versions, so this sends the requests itself:
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectVersions.html>.

use std::collections::BTreeMap;

use blockdb::{Code, Result};
use hyper::{Method, StatusCode};
use serde::Deserialize;

use crate::signed_client::{SignedClient, status_error, unavailable_error};

/// Everything that a bucket stores under one name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectVersions {
    /// The ids of the versions, the oldest first.
    pub versions: Vec<String>,
    /// The ids of the delete markers.
    pub delete_markers: Vec<String>,
    /// Whether a delete marker is newer than all versions, so that ordinary requests find no object.
    pub is_hidden_by_delete_marker: bool,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct VersionListPage {
    is_truncated: bool,
    next_key_marker: Option<String>,
    next_version_id_marker: Option<String>,
    #[serde(default)]
    version: Vec<VersionEntry>,
    #[serde(default)]
    delete_marker: Vec<VersionEntry>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct VersionEntry {
    key: String,
    #[serde(default)]
    version_id: String,
    #[serde(default)]
    is_latest: bool,
}

impl SignedClient {
    /// Returns the objects whose keys begin with `prefix` and end with `suffix`, by the rest of the key after
    /// `prefix`. Returns `None` if the service has no versions.
    pub async fn list_versions(
        &self,
        prefix: &str,
        suffix: &str,
    ) -> Result<Option<BTreeMap<String, ObjectVersions>>> {
        let mut by_name = BTreeMap::<String, ObjectVersions>::new();
        let mut page_marker = None;
        let name_of = |entry: &VersionEntry| {
            entry.key.strip_prefix(prefix).filter(|name| name.ends_with(suffix)).map(str::to_owned)
        };
        loop {
            let Some(page) = self.fetch_version_page(prefix, page_marker.as_ref()).await? else {
                return Ok(None);
            };
            for entry in page.version {
                if let Some(name) = name_of(&entry) {
                    // The service lists the newest version first.
                    by_name.entry(name).or_default().versions.insert(0, entry.version_id);
                }
            }
            for entry in page.delete_marker {
                if let Some(name) = name_of(&entry) {
                    let object_versions = by_name.entry(name).or_default();
                    object_versions.delete_markers.push(entry.version_id);
                    object_versions.is_hidden_by_delete_marker |= entry.is_latest;
                }
            }
            if !page.is_truncated {
                return Ok(Some(by_name));
            }
            let next_version_id = page.next_version_id_marker.unwrap_or_default();
            let next = page.next_key_marker.map(|key| (key, next_version_id));
            if next.is_none() || next == page_marker {
                return Err(unavailable_error(&"the list is incomplete, and names no next page"));
            }
            page_marker = next;
        }
    }

    /// Requests the page after this key and version.
    async fn fetch_version_page(
        &self,
        prefix: &str,
        page_marker: Option<&(String, String)>,
    ) -> Result<Option<VersionListPage>> {
        let mut url = self.url(None);
        url.query_pairs_mut().append_pair("versions", "").append_pair("prefix", prefix);
        if let Some((key, version)) = page_marker {
            url.query_pairs_mut().append_pair("key-marker", key);
            if !version.is_empty() {
                url.query_pairs_mut().append_pair("version-id-marker", version);
            }
        }
        let advice = "allow s3:ListBucketVersions and s3:GetObjectVersion";
        let (status, body) = self.send(Method::GET, &url, &[], advice).await?;
        match status {
            StatusCode::OK => quick_xml::de::from_reader(&body[..])
                .map(Some)
                .map_err(|error| unavailable_error(&error)),
            StatusCode::NOT_IMPLEMENTED => Ok(None),
            StatusCode::NOT_FOUND => Err(status_error(Code::NotFound, status, &body)),
            _ => Err(status_error(Code::Unavailable, status, &body)),
        }
    }

    /// Deletes one version or delete marker of the object `key` for good.
    pub async fn delete_version(&self, key: &str, id: &str) -> Result<()> {
        let mut url = self.url(Some(key));
        url.query_pairs_mut().append_pair("versionId", id);
        let advice =
            "allow s3:DeleteObjectVersion, and do not use object lock, which prevents erasures";
        let (status, body) = self.send(Method::DELETE, &url, &[], advice).await?;
        match status.is_success() || status == StatusCode::NOT_FOUND {
            true => Ok(()),
            // MinIO refuses a locked version with the status 400.
            false => Err(status_error(Code::PermissionDenied, status, &body).note(advice)),
        }
    }
}

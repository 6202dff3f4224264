//! How to reach a bucket.

use std::time::Duration;
use std::{env, fmt};

use blockdb::{Error, Result};
use object_store::aws::AwsCredential;

/// The endpoint that names Amazon's service, also if the environment names another one.
pub(crate) const AMAZON: &str = "amazon";

/// Options of [`Place::open`](crate::Place::open). Each is for buckets. The variables of AWS in the environment replace
/// those that are `None`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct PlaceOptions {
    /// The URL of an S3-compatible service. Otherwise `AWS_ENDPOINT_URL_S3`, `AWS_ENDPOINT_URL` or that of Amazon.
    pub endpoint: Option<String>,
    /// The region. Otherwise `AWS_REGION`, `AWS_DEFAULT_REGION` or `us-east-1`.
    pub region: Option<String>,
    /// The access key. Otherwise `AWS_ACCESS_KEY_ID`, with the secret and the token of the environment. Without a key,
    /// the variables of AWS can name the role of a pod, a task or a machine.
    pub access_key_id: Option<String>,
    /// The secret that belongs to `access_key_id`.
    pub secret_access_key: Option<String>,
    /// The token of temporary credentials that belongs to `access_key_id`.
    pub session_token: Option<String>,
    /// Forbids everyone to delete or replace stored versions for this number of days (S3 object lock in compliance mode).
    /// The bucket must have object lock.
    pub retain_days: Option<u32>,
    /// How long to wait for an answer, and for each piece of its content. 30 seconds if `None`. Uploads get more time.
    pub timeout: Option<Duration>,
}

impl fmt::Debug for PlaceOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PlaceOptions")
            .field("endpoint", &self.endpoint)
            .field("region", &self.region)
            .field("retain_days", &self.retain_days)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

/// The first of these variables that is set.
pub(crate) fn variable(names: &[&str]) -> Option<String> {
    names.iter().find_map(|name| env::var(name).ok().filter(|value| !value.is_empty()))
}

impl PlaceOptions {
    /// The URL of the service, if it is not Amazon's.
    pub(crate) fn endpoint(&self) -> Option<String> {
        let set = self.endpoint.clone();
        set.or_else(|| variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]))
            .filter(|it| it != AMAZON)
    }

    pub(crate) fn region(&self) -> String {
        let set = self.region.clone().or_else(|| variable(&["AWS_REGION", "AWS_DEFAULT_REGION"]));
        set.unwrap_or_else(|| "us-east-1".to_owned())
    }

    /// The access key, if there is one. A key is never combined with the secret of another source.
    pub(crate) fn access_key(&self) -> Result<Option<AwsCredential>> {
        let (key_id, secret_key, token) = match &self.access_key_id {
            Some(key) => {
                (Some(key.clone()), self.secret_access_key.clone(), self.session_token.clone())
            }
            None => (
                variable(&["AWS_ACCESS_KEY_ID"]),
                variable(&["AWS_SECRET_ACCESS_KEY"]),
                variable(&["AWS_SESSION_TOKEN"]),
            ),
        };
        match (key_id, secret_key) {
            (Some(key_id), Some(secret_key)) => {
                Ok(Some(AwsCredential { key_id, secret_key, token }))
            }
            (None, None) => Ok(None),
            _ => Err(Error::invalid(
                "no credentials for the bucket, but only a part of them; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            )),
        }
    }
}

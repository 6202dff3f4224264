//! The options for reaching a bucket, and their defaults from the environment.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fmt};

use blockdb::unstable::system::{RealVfs, read_if_exists};
use blockdb::unstable::text::decode_text;
use blockdb::{Error, Result};
use object_store::aws::AwsCredential;

/// The endpoint that names Amazon's service, also if the environment names another one.
pub(crate) const AMAZON_ENDPOINT_NAME: &str = "amazon";
/// A file of credentials has a few lines.
const CREDENTIALS_BYTES_MAX: usize = 64 << 10;

/// Options of [`ObjectStorage::open`](crate::ObjectStorage::open). All but the first are for buckets. The variables of AWS in the
/// environment replace those that are `None`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ObjectStoreOptions {
    /// Whether other users may read a folder that is created, such as a web server. Otherwise only its owner can.
    pub is_public: bool,
    /// The URL of an S3-compatible service. Otherwise `AWS_ENDPOINT_URL_S3`, `AWS_ENDPOINT_URL` or that of Amazon.
    pub endpoint: Option<String>,
    /// The region. Otherwise `AWS_REGION`, `AWS_DEFAULT_REGION` or `us-east-1`. If the service names another one, that
    /// is used.
    pub region: Option<String>,
    /// The access key. Otherwise `AWS_ACCESS_KEY_ID`, with the secret and the token of the environment. Without a key,
    /// the variables of AWS can name the role of a pod, a task or a machine.
    pub access_key_id: Option<String>,
    /// The secret that belongs to `access_key_id`.
    pub secret_access_key: Option<String>,
    /// The token of temporary credentials that belongs to `access_key_id`.
    pub session_token: Option<String>,
    /// A file with lines like `AWS_ACCESS_KEY_ID=…`, which replace the access key of the environment. `access_key_id`
    /// replaces it.
    pub credentials_file: Option<PathBuf>,
    /// A PEM file with certificate authorities to trust in addition to those of the machine. Otherwise
    /// `AWS_CA_BUNDLE`.
    pub authority_file: Option<PathBuf>,
    /// Forbids everyone to delete or replace stored versions for this number of days (S3 object lock in compliance
    /// mode). The bucket must have object lock.
    pub retain_days: Option<u32>,
    /// The timeout for a response, and for each piece of its content. 30 seconds if `None`. Uploads get more time.
    pub timeout: Option<Duration>,
}

impl fmt::Debug for ObjectStoreOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectStoreOptions")
            .field("endpoint", &self.endpoint)
            .field("region", &self.region)
            .field("retain_days", &self.retain_days)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

/// The first of these variables that is set.
pub(crate) fn first_env_var(names: &[&str]) -> Option<String> {
    names.iter().find_map(|name| env::var(name).ok().filter(|value| !value.is_empty()))
}

impl ObjectStoreOptions {
    /// The endpoint, the region and the certificate authorities that the variables of AWS name. It has no credentials.
    pub fn from_environment() -> ObjectStoreOptions {
        ObjectStoreOptions {
            endpoint: first_env_var(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]),
            region: first_env_var(&["AWS_REGION", "AWS_DEFAULT_REGION"]),
            authority_file: first_env_var(&["AWS_CA_BUNDLE"]).map(PathBuf::from),
            ..ObjectStoreOptions::default()
        }
    }

    /// The service that these options reach, as a value for `endpoint`.
    pub fn service(&self) -> String {
        self.endpoint().unwrap_or_else(|| AMAZON_ENDPOINT_NAME.to_owned())
    }

    /// `address` for a message. That of a bucket includes its service, because two services can have the same bucket.
    pub fn describe(&self, address: &str) -> String {
        match address.starts_with("s3://") {
            true => format!("{address} at {}", self.endpoint().as_deref().unwrap_or("Amazon S3")),
            false => address.to_owned(),
        }
    }

    pub(crate) fn authority_file(&self) -> Option<PathBuf> {
        self.authority_file
            .clone()
            .or_else(|| ObjectStoreOptions::from_environment().authority_file)
    }

    /// The URL of the service, if it is not Amazon's.
    pub(crate) fn endpoint(&self) -> Option<String> {
        let configured = self.endpoint.clone();
        configured
            .or_else(|| ObjectStoreOptions::from_environment().endpoint)
            .filter(|it| it != AMAZON_ENDPOINT_NAME)
    }

    pub(crate) fn region(&self) -> String {
        let configured =
            self.region.clone().or_else(|| ObjectStoreOptions::from_environment().region);
        configured.unwrap_or_else(|| "us-east-1".to_owned())
    }

    /// The access key, if there is one. A key is never combined with the secret of another source.
    pub(crate) fn access_key(&self) -> Result<Option<AwsCredential>> {
        if let (None, Some(file)) = (&self.access_key_id, &self.credentials_file) {
            return read_access_key(file).map(Some);
        }
        let (key_id, secret_key, token) = match &self.access_key_id {
            Some(key) => {
                (Some(key.clone()), self.secret_access_key.clone(), self.session_token.clone())
            }
            None => (
                first_env_var(&["AWS_ACCESS_KEY_ID"]),
                first_env_var(&["AWS_SECRET_ACCESS_KEY"]),
                first_env_var(&["AWS_SESSION_TOKEN"]),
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

/// Reads a file of credentials. Errors repeat neither its content nor a missing path, which can be a misplaced secret.
fn read_access_key(path: &Path) -> Result<AwsCredential> {
    let bytes = read_if_exists(&RealVfs, path, CREDENTIALS_BYTES_MAX).map_err(|error| {
        Error::invalid(format!("the file of credentials cannot be read: {}", error.detail()))
    })?;
    let bytes = bytes.ok_or_else(|| Error::invalid("the file of credentials does not exist"))?;
    let text = decode_text(&bytes)?;
    let values_of = |variable_name: &str| -> Vec<String> {
        let lines = text.lines().filter_map(|line| line.split_once('='));
        let lines = lines.filter(|(name, _)| name.trim().eq_ignore_ascii_case(variable_name));
        let values = lines.map(|(_, value)| value.trim().trim_matches(['"', '\'']).to_owned());
        values.filter(|value| !value.is_empty()).collect()
    };
    match (&values_of("AWS_ACCESS_KEY_ID")[..], &values_of("AWS_SECRET_ACCESS_KEY")[..]) {
        ([key_id], [secret_key]) => Ok(AwsCredential {
            key_id: key_id.clone(),
            secret_key: secret_key.clone(),
            token: values_of("AWS_SESSION_TOKEN").pop(),
        }),
        _ => Err(Error::invalid(format!(
            "{} has no access key, or several; write one line AWS_ACCESS_KEY_ID=... and one line AWS_SECRET_ACCESS_KEY=...",
            path.display()
        ))),
    }
}

//! Chooses the credentials of a bucket: an access key, or else a role of AWS. The providers of object_store fetch the
//! credentials of a role, and renew them five minutes before they expire.
//!
//! The variables are those of the SDKs
//! (<https://docs.aws.amazon.com/sdkref/latest/guide/standardized-credentials.html>). Unlike the SDKs, this asks the
//! metadata service of a machine only if a variable allows it.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use blockdb::{Error, Result};
use object_store::aws::{
    AmazonS3Builder, AmazonS3ConfigKey as Setting, AwsCredential, AwsCredentialProvider,
};
use object_store::{CredentialProvider, RetryConfig, StaticCredentialProvider};

use crate::ObjectStoreOptions;
use crate::options::first_env_var;
use crate::s3_transport::{S3Connector, role_credentials_error};

const WEB_TOKEN_FILE_VAR: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const ECS_TASK_URI_VAR: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const EKS_POD_URI_VAR: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const METADATA_DISABLED_VAR: &str = "AWS_EC2_METADATA_DISABLED";
const METADATA_URL_VAR: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";

/// Returns the source of the credentials. This sends no request.
pub fn credential_provider(
    options: &ObjectStoreOptions,
    timeout: Duration,
    retry: &RetryConfig,
) -> Result<AwsCredentialProvider> {
    if let Some(key) = options.access_key()? {
        return Ok(Arc::new(StaticCredentialProvider::new(key)));
    }
    let (name, builder) = choose_role(&|name| first_env_var(&[name]))?;
    // object_store creates its providers only as a part of a store.
    let store = builder
        .with_bucket_name("unused")
        .with_region(options.region())
        .with_retry(retry.clone())
        .with_http_connector(S3Connector::new(timeout, options.authority_file().as_deref(), None)?)
        .build();
    let provider = store.map_err(|error| Error::invalid(error.to_string()))?.credentials().clone();
    Ok(Arc::new(AwsRole { name, provider }))
}

/// The role that the variables ask for: its name in errors, and its settings.
fn choose_role(
    get_variable: &dyn Fn(&str) -> Option<String>,
) -> Result<(&'static str, AmazonS3Builder)> {
    let required_variable = |requiring_variable: &str, name: &str| {
        get_variable(name).ok_or_else(|| {
            Error::invalid(format!("{requiring_variable} is set, but {name} is missing"))
        })
    };
    // object_store asks the metadata service whenever it lacks a setting. An empty address excludes this.
    let builder = AmazonS3Builder::new().with_metadata_endpoint("");
    if let Some(file) = get_variable(WEB_TOKEN_FILE_VAR) {
        let session = get_variable("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "blockdb".to_owned());
        let mut builder = builder
            .with_config(Setting::WebIdentityTokenFile, file)
            .with_config(Setting::RoleArn, required_variable(WEB_TOKEN_FILE_VAR, "AWS_ROLE_ARN")?)
            .with_config(Setting::RoleSessionName, session);
        if let Some(url) =
            get_variable("AWS_ENDPOINT_URL_STS").or_else(|| get_variable("AWS_ENDPOINT_URL"))
        {
            builder = builder.with_config(Setting::StsEndpoint, url);
        }
        return Ok(("the role in AWS_ROLE_ARN", builder));
    }
    if let Some(path) = get_variable(ECS_TASK_URI_VAR) {
        let builder = builder.with_config(Setting::ContainerCredentialsRelativeUri, path);
        return Ok(("the role of the task", builder));
    }
    if let Some(url) = get_variable(EKS_POD_URI_VAR) {
        let file = required_variable(EKS_POD_URI_VAR, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?;
        // The SDKs refuse such a token too. object_store would panic. It reports itself if the file cannot be read.
        #[allow(clippy::disallowed_methods, reason = "object_store reads the real file")]
        let token = std::fs::read(&file);
        if token.is_ok_and(|token| token.iter().any(u8::is_ascii_control)) {
            let detail = format!("the token in {file} has a line end or another control character");
            return Err(Error::invalid(detail));
        }
        let builder = builder
            .with_config(Setting::ContainerCredentialsFullUri, url)
            .with_config(Setting::ContainerAuthorizationTokenFile, file);
        return Ok(("the role of the pod", builder));
    }
    let is_metadata_enabled =
        get_variable(METADATA_DISABLED_VAR).map(|value| value.eq_ignore_ascii_case("false"));
    let builder = match (is_metadata_enabled, get_variable(METADATA_URL_VAR)) {
        (Some(true) | None, Some(url)) => builder.with_metadata_endpoint(url.trim_end_matches('/')),
        (Some(true), None) => AmazonS3Builder::new(),
        (Some(false), _) | (None, None) => {
            return Err(Error::invalid(format!(
                "no credentials for the bucket; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the pod a \
                 role, or set {METADATA_DISABLED_VAR}=false to use the role of this machine"
            )));
        }
    };
    Ok(("the role of the machine", builder))
}

/// Names the role in the errors of its provider, which would otherwise look like those of the bucket.
#[derive(Debug)]
struct AwsRole {
    name: &'static str,
    provider: AwsCredentialProvider,
}

#[async_trait]
impl CredentialProvider for AwsRole {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.provider
            .get_credential()
            .await
            .map_err(|error| role_credentials_error(self.name, &error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The name of the role, or the error. Choosing sends no request.
    fn chosen_role(variables: &[(&str, &str)]) -> String {
        let get_variable =
            |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        choose_role(&get_variable)
            .map_or_else(|error| error.to_string(), |(name, _)| name.to_owned())
    }

    #[test]
    fn the_role_of_the_machine_is_used_only_if_a_variable_asks_for_it() {
        let url = (METADATA_URL_VAR, "http://127.0.0.1:1");
        for enabling_variable in [url, (METADATA_DISABLED_VAR, "false")] {
            assert_eq!(chosen_role(&[enabling_variable]), "the role of the machine");
            assert_eq!(
                chosen_role(&[enabling_variable, (ECS_TASK_URI_VAR, "/v2/id")]),
                "the role of the task"
            );
        }
        for variables in
            [&[][..], &[url, (METADATA_DISABLED_VAR, "true")], &[("AWS_ROLE_ARN", "a")]]
        {
            let error = chosen_role(variables);
            assert!(error.contains("AWS_ACCESS_KEY_ID") && error.contains(METADATA_DISABLED_VAR));
        }
    }

    #[test]
    fn a_role_that_lacks_a_variable_is_not_replaced_by_that_of_the_machine() {
        let machine = (METADATA_DISABLED_VAR, "false");
        assert!(
            chosen_role(&[machine, (WEB_TOKEN_FILE_VAR, "/token")])
                .contains("AWS_ROLE_ARN is missing")
        );
        assert!(
            chosen_role(&[machine, (EKS_POD_URI_VAR, "http://127.0.0.1:1")])
                .contains("FILE is missing")
        );
    }

    #[test]
    fn a_token_that_cannot_be_a_header_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let token = ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", file.path().to_str().unwrap());
        for (text, expected) in [("a.b", "the role of the pod"), ("\n", "has a line end")] {
            std::io::Write::write_all(&mut file.as_file(), text.as_bytes()).unwrap();
            assert!(
                chosen_role(&[token, (EKS_POD_URI_VAR, "http://127.0.0.1:1")]).contains(expected)
            );
        }
    }
}

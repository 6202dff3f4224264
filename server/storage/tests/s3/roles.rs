//! Roles of AWS, with a mock on a loopback port that issues credentials and plays the bucket. A test cannot change its
//! own environment, so it runs itself again with the variables of each role.

use std::env;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use blockdb::Result;
use blockdb_storage::{ObjectStorage, ObjectStoreOptions};
use blockdb_test_support::wait;
use hyper::Request;
use hyper::body::Incoming;
use jiff::{SignedDuration, Timestamp};
use tokio::task::spawn_blocking;

use crate::moto::{ProxyFault, start_proxy};

const CHILD_TEST_NAME: &str =
    "roles::the_credentials_of_a_role_are_renewed_for_all_kinds_of_requests";
/// Set for the second run of the test.
const CHILD_RUN_VARIABLE: &str = "TEST_OF_ROLES";
/// Longer than the time for which object_store keeps credentials that expire soon.
const CREDENTIAL_EXPIRY_PAUSE: Duration = Duration::from_millis(150);

#[derive(Default)]
struct AwsMock {
    /// The number of credentials that were issued.
    issued_count: usize,
    /// The access key of each request to the bucket.
    used_access_keys: Vec<String>,
}

impl AwsMock {
    fn respond(&mut self, request: &Request<Incoming>) -> ProxyFault {
        let header = |name| request.headers().get(name).map_or("", |it| it.to_str().unwrap());
        let path = request.uri().path();
        let query = request.uri().query().unwrap_or_default();
        let content = match path {
            "/sts" if query.contains("WebIdentityToken=identity") => {
                let [key, token, expiration] = self.issue_credentials();
                format!(
                    "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>{key}</AccessKeyId>\
                     <SecretAccessKey>s</SecretAccessKey><SessionToken>{token}</SessionToken>\
                     <Expiration>{expiration}</Expiration></Credentials></AssumeRoleWithWebIdentityResult></R>"
                )
            }
            "/pod" if header("authorization") == "identity" => self.issue_credentials_json(),
            "/latest/api/token" => "session".to_owned(),
            "/latest/meta-data/iam/security-credentials/" => "shop".to_owned(),
            "/latest/meta-data/iam/security-credentials/shop" => self.issue_credentials_json(),
            _ if path.starts_with("/bucket") => {
                let (_, rest) = header("authorization").split_once("Credential=").unwrap();
                let key = rest.split('/').next().unwrap();
                assert!(key == "static" || header("x-amz-security-token") == format!("of-{key}"));
                self.used_access_keys.push(key.to_owned());
                match query.contains("list-type") || query.contains("versions") {
                    true => "<List><IsTruncated>false</IsTruncated></List>".to_owned(),
                    false => "<CopyObjectResult/>".to_owned(),
                }
            }
            _ => {
                return ProxyFault::FakeResponse(
                    403,
                    "<Error><Code>Unknown</Code></Error>".to_owned(),
                );
            }
        };
        ProxyFault::FakeResponse(200, content)
    }

    /// A new key, its token, and its end in a minute.
    fn issue_credentials(&mut self) -> [String; 3] {
        self.issued_count += 1;
        let key = self.issued_count;
        let expiration = Timestamp::now() + SignedDuration::from_mins(1);
        [key.to_string(), format!("of-{key}"), expiration.to_string()]
    }

    fn issue_credentials_json(&mut self) -> String {
        let [key, token, expiration] = self.issue_credentials();
        serde_json::json!({"AccessKeyId": key, "SecretAccessKey": "s", "Token": token, "Expiration": expiration})
            .to_string()
    }
}

/// Sends a request of object_store, one that is signed again for object lock, and two that BlockDB signs itself.
async fn use_bucket() -> Result<()> {
    let options = ObjectStoreOptions { retain_days: Some(1), ..ObjectStoreOptions::default() };
    let storage = ObjectStorage::open("s3://bucket", &options)?;
    storage.list("").await?;
    // The cached credentials expire during each pause.
    wait::let_time_pass(CREDENTIAL_EXPIRY_PAUSE);
    storage.put("a", "one".into()).await?;
    wait::let_time_pass(CREDENTIAL_EXPIRY_PAUSE);
    storage.list_unlisted_remnants("").await?;
    wait::let_time_pass(CREDENTIAL_EXPIRY_PAUSE);
    storage.copy_from(&storage, "a", "b").await.map(drop)
}

/// Runs [`use_bucket`] with these variables. `URL` in a value means the mock, and `FILE` a file with `token`. Returns
/// the mock, and the output of the run.
async fn run_child_with_env(variables: &[(&str, &str)], token: &str) -> (AwsMock, String) {
    let mock = Arc::<Mutex<AwsMock>>::default();
    let server_mock = mock.clone();
    let address =
        start_proxy("", move |request| Some(server_mock.lock().unwrap().respond(request))).await;
    let url = format!("http://{address}");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), token).unwrap();
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", "--nocapture", CHILD_TEST_NAME]).env(CHILD_RUN_VARIABLE, "1");
    for (name, _) in env::vars_os().filter(|it| it.0.to_string_lossy().starts_with("AWS_")) {
        command.env_remove(name);
    }
    command.env("AWS_ENDPOINT_URL_S3", &url).env("AWS_EC2_METADATA_SERVICE_ENDPOINT", &url);
    for (name, value) in variables {
        command
            .env(name, value.replace("URL", &url).replace("FILE", file.path().to_str().unwrap()));
    }
    let output = spawn_blocking(move || command.output()).await.unwrap().unwrap();
    let mock = std::mem::take(&mut *mock.lock().unwrap());
    (mock, String::from_utf8(output.stdout).unwrap())
}

const WEB_IDENTITY_ENV: [(&str, &str); 3] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "FILE"),
    ("AWS_ROLE_ARN", "arn:aws:iam::1:role/shop"),
    ("AWS_ENDPOINT_URL_STS", "URL/sts"),
];
const POD_IDENTITY_ENV: [(&str, &str); 2] = [
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "URL/pod"),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "FILE"),
];

#[tokio::test]
async fn the_credentials_of_a_role_are_renewed_for_all_kinds_of_requests() {
    if env::var_os(CHILD_RUN_VARIABLE).is_some() {
        return println!("{:?}", use_bucket().await.map_err(|it| (it.code(), it.to_string())));
    }
    // Without other variables, the role is that of the machine.
    for variables in [&WEB_IDENTITY_ENV[..], &POD_IDENTITY_ENV, &[]] {
        let (mut mock, output) = run_child_with_env(variables, "identity").await;
        mock.used_access_keys.dedup();
        assert!(
            output.contains("Ok(())") && mock.used_access_keys.len() == 4,
            "{output} {:?}",
            mock.used_access_keys
        );
    }
}

#[tokio::test]
async fn an_access_key_comes_before_all_roles() {
    let key = [("AWS_ACCESS_KEY_ID", "static"), ("AWS_SECRET_ACCESS_KEY", "s")];
    let (mock, output) =
        run_child_with_env(&[&key[..], &WEB_IDENTITY_ENV, &POD_IDENTITY_ENV].concat(), "identity")
            .await;
    assert!(mock.issued_count == 0 && mock.used_access_keys == ["static"; 4], "{output}");
    let (mock, output) = run_child_with_env(&key[..1], "identity").await;
    assert!(mock.issued_count == 0 && output.contains("AWS_SECRET_ACCESS_KEY"), "{output}");
}

#[tokio::test]
async fn a_refused_role_is_named_without_its_token_and_no_other_role_is_tried() {
    for (variables, role) in
        [(&WEB_IDENTITY_ENV[..], "role in AWS_ROLE_ARN"), (&POD_IDENTITY_ENV, "role of the pod")]
    {
        let (mock, output) = run_child_with_env(variables, "wrong-token").await;
        assert!(output.contains("PermissionDenied") && output.contains(role), "{output}");
        assert!(
            !output.contains("wrong-token")
                && mock.issued_count == 0
                && mock.used_access_keys.is_empty()
        );
    }
}

//! The client connects only to the address that it is given.

use std::convert::Infallible;
use std::process::Command;

use hyper::Response;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::task::spawn_blocking;

use super::*;

/// Starts a server that responds to each request with `status` and this header `Location`. Returns its URL.
async fn start_server(status: u16, location: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let response = Response::builder().status(status).header("location", location);
    let response = response.body(String::new()).unwrap();
    tokio::spawn(async move {
        loop {
            let (connection, _) = listener.accept().await.unwrap();
            let response = response.clone();
            let respond =
                service_fn(move |_| std::future::ready(Ok::<_, Infallible>(response.clone())));
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(connection), respond));
        }
    });
    url
}

async fn post(url: &str) -> Result<u16, String> {
    let client = PostClient::new(Duration::from_secs(60)).unwrap();
    Ok(client.post(&parse_url(url).unwrap(), "text/plain", Bytes::new(), 0).await?.0)
}

#[tokio::test]
async fn a_redirect_is_not_followed() {
    let target = start_server(200, "").await;
    for status in [301, 302, 303, 307, 308] {
        assert_eq!(post(&start_server(status, &target).await).await, Ok(status));
    }
}

#[tokio::test]
async fn a_proxy_in_the_environment_is_ignored() {
    const CHILD_RUN_VARIABLE: &str = "BLOCKDB_TEST_WITH_PROXY";
    if std::env::var_os(CHILD_RUN_VARIABLE).is_some() {
        let url = start_server(200, "").await;
        assert_eq!(post(&url).await, Ok(200));
        // Only the server itself can respond to a TLS handshake with plain text. The proxy would refuse the tunnel.
        let error = post(&url.replace("http:", "https:")).await.unwrap_err();
        assert!(error.contains("corrupt message") && error.contains("uses no proxy"), "{error}");
        return;
    }
    // A test cannot change its own environment, so it runs again in a child process.
    let proxy = start_server(502, "").await;
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", "https::tests::a_proxy_in_the_environment_is_ignored"])
        .env(CHILD_RUN_VARIABLE, "1")
        .envs(["HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"].map(|it| (it, &proxy)))
        .env_remove("NO_PROXY")
        .env_remove("no_proxy");
    let output = spawn_blocking(move || command.output()).await.unwrap().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
}

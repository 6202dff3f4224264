//! Tests request processing with routes made for it: panics, limits, timeouts, allowed hosts, and feeds that end with
//! the server.

use axum::http::header::HOST;
use axum::http::{StatusCode, Version};
use axum::response::IntoResponse;
use axum::routing::{get, post};
use blockdb::Db;
use blockdb::internals::host::supervision;
use blockdb_test_support::wait;
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::timeout;

use super::*;
use crate::app::App;
use crate::config::Config;
use crate::transport::connections::{Activity, Handler};
use crate::transport::tls::Tls;

struct Asked {
    front: Front,
    /// Number of reads of `/endless` that are running.
    reads: Arc<AtomicU64>,
    _dir: tempfile::TempDir,
}

impl Asked {
    fn new(config: Config) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let app = App::new(Db::open(dir.path().join("data")).unwrap(), 4, 4);
        let crowded = || async { StatusCode::TOO_MANY_REQUESTS };
        let crowded_grpc =
            || async { tonic::Status::resource_exhausted("later").into_http::<Body>() };
        let reading = app.clone();
        let reads = Arc::new(AtomicU64::new(0));
        let counted = reads.clone();
        let endless = move |request: Request<Body>| async move {
            let read = move |_: &App| -> Result<(), Error> {
                counted.fetch_add(1, Ordering::Relaxed);
                while supervision::check_now().is_ok() {}
                counted.fetch_sub(1, Ordering::Relaxed);
                Ok(())
            };
            let done = reading.of(request.extensions()).unwrap().call(read).await;
            done.map_or(StatusCode::INTERNAL_SERVER_ERROR, |()| StatusCode::OK)
        };
        let feed = || async {
            let events = stream::iter([Ok::<_, std::io::Error>(Bytes::from("data: 1\n\n"))]);
            let events = Body::from_stream(events.chain(stream::pending()));
            ([(CONTENT_TYPE, "text/event-stream")], events).into_response()
        };
        let router = Router::new()
            .route("/panics", get(|| async { panic!("on purpose") as &'static str }))
            .route("/well", get(|| async { "well" }))
            .route("/length", post(|body: Bytes| async move { body.len().to_string() }))
            .route("/crowded", get(crowded))
            .route("/blockdb.v1.BlockDB/Get", post(crowded_grpc))
            .route("/feed", get(feed))
            .route("/endless", get(endless));
        let tls = Arc::new(Tls::new(&config.tls).unwrap());
        let front = Arc::new(Running::new(app, config, tls, None));
        Asked { front: Front::new(router, front), reads, _dir: dir }
    }

    /// Sends `request` to `localhost`, unless it has a host.
    async fn ask(&self, mut request: Request<Body>) -> Response<Answer> {
        request.headers_mut().entry(HOST).or_insert(HeaderValue::from_static("localhost"));
        self.ask_as_it_is(request).await
    }

    async fn ask_as_it_is(&self, request: Request<Body>) -> Response<Answer> {
        self.front.answer(request, Arc::new(Activity::default()).begin()).await
    }

    async fn get(&self, path: &str) -> Response<Answer> {
        self.ask(Request::get(path).body(Body::empty()).unwrap()).await
    }
}

async fn text(response: Response<Answer>) -> String {
    let body = axum::body::to_bytes(Body::new(response.into_body()), 1 << 20).await.unwrap();
    String::from_utf8(body.to_vec()).unwrap()
}

#[tokio::test]
async fn a_panic_ends_its_request_alone_and_is_counted() {
    let asked = Asked::new(Config::default());
    let response = asked.get("/panics").await;
    assert_eq!(response.status(), 500);
    assert!(text(response).await.contains(r#""code":"internal""#));
    assert_eq!(text(asked.get("/well").await).await, "well");
    assert_eq!(asked.front.running.app.panics.load(Ordering::Relaxed), 1);
    assert_eq!(asked.front.running.metrics.counts().failed, 1);
}

#[tokio::test]
async fn a_body_that_is_too_large_is_refused_by_its_length_or_while_it_is_read() {
    let mut config = Config::default();
    config.limits.body_bytes_max = 10;
    let asked = Asked::new(config);
    let post = |length: Option<&str>, body: Body| {
        let request = Request::post("/length");
        let request = match length {
            Some(length) => request.header(CONTENT_LENGTH, length),
            None => request,
        };
        request.body(body).unwrap()
    };
    assert_eq!(text(asked.ask(post(None, Body::from("0123456789"))).await).await, "10");
    let endless = Body::from_stream(stream::pending::<std::io::Result<Bytes>>());
    let response = asked.ask(post(Some("10737418240"), endless)).await;
    assert_eq!(response.status(), 413);
    assert!(text(response).await.contains("limited to 10, found 10737418240"));
    let pieces = stream::repeat_with(|| Ok::<_, std::io::Error>(Bytes::from("0123")));
    assert_eq!(asked.ask(post(None, Body::from_stream(pieces))).await.status(), 413);
}

#[tokio::test]
async fn the_total_size_of_small_bodies_is_limited_but_streams_are_not() {
    let mut config = Config::default();
    config.limits.bodies_bytes_max = 100;
    let asked = Arc::new(Asked::new(config));
    let post = |body: Body| Request::post("/length").body(body).unwrap();
    let (hang, hanging) = tokio::sync::oneshot::channel::<()>();
    let (report_read, beginning_is_read) = tokio::sync::oneshot::channel::<()>();
    let beginning = stream::iter([Ok::<_, std::io::Error>(Bytes::from(vec![b'x'; 60]))]);
    let end = stream::once(async move {
        report_read.send(()).unwrap();
        let _ = hanging.await;
        Ok(Bytes::new())
    });
    let held = post(Body::from_stream(beginning.chain(end)));
    let holder = asked.clone();
    let held = tokio::spawn(async move { text(holder.ask(held).await).await });
    beginning_is_read.await.unwrap();
    let sixty = || Body::from(vec![b'x'; 60]);
    let refused = asked.ask(post(sixty())).await;
    assert_eq!(
        (refused.status().as_u16(), &refused.headers()[RETRY_AFTER]),
        (429, &"1".parse().unwrap())
    );
    let mut lines = post(sixty());
    lines.headers_mut().insert(CONTENT_TYPE, "application/x-ndjson".parse().unwrap());
    assert_eq!(text(asked.ask(lines).await).await, "60");
    hang.send(()).unwrap();
    assert_eq!(held.await.unwrap(), "60");
    assert_eq!(text(asked.ask(post(sixty())).await).await, "60");
}

#[tokio::test]
async fn a_stalled_body_ends_its_request() {
    let mut config = Config::default();
    config.limits.idle_ms = 50;
    let asked = Asked::new(config);
    let beginning = stream::iter([Ok::<_, std::io::Error>(Bytes::from("0123"))]);
    let body = Body::from_stream(beginning.chain(stream::pending()));
    let response = asked.ask(Request::post("/length").body(body).unwrap()).await;
    assert_eq!(response.status(), 400);
}

#[tokio::test]
async fn a_request_that_is_refused_because_of_load_gets_a_retry_delay() {
    let asked = Asked::new(Config::default());
    assert_eq!(asked.get("/crowded").await.headers()[RETRY_AFTER], "1");
    let request = Request::post("/blockdb.v1.BlockDB/Get");
    let request = request.header(CONTENT_TYPE, "application/grpc").body(Body::empty()).unwrap();
    assert_eq!(asked.ask(request).await.headers()["grpc-retry-pushback-ms"], "1000");
}

#[tokio::test]
async fn a_request_keeps_its_id_or_gets_one() {
    let asked = Asked::new(Config::default());
    let given = Request::get("/well").header(REQUEST_ID, "mine-1").body(Body::empty()).unwrap();
    assert_eq!(asked.ask(given).await.headers()[REQUEST_ID], "mine-1");
    let spoilt = Request::get("/well").header(REQUEST_ID, "a b").body(Body::empty()).unwrap();
    let [one, two] = [asked.ask(spoilt).await, asked.get("/well").await];
    assert_ne!(one.headers()[REQUEST_ID], "a b");
    assert_ne!(one.headers()[REQUEST_ID], two.headers()[REQUEST_ID]);
}

#[tokio::test]
async fn a_feed_ends_with_the_server() {
    let asked = Asked::new(Config::default());
    let response = asked.get("/feed").await;
    let mut events = Body::new(response.into_body()).into_data_stream();
    assert_eq!(events.next().await.unwrap().unwrap(), "data: 1\n\n");
    assert!(events.next().now_or_never().is_none(), "the feed waits for more events");
    // The reader runs first, so the end of the server has to wake it.
    let reading = tokio::spawn(async move { events.next().await.is_none() });
    tokio::task::yield_now().await;
    assert!(!reading.is_finished());
    asked.front.running.enter(Phase::Ending);
    assert!(reading.await.unwrap(), "the feed ends without an error");
}

async fn status_for_host(asked: &Asked, host: &[u8]) -> (u16, String) {
    let host = HeaderValue::from_bytes(host).unwrap();
    let request = Request::get("/well").header("host", host).body(Body::empty()).unwrap();
    let response = asked.ask(request).await;
    (response.status().as_u16(), text(response).await)
}

#[tokio::test]
async fn only_host_names_of_this_server_are_answered() {
    let asked = Asked::new(Config::default());
    let own = ["localhost", "LOCALHOST:7420", "localhost.", "db.localhost", "127.0.0.1", "[::1]:1"];
    for host in own {
        assert_eq!(
            status_for_host(&asked, host.as_bytes()).await,
            (200, "well".to_owned()),
            "{host}"
        );
    }
    let (status, told) = status_for_host(&asked, b"db.example.com").await;
    assert_eq!(status, 403);
    assert!(told.contains("db.example.com") && told.contains("server.hosts"), "{told}");
}

#[tokio::test]
async fn names_and_pages_that_the_operator_lists_are_answered() {
    let mut config = Config::default();
    config.server.hosts = vec!["db.example.com".to_owned()];
    config.server.origins = vec!["https://app.example.com".to_owned()];
    let asked = Asked::new(config);
    for host in ["db.example.com", "DB.Example.com:443", "db.example.com.", "localhost"] {
        assert_eq!(status_for_host(&asked, host.as_bytes()).await.0, 200, "{host}");
    }
    for host in ["example.com", "evil.db.example.com", "db.example.com.evil.test"] {
        assert_eq!(status_for_host(&asked, host.as_bytes()).await.0, 403, "{host}");
    }
    let page = |origin: &str| {
        let request = Request::get("/well").header("host", "localhost:7420");
        request.header("origin", origin).body(Body::empty()).unwrap()
    };
    for (origin, status) in [
        ("http://localhost:7420", 200),
        ("https://app.example.com", 200),
        ("https://app.example.com.evil.test", 403),
        ("http://evil.test", 403),
        ("null", 403),
    ] {
        assert_eq!(asked.ask(page(origin)).await.status(), status, "{origin}");
    }
    // HTTP/2 sends the host in the request target.
    for (uri, status) in [("http://db.example.com/well", 200), ("http://evil.test/well", 403)] {
        let request = Request::get(uri).version(Version::HTTP_2).body(Body::empty()).unwrap();
        assert_eq!(asked.ask_as_it_is(request).await.status(), status, "{uri}");
    }
}

#[tokio::test]
async fn a_malformed_host_is_refused_and_not_taken_for_none() {
    let asked = Asked::new(Config::default());
    for host in [&b"a b"[..], b"evil.test/", b"x{y.evil.test", b"", b"user@localhost", b"\xff"] {
        let (status, told) = status_for_host(&asked, host).await;
        assert_eq!(status, 400, "{}", String::from_utf8_lossy(host));
        assert!(told.contains("invalid_argument"), "{told}");
    }
    let twice = Request::get("/well").header("host", "localhost").header("host", "evil.test");
    assert_eq!(asked.ask(twice.body(Body::empty()).unwrap()).await.status(), 400);
}

#[tokio::test]
async fn only_http_1_1_needs_a_host() {
    let asked = Asked::new(Config::default());
    for (version, status) in
        [(Version::HTTP_10, 200), (Version::HTTP_11, 400), (Version::HTTP_2, 200)]
    {
        let request = Request::get("/well").version(version).body(Body::empty()).unwrap();
        assert_eq!(asked.ask_as_it_is(request).await.status(), status, "{version:?}");
    }
}

#[tokio::test]
async fn a_stream_over_grpc_ends_with_a_status_at_the_deadline_of_the_client() {
    let asked = Asked::new(Config::default());
    let request = Request::get("/feed").header(CONTENT_TYPE, "application/grpc");
    let request = request.header("grpc-timeout", "100m").body(Body::empty()).unwrap();
    let mut body = Box::pin(asked.ask(request).await.into_body());
    let mut trailers = None;
    while let Some(frame) = std::future::poll_fn(|cx| body.as_mut().poll_frame(cx)).await {
        trailers = frame.unwrap().into_trailers().ok();
    }
    assert_eq!(trailers.unwrap()["grpc-status"], "4", "DEADLINE_EXCEEDED");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_ends_when_its_client_disconnects_or_its_deadline_passes() {
    let asked = Arc::new(Asked::new(Config::default()));
    let reads = || asked.reads.load(Ordering::Relaxed);
    let client = asked.clone();
    let request = tokio::spawn(async move { client.get("/endless").await.status() });
    wait::until("the read runs", || reads() == 1);
    // Dropping the request is what happens when the connection closes.
    request.abort();
    assert!(request.await.unwrap_err().is_cancelled());
    wait::until("the read ends without its client", || reads() == 0);

    let request = Request::get("/endless").header(CONTENT_TYPE, "application/grpc");
    let request = request.header("grpc-timeout", "100m").body(Body::empty()).unwrap();
    let response = timeout(wait::TIMEOUT, asked.ask(request)).await.unwrap();
    assert_eq!(response.headers()["grpc-status"], "4", "DEADLINE_EXCEEDED");
    wait::until("the read ends at its deadline", || reads() == 0);
}

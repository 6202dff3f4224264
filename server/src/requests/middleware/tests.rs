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
use crate::transport::connections::{ConnectionActivity, RequestHandler};
use crate::transport::tls::TlsConfigs;

struct Fixture {
    middleware: Middleware,
    /// Number of reads of `/endless` that are running.
    active_reads: Arc<AtomicU64>,
    _dir: tempfile::TempDir,
}

impl Fixture {
    fn new(config: Config) -> Self {
        let dir = tempfile::tempdir().unwrap();
        // The numbers are the limits of running calls and of waiting calls.
        let app = App::new(Db::open(dir.path().join("data")).unwrap(), 4, 4);
        app.set_limits(&Limits { calls_max: 4, queue_max: 4, ..config.limits.clone() });
        let rate_limited = || async { StatusCode::TOO_MANY_REQUESTS };
        let rate_limited_grpc =
            || async { tonic::Status::resource_exhausted("later").into_http::<Body>() };
        let reader_app = app.clone();
        let active_reads = Arc::new(AtomicU64::new(0));
        let handler_active_reads = active_reads.clone();
        let endless = move |request: Request<Body>| async move {
            let read = move |_: &App| -> Result<(), Error> {
                handler_active_reads.fetch_add(1, Ordering::Relaxed);
                while supervision::check_cancelled_now().is_ok() {}
                handler_active_reads.fetch_sub(1, Ordering::Relaxed);
                Ok(())
            };
            let result =
                reader_app.for_request(request.extensions()).unwrap().run_blocking(read).await;
            result.map_or(StatusCode::INTERNAL_SERVER_ERROR, |()| StatusCode::OK)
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
            .route("/crowded", get(rate_limited))
            .route("/blockdb.v1.BlockDB/Get", post(rate_limited_grpc))
            .route("/feed", get(feed))
            .route("/endless", get(endless));
        let tls = Arc::new(TlsConfigs::new(&config.tls).unwrap());
        let context = Arc::new(ServerContext::new(app, config, tls, None));
        Fixture { middleware: Middleware::new(router, context), active_reads, _dir: dir }
    }

    /// Sends `request` to `localhost`, unless it has a host.
    async fn send(&self, mut request: Request<Body>) -> Response<GuardedBody> {
        request.headers_mut().entry(HOST).or_insert(HeaderValue::from_static("localhost"));
        self.send_unchanged(request).await
    }

    async fn send_unchanged(&self, request: Request<Body>) -> Response<GuardedBody> {
        self.middleware
            .handle(request, Arc::new(ConnectionActivity::default()).begin_request())
            .await
    }

    async fn get(&self, path: &str) -> Response<GuardedBody> {
        self.send(Request::get(path).body(Body::empty()).unwrap()).await
    }
}

async fn body_text(response: Response<GuardedBody>) -> String {
    let body = axum::body::to_bytes(Body::new(response.into_body()), 1 << 20).await.unwrap();
    String::from_utf8(body.to_vec()).unwrap()
}

#[tokio::test]
async fn a_panic_ends_its_request_alone_and_is_counted() {
    let fixture = Fixture::new(Config::default());
    let response = fixture.get("/panics").await;
    assert_eq!(response.status(), 500);
    assert!(body_text(response).await.contains(r#""code":"internal""#));
    assert_eq!(body_text(fixture.get("/well").await).await, "well");
    assert_eq!(fixture.middleware.server.app.panic_count.load(Ordering::Relaxed), 1);
    assert_eq!(fixture.middleware.server.metrics.totals().failed_requests, 1);
}

#[tokio::test]
async fn a_body_that_is_too_large_is_refused_by_its_length_or_while_it_is_read() {
    let mut config = Config::default();
    config.limits.body_bytes_max = 10;
    let fixture = Fixture::new(config);
    let post = |length: Option<&str>, body: Body| {
        let request = Request::post("/length");
        let request = match length {
            Some(length) => request.header(CONTENT_LENGTH, length),
            None => request,
        };
        request.body(body).unwrap()
    };
    assert_eq!(body_text(fixture.send(post(None, Body::from("0123456789"))).await).await, "10");
    let endless = Body::from_stream(stream::pending::<std::io::Result<Bytes>>());
    let response = fixture.send(post(Some("10737418240"), endless)).await;
    assert_eq!(response.status(), 413);
    assert!(body_text(response).await.contains("limited to 10, found 10737418240"));
    let chunks = stream::repeat_with(|| Ok::<_, std::io::Error>(Bytes::from("0123")));
    assert_eq!(fixture.send(post(None, Body::from_stream(chunks))).await.status(), 413);
}

#[tokio::test]
async fn the_total_size_of_small_bodies_is_limited_but_streams_are_not() {
    let mut config = Config::default();
    config.limits.bodies_bytes_max = 100;
    let fixture = Arc::new(Fixture::new(config));
    let post = |body: Body| Request::post("/length").body(body).unwrap();
    let (release_tx, release_rx) = tokio::sync::oneshot::channel::<()>();
    let (first_chunk_read_tx, first_chunk_read_rx) = tokio::sync::oneshot::channel::<()>();
    let first_chunk = stream::iter([Ok::<_, std::io::Error>(Bytes::from(vec![b'x'; 60]))]);
    let end = stream::once(async move {
        first_chunk_read_tx.send(()).unwrap();
        let _ = release_rx.await;
        Ok(Bytes::new())
    });
    let stalled_request = post(Body::from_stream(first_chunk.chain(end)));
    let task_fixture = fixture.clone();
    let stalled_request =
        tokio::spawn(async move { body_text(task_fixture.send(stalled_request).await).await });
    first_chunk_read_rx.await.unwrap();
    let sixty_byte_body = || Body::from(vec![b'x'; 60]);
    let refused = fixture.send(post(sixty_byte_body())).await;
    assert_eq!(
        (refused.status().as_u16(), &refused.headers()[RETRY_AFTER]),
        (429, &"1".parse().unwrap())
    );
    let mut ndjson_request = post(sixty_byte_body());
    ndjson_request.headers_mut().insert(CONTENT_TYPE, "application/x-ndjson".parse().unwrap());
    assert_eq!(body_text(fixture.send(ndjson_request).await).await, "60");
    release_tx.send(()).unwrap();
    assert_eq!(stalled_request.await.unwrap(), "60");
    assert_eq!(body_text(fixture.send(post(sixty_byte_body())).await).await, "60");
}

#[tokio::test]
async fn a_stalled_body_ends_its_request() {
    let mut config = Config::default();
    config.limits.idle_ms = 50;
    let fixture = Fixture::new(config);
    let first_chunk = stream::iter([Ok::<_, std::io::Error>(Bytes::from("0123"))]);
    let body = Body::from_stream(first_chunk.chain(stream::pending()));
    let response = fixture.send(Request::post("/length").body(body).unwrap()).await;
    assert_eq!(response.status(), 400);
}

#[tokio::test]
async fn a_request_that_is_refused_because_of_load_gets_a_retry_delay() {
    let fixture = Fixture::new(Config::default());
    assert_eq!(fixture.get("/crowded").await.headers()[RETRY_AFTER], "1");
    let request = Request::post("/blockdb.v1.BlockDB/Get");
    let request = request.header(CONTENT_TYPE, "application/grpc").body(Body::empty()).unwrap();
    assert_eq!(fixture.send(request).await.headers()["grpc-retry-pushback-ms"], "1000");
}

#[tokio::test]
async fn a_request_keeps_its_id_or_gets_one() {
    let fixture = Fixture::new(Config::default());
    let with_id = Request::get("/well").header(REQUEST_ID, "mine-1").body(Body::empty()).unwrap();
    assert_eq!(fixture.send(with_id).await.headers()[REQUEST_ID], "mine-1");
    let with_invalid_id =
        Request::get("/well").header(REQUEST_ID, "a b").body(Body::empty()).unwrap();
    let [first, second] = [fixture.send(with_invalid_id).await, fixture.get("/well").await];
    assert_ne!(first.headers()[REQUEST_ID], "a b");
    assert_ne!(first.headers()[REQUEST_ID], second.headers()[REQUEST_ID]);
}

#[tokio::test]
async fn a_feed_ends_with_the_server() {
    let fixture = Fixture::new(Config::default());
    let response = fixture.get("/feed").await;
    let mut events = Body::new(response.into_body()).into_data_stream();
    assert_eq!(events.next().await.unwrap().unwrap(), "data: 1\n\n");
    assert!(events.next().now_or_never().is_none(), "the feed waits for more events");
    // The reader runs first, so the end of the server has to wake it.
    let reader_task = tokio::spawn(async move { events.next().await.is_none() });
    tokio::task::yield_now().await;
    assert!(!reader_task.is_finished());
    fixture.middleware.server.enter_phase(ServerPhase::Draining);
    assert!(reader_task.await.unwrap(), "the feed ends without an error");
}

async fn status_for_host(fixture: &Fixture, host: &[u8]) -> (u16, String) {
    let host = HeaderValue::from_bytes(host).unwrap();
    let request = Request::get("/well").header("host", host).body(Body::empty()).unwrap();
    let response = fixture.send(request).await;
    (response.status().as_u16(), body_text(response).await)
}

#[tokio::test]
async fn only_host_names_of_this_server_are_answered() {
    let fixture = Fixture::new(Config::default());
    let local_hosts =
        ["localhost", "LOCALHOST:7420", "localhost.", "db.localhost", "127.0.0.1", "[::1]:1"];
    for host in local_hosts {
        assert_eq!(
            status_for_host(&fixture, host.as_bytes()).await,
            (200, "well".to_owned()),
            "{host}"
        );
    }
    let (status, body) = status_for_host(&fixture, b"db.example.com").await;
    assert_eq!(status, 403);
    assert!(body.contains("db.example.com") && body.contains("server.hosts"), "{body}");
}

#[tokio::test]
async fn names_and_pages_that_the_operator_lists_are_answered() {
    let mut config = Config::default();
    config.server.hosts = vec!["db.example.com".to_owned()];
    // These are the origins of web pages that may call the server (CORS).
    config.server.origins = vec!["https://app.example.com".to_owned()];
    let fixture = Fixture::new(config);
    for host in ["db.example.com", "DB.Example.com:443", "db.example.com.", "localhost"] {
        assert_eq!(status_for_host(&fixture, host.as_bytes()).await.0, 200, "{host}");
    }
    for host in ["example.com", "evil.db.example.com", "db.example.com.evil.test"] {
        assert_eq!(status_for_host(&fixture, host.as_bytes()).await.0, 403, "{host}");
    }
    let request_from_origin = |origin: &str| {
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
        assert_eq!(fixture.send(request_from_origin(origin)).await.status(), status, "{origin}");
    }
    // HTTP/2 sends the host in the request target.
    for (uri, status) in [("http://db.example.com/well", 200), ("http://evil.test/well", 403)] {
        let request = Request::get(uri).version(Version::HTTP_2).body(Body::empty()).unwrap();
        assert_eq!(fixture.send_unchanged(request).await.status(), status, "{uri}");
    }
}

#[tokio::test]
async fn a_malformed_host_is_refused_and_not_taken_for_none() {
    let fixture = Fixture::new(Config::default());
    for host in [&b"a b"[..], b"evil.test/", b"x{y.evil.test", b"", b"user@localhost", b"\xff"] {
        let (status, body) = status_for_host(&fixture, host).await;
        assert_eq!(status, 400, "{}", String::from_utf8_lossy(host));
        assert!(body.contains("invalid_argument"), "{body}");
    }
    let two_hosts_request =
        Request::get("/well").header("host", "localhost").header("host", "evil.test");
    assert_eq!(fixture.send(two_hosts_request.body(Body::empty()).unwrap()).await.status(), 400);
}

#[tokio::test]
async fn only_http_1_1_needs_a_host() {
    let fixture = Fixture::new(Config::default());
    for (version, status) in
        [(Version::HTTP_10, 200), (Version::HTTP_11, 400), (Version::HTTP_2, 200)]
    {
        let request = Request::get("/well").version(version).body(Body::empty()).unwrap();
        assert_eq!(fixture.send_unchanged(request).await.status(), status, "{version:?}");
    }
}

#[tokio::test]
async fn a_stream_over_grpc_ends_with_a_status_at_the_deadline_of_the_client() {
    let fixture = Fixture::new(Config::default());
    let request = Request::get("/feed").header(CONTENT_TYPE, "application/grpc");
    let request = request.header("grpc-timeout", "100m").body(Body::empty()).unwrap();
    let mut body = Box::pin(fixture.send(request).await.into_body());
    let mut trailers = None;
    while let Some(frame) = std::future::poll_fn(|cx| body.as_mut().poll_frame(cx)).await {
        trailers = frame.unwrap().into_trailers().ok();
    }
    assert_eq!(trailers.unwrap()["grpc-status"], "4", "DEADLINE_EXCEEDED");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_ends_when_its_client_disconnects_or_its_deadline_passes() {
    let fixture = Arc::new(Fixture::new(Config::default()));
    let active_read_count = || fixture.active_reads.load(Ordering::Relaxed);
    let client = fixture.clone();
    let request = tokio::spawn(async move { client.get("/endless").await.status() });
    wait::until("the read runs", || active_read_count() == 1);
    // Dropping the request is what happens when the connection closes.
    request.abort();
    assert!(request.await.unwrap_err().is_cancelled());
    wait::until("the read ends without its client", || active_read_count() == 0);

    let request = Request::get("/endless").header(CONTENT_TYPE, "application/grpc");
    let request = request.header("grpc-timeout", "100m").body(Body::empty()).unwrap();
    let response = timeout(wait::TIMEOUT, fixture.send(request)).await.unwrap();
    assert_eq!(response.headers()["grpc-status"], "4", "DEADLINE_EXCEEDED");
    wait::until("the read ends at its deadline", || active_read_count() == 0);
}

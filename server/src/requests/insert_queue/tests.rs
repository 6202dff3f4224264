//! Tests that waiting writes share one sync, and that one collection does not affect the others.

use std::io;
use std::path::Path;
use std::sync::RwLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use axum::body::Body;
use axum::http::{Method, Request};
use blockdb::api::remote::wire;
use blockdb::internals::disk::{DirEntry, FileAccess, Vfs, VfsFile, VfsLock};
use blockdb::internals::host::Host;
use blockdb::{Code, CollectionOptions, Db, Document, KeyedDocument, Options, doc};
use blockdb_proto::v1;
use blockdb_proto::v1::block_db_client::BlockDbClient;
use blockdb_test_support::wait;
use futures_util::FutureExt;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tower::ServiceExt;

use super::*;
use crate::{grpc, http};

/// The syncs of a log.
#[derive(Debug, Default)]
struct SyncControl {
    started_count: AtomicU64,
    /// No sync ends while a test holds this exclusively.
    pause_lock: RwLock<()>,
}

/// The real disk, on which a test counts and holds the syncs of the log.
#[derive(Debug)]
struct PausableDisk {
    inner: Arc<dyn Vfs>,
    syncs: Arc<SyncControl>,
}

#[derive(Debug)]
struct PausableFile {
    inner: Arc<dyn VfsFile>,
    syncs: Arc<SyncControl>,
    is_log: AtomicBool,
}

impl PausableDisk {
    fn wrap_file(&self, inner: Arc<dyn VfsFile>) -> Arc<dyn VfsFile> {
        Arc::new(PausableFile { inner, syncs: self.syncs.clone(), is_log: false.into() })
    }
}

impl Vfs for PausableDisk {
    fn open(&self, path: &Path, access: FileAccess) -> io::Result<Arc<dyn VfsFile>> {
        self.inner.open(path, access).map(|file| self.wrap_file(file))
    }
    fn create(&self, path: &Path, private: bool) -> io::Result<Arc<dyn VfsFile>> {
        self.inner.create(path, private).map(|file| self.wrap_file(file))
    }
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.sync_dir(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }
    fn unlink(&self, path: &Path) -> io::Result<()> {
        self.inner.unlink(path)
    }
    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_dir(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.inner.list(path)
    }
    fn lock(&self, path: &Path, owner: &str) -> io::Result<Box<dyn VfsLock>> {
        self.inner.lock(path, owner)
    }
    fn is_locked(&self, path: &Path) -> io::Result<bool> {
        self.inner.is_locked(path)
    }
    fn free_bytes(&self, path: &Path) -> io::Result<Option<u64>> {
        self.inner.free_bytes(path)
    }
}

impl VfsFile for PausableFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.inner.read_at(buf, offset)
    }
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.inner.write_all_at(buf, offset)
    }
    fn size(&self) -> io::Result<u64> {
        self.inner.size()
    }
    fn set_len(&self, size: u64) -> io::Result<()> {
        self.inner.set_len(size)
    }
    fn hint_frequent_syncs(&self) {
        // The engine gives this hint only for the files of its log.
        self.is_log.store(true, SeqCst);
    }
    fn sync_data(&self) -> io::Result<()> {
        if self.is_log.load(SeqCst) {
            self.syncs.started_count.fetch_add(1, SeqCst);
            // A test that fails while it holds the lock poisons it.
            drop(self.syncs.pause_lock.read());
        }
        self.inner.sync_data()
    }
}

/// Options of a collection whose blocks no timer ends, because that needs a sync too.
fn options_without_seal_timer() -> CollectionOptions {
    CollectionOptions::new().seal_interval_ms(0).revisions(true)
}

fn keyed_insert(key: &str, document: Document) -> Result<InsertWithRequestId> {
    Ok(InsertWithRequestId {
        item: KeyedDocument { key: Some(key.to_owned()), document },
        request: None,
    })
}

/// Sends a request over HTTP. The task fails unless it has created a record.
fn spawn_http_write(app: &App, method: Method, path: String, body: &'static str) -> JoinHandle<()> {
    let request = Request::builder().method(method).uri(path);
    let request = request.header("content-type", "application/json").body(Body::from(body));
    let response = http::router(app.clone()).oneshot(request.unwrap());
    tokio::spawn(async move { assert_eq!(response.await.unwrap().status(), 201) })
}

/// Inserts a record into each collection, with one shared call of gRPC.
fn spawn_grpc_insert_each(app: &App, names: &[String]) -> JoinHandle<()> {
    let insert = |(slot, name): (u8, &String)| v1::InsertRequest {
        collection: name.clone(),
        item: Some(wire::encode_item(&KeyedDocument { key: None, document: doc! {} })),
        transaction: None,
        request: Some(v1::RequestId {
            lane: vec![slot; 16].into(),
            number: 1,
            ..Default::default()
        }),
    };
    let request = v1::InsertEachRequest { inserts: (1..).zip(names).map(insert).collect() };
    let mut client = BlockDbClient::new(grpc::routes(app.clone(), &Default::default(), None));
    tokio::spawn(async move {
        let results = client.insert_each(request).await.unwrap().into_inner().results;
        assert!(results.iter().all(|result| result.result.is_some()), "{results:?}");
    })
}

#[test]
fn one_sync_serves_all_writes_that_arrive_during_the_previous_one() {
    let dir = tempfile::tempdir().unwrap();
    let syncs = Arc::new(SyncControl::default());
    let vfs = Arc::new(PausableDisk { inner: Host::real().vfs, syncs: syncs.clone() });
    let db =
        Options::new().host(Host { vfs, ..Host::real() }).open(dir.path().join("data")).unwrap();
    let names: Vec<String> = (0..8).map(|number| format!("c{number}")).collect();
    for name in &names {
        db.create_collection(name, options_without_seal_timer()).unwrap();
    }
    db.database().shard.seal_all().unwrap();
    // Wait for background work, whose syncs would be counted.
    db.wait_until_idle().unwrap();
    // More puts wait than calls may run.
    // The numbers are the limits of running calls and of waiting calls.
    let app = App::new(db.clone(), 2, 100);
    let runtime = Runtime::new().unwrap();
    let _entered = runtime.enter();
    let post = |name: &str| {
        spawn_http_write(
            &app,
            Method::POST,
            format!("/v1/collections/{name}/records"),
            r#"{"document":{}}"#,
        )
    };
    let put = |name: &str, key: &str| {
        spawn_http_write(&app, Method::PUT, format!("/v1/collections/{name}/records/{key}"), "{}")
    };
    let spawn_call = |work: fn(&App) -> Result<()>| {
        let app = app.clone();
        tokio::spawn(async move { app.run_blocking(work).await.unwrap() })
    };

    // The first sync is that of the queue's thread, or that of another writer.
    for (round, is_begun_by_queue) in [true, false].into_iter().enumerate() {
        let syncs_before = syncs.started_count.load(SeqCst);
        let pause_guard = syncs.pause_lock.write().unwrap();
        let mut writes = vec![if is_begun_by_queue { post("c0") } else { put("c0", "first") }];
        wait::until("the first sync has begun", || syncs.started_count.load(SeqCst) > syncs_before);

        writes.extend(names.iter().map(|name| post(name)));
        writes.extend(names.iter().map(|name| put(name, &format!("k{round}"))));
        writes.push(spawn_call(|app| {
            app.db.collection("c1").insert_many([doc! {}, doc! {}]).map(drop)
        }));
        writes.push(spawn_call(|app| {
            app.db.transaction(|tx| {
                tx.collection("c2").insert(doc! {})?;
                tx.collection("c3").insert(doc! {}).map(drop)
            })
        }));
        if is_begun_by_queue {
            writes.push(spawn_grpc_insert_each(&app, &names));
        }
        let expected_queued = names.len() + usize::from(is_begun_by_queue);
        // Behind another writer, the queue's thread waits too.
        let expected_writers = names.len() + 2 + usize::from(!is_begun_by_queue);
        wait::until("all writes wait", || {
            app.insert_queue.0.lock().waiting_calls.len() == expected_queued
                && app.unrestricted_engine.shard.waiting_writer_count() == expected_writers
        });
        drop(pause_guard);
        writes.into_iter().for_each(|write| runtime.block_on(write).unwrap());
        assert_eq!(syncs.started_count.load(SeqCst) - syncs_before, 2, "round {round}");
        wait::until("the queue's thread has ended", || !app.insert_queue.0.lock().has_worker);
    }
    assert_eq!(db.collection("c7").count().unwrap(), 5);
    db.close().unwrap();
}

#[test]
fn a_blocked_or_failing_collection_does_not_affect_the_others_of_its_batch() {
    let db = Db::open(":memory:").unwrap();
    let engine = db.database();
    // A transaction locks the key in "held", "closed" is write-locked, and "late" is throttled.
    let names = ["first", "held", "closed", "late", "strict", "dropped", "given-up", "last"];
    let schema = doc! { "type": "object", "required": ["other"] }.to_object();
    for name in names {
        let options = CollectionOptions::new();
        let options = if name == "strict" { options.schema(schema.clone()) } else { options };
        db.create_collection(name, options).unwrap();
    }
    let insert_group = |name: &str| {
        InsertGroup::new(engine, name.to_owned(), None, vec![keyed_insert("k", doc! {})])
    };
    let groups = names.map(insert_group).into();

    db.drop_collection("dropped", true).unwrap();
    let blocking_tx = db.begin(Default::default()).unwrap();
    blocking_tx.collection("held").insert(("k", doc! {})).unwrap();
    let state = engine.shard.snapshot();
    let collection = |name| &state.by_name(name).unwrap().collection;
    let collection_guard = collection("closed").collection_lock.write();
    // The throttle stops the writers of a collection with so many tables.
    collection("late").unmerged_table_count.store(1000, SeqCst);
    let check_cancelled = |group_index: usize| match names[group_index] {
        "given-up" => Err(blockdb::Error::invalid("the client has given it up")),
        _ => Ok(()),
    };
    // While an `CommitTurn` exists, only its thread commits, and all other writers wait for it.
    let results = CommitTurn::new(engine).insert(groups, &check_cancelled);
    drop(collection_guard);

    let outcomes = results.iter().flatten().map(|outcome| match outcome {
        InsertOutcome::Done(Ok(_)) => "written",
        InsertOutcome::Done(Err(error)) => error.code().as_str(),
        InsertOutcome::Alone(_) => "alone",
    });
    let expected =
        ["written", "alone", "alone", "alone", "schema_violation", "alone", "alone", "written"];
    assert_eq!(outcomes.collect::<Vec<_>>(), expected);
    for name in names.into_iter().filter(|name| *name != "dropped") {
        let count = u64::from(matches!(name, "first" | "last"));
        assert_eq!(db.collection(name).count().unwrap(), count, "{name}");
    }
}

#[test]
fn inserts_that_wait_for_their_collection_leave_the_server_to_others() {
    let db = Db::open(":memory:").unwrap();
    let write_locked = db.create_collection("closed", Default::default()).unwrap();
    db.create_collection("open", options_without_seal_timer()).unwrap();
    let app = App::new(db, 1, 10);
    let runtime = Runtime::new().unwrap();
    let _entered = runtime.enter();
    let state = app.unrestricted_engine.shard.snapshot();
    let collection_guard = state.by_name("closed").unwrap().collection.collection_lock.write();
    let post = |name: &str| {
        spawn_http_write(
            &app,
            Method::POST,
            format!("/v1/collections/{name}/records"),
            r#"{"document":{}}"#,
        )
    };
    let blocked_inserts = [post("closed"), post("closed"), post("closed")];
    wait::until("they hold the locks of their keys", || {
        app.unrestricted_engine.locks.stats().locks == 3
    });

    runtime.block_on(post("open")).unwrap();
    let path = "/v1/collections/open/records/k".to_owned();
    runtime.block_on(spawn_http_write(&app, Method::PUT, path, "{}")).unwrap();
    assert_eq!(write_locked.count().unwrap(), 0);
    drop(collection_guard);
    blocked_inserts.into_iter().for_each(|insert| runtime.block_on(insert).unwrap());
    assert_eq!(write_locked.count().unwrap(), 3);
}

#[test]
fn the_insert_queue_is_bounded_even_if_clients_disconnect() {
    let db = Db::open(":memory:").unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let app = App::new(db, 1, 2);
    let runtime = Runtime::new().unwrap();
    let _entered = runtime.enter();
    let insert =
        |key: &'static str| app.insert("events".to_owned(), 10, move || keyed_insert(key, doc! {}));
    let blocking_committer = CommitTurn::new(&app.unrestricted_engine);
    for key in ["a", "b", "c"] {
        assert!(insert(key).now_or_never().is_none(), "it waits, and is given up");
    }
    assert_eq!(runtime.block_on(insert("d")).unwrap_err().code(), Code::RateLimited);
    wait::until("the queue's thread waits", || blocking_committer.has_waiters());
    drop(blocking_committer);
    wait::until_ok("the queue has room", || runtime.block_on(insert("d")));
    assert_eq!(events.count().unwrap(), 4);
}

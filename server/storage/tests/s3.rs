//! Buckets of a real S3-compatible server, which checks signatures, also over a connection with faults. The server is
//! moto. `cargo xtask test --only storage` installs it and runs these tests.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests use real files and processes"
)]

mod moto;
#[path = "s3/roles.rs"]
mod roles;
#[path = "s3/versions.rs"]
mod versions;

use std::collections::VecDeque;
use std::iter::repeat_n;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use blockdb::proof::{Checkpoint, Note};
use blockdb::unstable::backups::{BackupRequest, TailStep};
use blockdb::{BackupRetention, Code, Db, Options, Timestamp, doc};
use blockdb_storage::backup::{BackupTail, BlockingBucket};
use blockdb_storage::{
    ObjectStorage, ObjectStoreOptions, PublishedCheckpoints, RestoreOptions,
    checkpoint_object_name, publish_signed_checkpoint, restore,
};
use moto::{Moto, ProxyFault, start_proxy};
use tokio::runtime::Runtime;

/// Larger than one part of an upload.
const LARGE_BYTES: usize = 20 << 20;

#[tokio::test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
async fn objects_and_files_are_stored_listed_and_deleted() {
    let moto = Moto::start();
    let storage = ObjectStorage::open("s3://plain/a/b", &moto.options).unwrap();
    assert_eq!(storage.list("").await.unwrap(), []);
    assert_eq!(storage.get("log/1").await.unwrap(), None);
    assert!(storage.put_if_absent("log/1", "one".into()).await.unwrap());
    assert!(!storage.put_if_absent("log/1", "two".into()).await.unwrap());
    assert_eq!(storage.get("log/1").await.unwrap(), Some("one".into()));
    storage.put("log/1", "three".into()).await.unwrap();
    storage.put("log~2/a%20b ü", "".into()).await.unwrap();

    let folder = tempfile::tempdir().unwrap();
    let (from, to) = (folder.path().join("from"), folder.path().join("to"));
    let content: Vec<u8> = (0..LARGE_BYTES).map(|offset| (offset / 1000) as u8).collect();
    std::fs::write(&from, &content).unwrap();
    storage.put_file("file", &from).await.unwrap();
    assert!(storage.get_file("file", &to).await.unwrap());
    assert!(std::fs::read(&to).unwrap() == content);
    assert!(!storage.get_file("missing", &to).await.unwrap());

    let names_and_sizes = async |prefix: &str| {
        let items = storage.list(prefix).await.unwrap().into_iter();
        items.map(|item| (item.name, item.bytes)).collect::<Vec<_>>()
    };
    let all = [("file", LARGE_BYTES as u64), ("log/1", 5), ("log~2/a%20b ü", 0)];
    assert_eq!(names_and_sizes("").await, all.map(|(name, bytes)| (name.to_owned(), bytes)));
    assert_eq!(names_and_sizes("log").await, [("log/1".to_owned(), 5)]);
    storage.delete("log/1").await.unwrap();
    storage.delete("log/1").await.unwrap();
    assert_eq!(names_and_sizes("log").await, []);
}

#[tokio::test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
async fn new_objects_are_retained_and_wrong_credentials_are_not_repeated_in_errors() {
    let mut moto = Moto::start();
    let options = ObjectStoreOptions { retain_days: Some(3), ..moto.options.clone() };
    let storage = ObjectStorage::open("s3://locked", &options).unwrap();
    assert!(storage.put_if_absent("small", "one".into()).await.unwrap());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), vec![1; LARGE_BYTES]).unwrap();
    storage.put_file("large", file.path()).await.unwrap();
    // moto accepts the headers for a file that is sent in parts, but it does not keep them.
    let retention = moto.retention("locked", "small");
    assert!(retention.starts_with("COMPLIANCE 20"), "{retention}");

    let wrong_secret = Some("not-the-secret".to_owned());
    let options = ObjectStoreOptions { secret_access_key: wrong_secret, ..moto.options.clone() };
    let storage = ObjectStorage::open("s3://plain", &options).unwrap();
    let error = storage.put("a", "one".into()).await.unwrap_err();
    assert_eq!(error.code(), Code::PermissionDenied);
    let text = error.to_string();
    let key = options.access_key_id.unwrap();
    assert!(text.contains("s3://plain") && text.contains("SignatureDoesNotMatch"), "{text}");
    assert!(!text.contains("not-the-secret") && !text.contains(&key), "{text}");
    let storage = ObjectStorage::open("s3://no-such-bucket", &moto.options).unwrap();
    assert!(storage.get("a").await.unwrap_err().to_string().contains("NoSuchBucket"));
}

#[tokio::test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
async fn requests_are_repeated_after_faults_for_a_limited_time() {
    let moto = Moto::start();
    let pending_faults = Arc::<Mutex<VecDeque<ProxyFault>>>::default();
    let proxy_faults = pending_faults.clone();
    let endpoint = moto.options.endpoint.as_ref().unwrap();
    let address = start_proxy(endpoint, move |_| proxy_faults.lock().unwrap().pop_front()).await;
    let options = ObjectStoreOptions {
        endpoint: Some(format!("http://{address}")),
        timeout: Some(Duration::from_secs(2)),
        ..moto.options.clone()
    };
    let storage = ObjectStorage::open("s3://plain", &options).unwrap();
    let faults = [
        ProxyFault::RequestLost,
        ProxyFault::ResponseLost,
        ProxyFault::PartialResponse,
        ProxyFault::Status(500),
        ProxyFault::Status(503),
        ProxyFault::Delayed(Duration::from_secs(3)),
    ];
    for (number, fault) in faults.iter().enumerate() {
        let name = format!("object-{number}");
        pending_faults.lock().unwrap().push_back(fault.clone());
        // It created the object itself, also if the first response was lost.
        assert!(storage.put_if_absent(&name, "one".into()).await.unwrap(), "{fault:?}");
        assert!(!storage.put_if_absent(&name, "two".into()).await.unwrap(), "{fault:?}");
        pending_faults.lock().unwrap().push_back(fault.clone());
        assert_eq!(storage.get(&name).await.unwrap(), Some("one".into()), "{fault:?}");
        pending_faults.lock().unwrap().push_back(fault.clone());
        assert_eq!(storage.list("").await.unwrap().len(), number + 1, "{fault:?}");
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), vec![1; LARGE_BYTES]).unwrap();
    // A late response to a large request would take minutes.
    pending_faults.lock().unwrap().extend(faults[..4].iter().cloned());
    storage.put_file("file", file.path()).await.unwrap();
    assert_eq!(storage.get("file").await.unwrap().unwrap().len(), LARGE_BYTES);

    pending_faults.lock().unwrap().extend(repeat_n(ProxyFault::Status(503), 20));
    let error = storage.put("never", "one".into()).await.unwrap_err();
    assert!(error.code() == Code::Unavailable && error.to_string().contains("503"), "{error}");
    pending_faults.lock().unwrap().clear();
    assert_eq!(storage.get("never").await.unwrap(), None);
}

/// Creates a database with one record, and a copy of it from before this record. Returns both, and the checkpoint of
/// the first.
fn create_db_and_older_copy(dir: &Path) -> (Db, Db, String) {
    let db = Db::open(dir.join("data")).unwrap();
    db.create_collection("events", Default::default()).unwrap();
    db.close().unwrap();
    let copied = Command::new("cp").arg("-R").args([dir.join("data"), dir.join("copy")]).status();
    assert!(copied.unwrap().success());
    let db = Db::open(dir.join("data")).unwrap();
    db.collection("events").insert(("e-1", doc! { "cents": 100 })).unwrap();
    let note = db.collection("events").checkpoint().unwrap();
    (db, Db::open(dir.join("copy")).unwrap(), note)
}

#[test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
fn neither_a_newer_version_nor_a_delete_marker_hides_a_locked_checkpoint() {
    let moto = Moto::start();
    let dir = tempfile::tempdir().unwrap();
    let runtime = Runtime::new().unwrap();
    let (honest, forged, note) = create_db_and_older_copy(dir.path());
    let name = checkpoint_object_name(
        &Checkpoint::parse_text(Note::parse(&note).unwrap().text()).unwrap(),
    );
    let check = |address: &str, db: &Db| {
        PublishedCheckpoints::list(address, &moto.options)?.check(
            db,
            None,
            None,
            dir.path().join("found"),
        )
    };
    let options = ObjectStoreOptions { retain_days: Some(3), ..moto.options.clone() };
    let open_and_publish = |address: &str, options: &ObjectStoreOptions| {
        let storage = ObjectStorage::open(address, options).unwrap();
        assert!(runtime.block_on(publish_signed_checkpoint(&storage, &note)).unwrap());
        assert_eq!(check(address, &honest).unwrap().checkpoints, 1);
        storage
    };
    open_and_publish("s3://plain", &moto.options);

    let deleted = open_and_publish("s3://locked/deleted", &options);
    runtime.block_on(deleted.delete(&name)).unwrap();
    assert_eq!(runtime.block_on(deleted.get(&name)).unwrap(), None);
    let error = check("s3://locked/deleted", &forged).unwrap_err();
    assert!(
        error.code() == Code::IntegrityViolation && error.detail().contains("rolled back"),
        "{error}"
    );
    let error = check("s3://locked/deleted", &honest).unwrap_err();
    assert!(
        error.code() == Code::IntegrityViolation && error.detail().contains("delete marker"),
        "{error}"
    );

    let overwritten = open_and_publish("s3://locked/covered", &options);
    forged.collection("events").insert(("e-1", doc! { "cents": 999 })).unwrap();
    let second = forged.collection("events").checkpoint().unwrap();
    runtime.block_on(overwritten.put(&name, second.into())).unwrap();
    for db in [&forged, &honest] {
        let error = check("s3://locked/covered", db).unwrap_err();
        assert!(
            error.code() == Code::IntegrityViolation && error.detail().contains("fork"),
            "{error}"
        );
    }
}

#[tokio::test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
async fn a_service_without_conditional_writes_is_refused_by_this_name() {
    let moto = Moto::start();
    let address = start_proxy(moto.options.endpoint.as_ref().unwrap(), |request| {
        request.headers().contains_key("if-none-match").then_some(ProxyFault::Status(501))
    });
    let endpoint = Some(format!("http://{}", address.await));
    let storage =
        ObjectStorage::open("s3://plain", &ObjectStoreOptions { endpoint, ..moto.options.clone() });
    let error = storage.unwrap().put_if_absent("a", "one".into()).await.unwrap_err();
    assert!(
        error.code() == Code::Unsupported && error.detail().contains("If-None-Match"),
        "{error}"
    );
}

#[tokio::test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
async fn each_state_of_a_backup_in_a_bucket_is_restored_and_no_download_remains() {
    let moto = Moto::start();
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(":memory:").unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let first_time = events.insert(("e-1", doc! {})).unwrap().timestamp;
    // A bucket with object lock has versions.
    for (address, has_versions) in [("s3://plain/shop", false), ("s3://locked/shop", true)] {
        let request = BackupRequest {
            retention: &BackupRetention::default(),
            skipped_groups: &[],
            keeps_state: true,
        };
        BlockingBucket::open(address, &moto.options)
            .unwrap()
            .upload_direct_backup(db.database(), request)
            .unwrap();
        events.insert(doc! {}).unwrap();
        let mut tail = BackupTail::new(address, &moto.options, &[]).unwrap();
        assert_eq!(
            (tail.append(db.database()).unwrap(), tail.may_keep_versions()),
            (TailStep::Appended, has_versions)
        );
    }

    // The parent folder is missing, and the caller's thread belongs to a runtime.
    let parent = dir.path().join("restored");
    let restore_at = |address: &str, name: &str, at: Option<Timestamp>| {
        let options = RestoreOptions { at, place: moto.options.clone(), ..Default::default() };
        restore(&Options::new(), address, parent.join(name), &options)
    };
    for (name, at, records) in [("new", None, 2), ("old", Some(first_time), 1)] {
        restore_at("s3://plain/shop", name, at).unwrap();
        assert_eq!(
            Db::open(parent.join(name)).unwrap().collection("events").count().unwrap(),
            records
        );
    }
    for (address, at, cause) in [
        ("s3://plain/other", None, "s3://plain/other"),
        ("s3://plain/shop", Some(Timestamp::from_micros(0)), "did not exist"),
    ] {
        let error = restore_at(address, "none", at).unwrap_err();
        assert!(error.code() == Code::NotFound && error.detail().contains(cause), "{error}");
    }
    let names = std::fs::read_dir(&parent).unwrap().map(|entry| entry.unwrap().file_name());
    let mut names: Vec<_> = names.collect();
    names.sort();
    assert_eq!(names, ["new", "old"]);
}

#[test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
fn a_range_is_read_and_no_version_of_an_archived_object_stays() {
    let mut moto = Moto::start();
    let runtime = Runtime::new().unwrap();
    // A bucket with object lock has versions.
    for address in ["s3://plain/old", "s3://locked/old"] {
        let storage = ObjectStorage::open(address, &moto.options).unwrap();
        runtime.block_on(async {
            storage.put("a/1.1", "an earlier version".into()).await.unwrap();
            storage.put("a/1.1", "0123456789".into()).await.unwrap();
            storage.put("a/1.10", "another object".into()).await.unwrap();
            assert_eq!(storage.get_range("a/1.1", 2..5).await.unwrap(), Some(("234".into(), 10)));
            assert_eq!(storage.get_range("a/1.1", 8..20).await.unwrap(), Some(("89".into(), 10)));
            assert_eq!(storage.get_range("a/1.1", 12..20).await.unwrap().unwrap().0, "");
            assert_eq!(storage.get_range("a/2.1", 0..1).await.unwrap(), None);
            storage.delete_versions("a/1.1").await.unwrap();
            storage.delete_versions("a/1.1").await.unwrap();
            let remaining = storage.list("a").await.unwrap();
            assert_eq!(remaining.iter().map(|it| &it.name).collect::<Vec<_>>(), ["a/1.10"]);
        });
    }
    assert_eq!(moto.versions("locked", "old/a/"), ["old/a/1.10"]);
}

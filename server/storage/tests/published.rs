//! Published checkpoints in a folder, compared with the database that has signed them, and with a forged copy.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests use real files")]

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::thread;

use blockdb::proof::{Checkpoint, Note};
use blockdb::{Code, Db, Options, Timestamp, doc};
use blockdb_storage::{
    ObjectStorage, ObjectStoreOptions, PublishedCheckpoints, RestoreOptions,
    checkpoint_object_name, publish_signed_checkpoint, restore,
};
use tokio::runtime::Runtime;

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy_dir(&from, &to)
        } else {
            assert!(std::fs::copy(&from, &to).is_ok())
        }
    }
}

/// Inserts a record and signs the log.
fn insert_and_sign(db: &Db, key: &str, number: i64) -> String {
    let events = db.collection("events");
    events.insert((key, doc! { "n": number })).unwrap();
    events.checkpoint().unwrap()
}

/// Serves the files of `folder` over HTTP on a loopback address. Its threads end with the process.
fn serve(folder: PathBuf) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}/audit", listener.local_addr().unwrap());
    thread::spawn(move || {
        for stream in listener.incoming() {
            let folder = folder.clone();
            thread::spawn(move || serve_file(&folder, stream.unwrap()));
        }
    });
    address
}

/// Responds to one request.
fn serve_file(folder: &Path, mut stream: TcpStream) {
    let lines = BufReader::new(stream.try_clone().unwrap()).lines().map(Result::unwrap);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    // The client can close a connection without a request.
    let Some(request_line) = head.first() else { return };
    let name = request_line.strip_prefix("GET /audit/").unwrap().split(' ').next().unwrap();
    let (status, content) = match std::fs::read(folder.join(name.replace("%25", "%"))) {
        Ok(content) => ("200 OK", content),
        Err(_) => ("404 Not Found", Vec::new()),
    };
    let length = content.len();
    let head =
        format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n");
    stream.write_all(&[head.as_bytes(), &content].concat()).unwrap();
}

#[test]
fn a_web_server_shows_the_newest_checkpoint_and_a_rolled_back_copy_lacks_it() {
    let dir = tempfile::tempdir().unwrap();
    let [path, older, published_folder] =
        ["data", "older", "audit"].map(|name| dir.path().join(name));
    let address = serve(published_folder.clone());
    let runtime = Runtime::new().unwrap();
    let storage =
        ObjectStorage::open(published_folder.to_str().unwrap(), &ObjectStoreOptions::default())
            .unwrap();
    let publish = |note: &str| runtime.block_on(publish_signed_checkpoint(&storage, note)).unwrap();
    let check = |db: &Db| {
        let published =
            PublishedCheckpoints::list(&address, &ObjectStoreOptions::default()).unwrap();
        // The last argument is the beginning of the path of the files that store the evidence of a conflict.
        published.check(db, None, None, dir.path().join("found"))
    };
    let db = Db::open(&path).unwrap();
    db.create_collection("events", Default::default()).unwrap();
    let first = insert_and_sign(&db, "e-1", 1);
    assert_eq!(check(&db).unwrap_err().code(), Code::NotFound);
    publish(&first);
    let verifier_key = db.verifier_key().unwrap();
    db.close().unwrap();
    copy_dir(&path, &older);

    let db = Db::open(&path).unwrap();
    let reader = Options::new().read_only(true).open(&path).unwrap();
    let second = insert_and_sign(&db, "e-2", 2);
    publish(&second);
    // An earlier checkpoint does not replace the newest one.
    publish(&first);
    let report = check(&db).unwrap();
    assert_eq!((report.checkpoints, report.logs), (1, 1));
    assert!(report.not_checked.iter().any(|what| what.starts_with("earlier")), "{report:?}");
    assert_eq!(check(&reader).unwrap().checkpoints, 1, "the reader was opened before");

    let older_db = Options::new().verifier_key(&verifier_key).open(&older).unwrap();
    assert_eq!(check(&older_db).unwrap_err().code(), Code::IntegrityViolation);
    // A client needs only the text of the checkpoint.
    let events = older_db.collection("events");
    assert!(events.verify_against(&first).is_ok());
    assert_eq!(events.verify_against(&second).unwrap_err().code(), Code::IntegrityViolation);
}

#[test]
fn a_log_must_contain_all_published_checkpoints_and_a_forged_one_is_named_with_both_notes() {
    let dir = tempfile::tempdir().unwrap();
    let [path, forged, published_folder] =
        ["data", "forged", "audit"].map(|name| dir.path().join(name));
    let address = published_folder.to_str().unwrap();
    let runtime = Runtime::new().unwrap();
    let storage = ObjectStorage::open(address, &ObjectStoreOptions::default()).unwrap();
    let publish = |note: &str| runtime.block_on(publish_signed_checkpoint(&storage, note));
    let list = || PublishedCheckpoints::list(address, &ObjectStoreOptions::default());
    assert_eq!(list().unwrap_err().code(), Code::NotFound);

    let db = Db::open(&path).unwrap();
    db.create_collection("events", Default::default()).unwrap();
    let first = insert_and_sign(&db, "e-1", 1);
    assert!(publish(&first).unwrap());
    assert!(!publish(&first).unwrap());
    db.close().unwrap();
    // The forger has the files and the signing key.
    copy_dir(&path, &forged);
    let db = Db::open(&path).unwrap();
    let second = insert_and_sign(&db, "e-2", 2);
    for note in [&second, &insert_and_sign(&db, "e-3", 3)] {
        assert!(publish(note).unwrap());
    }
    let evidence = dir.path().join("found");
    let report = list().unwrap().check(&db, Some("events"), None, &evidence).unwrap();
    assert_eq!((report.checkpoints, report.logs), (3, 1));
    let report = list().unwrap().check(&db, None, None, &evidence).unwrap();
    assert!(report.not_checked.iter().any(|what| what.starts_with("_system")), "{report:?}");

    let forged = Db::open(&forged).unwrap();
    let check = || list().unwrap().check(&forged, None, None, &evidence).unwrap_err();
    assert_eq!(check().code(), Code::IntegrityViolation, "it was rolled back");
    let forged_note = insert_and_sign(&forged, "e-2", -2);
    assert_eq!(publish(&forged_note).unwrap_err().code(), Code::IntegrityViolation);
    insert_and_sign(&forged, "e-3", -3);
    let newest = insert_and_sign(&forged, "e-4", -4);
    let error = check();
    let size: u64 = second.lines().nth(1).unwrap().parse().unwrap();
    assert_eq!(error.code(), Code::IntegrityViolation);
    assert!(error.to_string().contains(&format!("{size:020}.checkpoint")), "{error}");
    let files = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
    let evidence = files.filter(|path| path.to_string_lossy().contains("found.evidence"));
    let evidence: Vec<String> =
        evidence.map(|path| std::fs::read_to_string(path).unwrap()).collect();
    let has_both = |text: &String| text.contains(&second) && text.contains(&newest);
    assert!(evidence.iter().any(has_both), "{evidence:?}");
}

/// Responds to requests for a bucket with `respond`, which gets the path with the query. Returns the options for this
/// service.
fn mock_s3(respond: impl Fn(&str) -> (u16, String) + Send + 'static) -> ObjectStoreOptions {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = Some(format!("http://{}", listener.local_addr().unwrap()));
    thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(stream.try_clone().unwrap()).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let Some(request_line) = head.first() else { continue };
            let (status, content) = respond(request_line.split(' ').nth(1).unwrap());
            let fields =
                "etag: \"1\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\nconnection: close";
            let length = content.len();
            write!(
                stream,
                "HTTP/1.1 {status} X\r\n{fields}\r\ncontent-length: {length}\r\n\r\n{content}"
            )
            .unwrap();
        }
    });
    let access_key_id = Some("key".to_owned());
    let secret_access_key = Some("secret".to_owned());
    ObjectStoreOptions {
        endpoint,
        access_key_id,
        secret_access_key,
        ..ObjectStoreOptions::default()
    }
}

#[test]
fn a_bucket_that_refuses_the_credentials_or_a_request_gives_an_error_that_is_not_retryable() {
    let dir = tempfile::tempdir().unwrap();
    let runtime = Runtime::new().unwrap();
    for (status, code) in [(403, "AccessDenied"), (401, "Unauthorized"), (400, "ExpiredToken")] {
        let storage_options =
            mock_s3(move |_| (status, format!("<Error><Code>{code}</Code></Error>")));
        let bucket = ObjectStorage::open("s3://backups/shop", &storage_options).unwrap();
        let options =
            RestoreOptions { place: storage_options.clone(), ..RestoreOptions::default() };
        for result in [
            restore(&Options::new(), "s3://backups/shop", dir.path().join("new"), &options)
                .map(drop),
            PublishedCheckpoints::list("s3://audit", &storage_options).map(drop),
            runtime.block_on(bucket.list("")).map(drop),
            runtime.block_on(bucket.get("a")).map(drop),
            runtime.block_on(bucket.put_if_absent("a", "".into())).map(drop),
            runtime.block_on(bucket.delete("a")),
        ] {
            let error = result.unwrap_err();
            assert_eq!(error.code(), Code::PermissionDenied, "{error}");
            assert!(!error.retryable() && error.detail().contains(code), "{error}");
        }
    }
}

#[test]
fn a_restore_refuses_its_arguments_before_it_asks_the_bucket() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let new = dir.path().join("new");
    Db::open(&data).unwrap().close().unwrap();
    // A request would end the restore with `permission_denied`.
    let storage_options = mock_s3(|_| (403, String::new()));
    for (target, at, expected_message) in [
        (data.as_path(), None, "there is a database"),
        (dir.path(), None, "is not empty"),
        (Path::new("http://127.0.0.1:1"), None, "is not a folder"),
        (new.as_path(), Some(Timestamp::from_micros(0)), "both given"),
    ] {
        let options =
            RestoreOptions { blocks: &[("events", 0)], at, place: storage_options.clone() };
        let error = restore(&Options::new(), "s3://backups/shop", target, &options).unwrap_err();
        assert!(
            error.code() == Code::InvalidArgument && error.detail().contains(expected_message),
            "{error}"
        );
    }
}

#[test]
fn versions_on_later_pages_are_compared_and_a_list_that_is_refused_or_missing_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    db.create_collection("events", Default::default()).unwrap();
    let first = insert_and_sign(&db, "e-1", 1);
    let second = insert_and_sign(&db, "e-2", 2);
    let name = checkpoint_object_name(
        &Checkpoint::parse_text(Note::parse(&second).unwrap().text()).unwrap(),
    );
    let check = |options: ObjectStoreOptions| {
        PublishedCheckpoints::list("s3://audit", &options)?.check(
            &db,
            None,
            None,
            dir.path().join("found"),
        )
    };

    let key = name.clone();
    let note = second.clone();
    let paged_service = mock_s3(move |path| {
        let page = |id: &str, trailer: &str| {
            let version = format!("<Version><Key>{key}</Key><VersionId>{id}</VersionId></Version>");
            (200, format!("<ListVersionsResult>{version}{trailer}</ListVersionsResult>"))
        };
        let next = format!(
            "<NextKeyMarker>{key}</NextKeyMarker><NextVersionIdMarker>new</NextVersionIdMarker>"
        );
        match path.rsplit(['?', '&']).next().unwrap() {
            "prefix=" => page("new", &format!("<IsTruncated>true</IsTruncated>{next}")),
            "version-id-marker=new" => page("old", "<IsTruncated>false</IsTruncated>"),
            "versionId=new" => (200, note.clone()),
            "versionId=old" => (200, first.clone()),
            _ => (404, String::new()),
        }
    });
    assert_eq!(check(paged_service).unwrap_err().code(), Code::IntegrityViolation);

    let error = check(mock_s3(|_| (403, "<Error><Code>AccessDenied</Code></Error>".to_owned())));
    let error = error.unwrap_err();
    assert!(
        error.code() == Code::PermissionDenied && error.detail().contains("s3:ListBucketVersions"),
        "{error}"
    );

    let unversioned_service = mock_s3(move |path| match path.split_once('?') {
        Some((_, query)) if query.starts_with("versions") => (501, String::new()),
        Some(_) => {
            let metadata = "<LastModified>2026-01-01T00:00:00Z</LastModified><Size>1</Size>";
            (
                200,
                format!(
                    "<ListBucketResult><Contents><Key>{name}</Key>{metadata}</Contents></ListBucketResult>"
                ),
            )
        }
        None => (200, second.clone()),
    });
    let report = check(unversioned_service).unwrap();
    assert_eq!(report.checkpoints, 1);
    assert!(report.not_checked.iter().any(|what| what.contains("versions")), "{report:?}");
}

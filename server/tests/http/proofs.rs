//! Data for verifying a collection without trusting the server: receipts, consistency proofs, tiles and verification
//! reports.

use std::io::Read;
use std::path::Path;

use blockdb::doc;
use blockdb::proof::{CheckOptions, RECEIPT_MEDIA_TYPE, VerifierKeys};
use flate2::read::GzDecoder;
use serde_json::json;

use crate::serving::TestServer;

#[test]
fn a_receipt_from_the_server_holds_offline() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert(("a b", doc! { "n": 1 })).unwrap();
    let earlier_checkpoint = server.get("/v1/collections/events/checkpoint");
    let size: u64 = earlier_checkpoint.text().lines().nth(1).unwrap().parse().unwrap();
    events.insert(("later", doc! {})).unwrap();
    let keys = VerifierKeys::parse(server.get("/v1/verifier-key").text()).unwrap();
    let path = format!("/v1/collections/events/records/later/receipt?since_size={size}&block=true");
    let receipt = server.get(&path);
    let options = CheckOptions { since: Some(earlier_checkpoint.text()), ..Default::default() };
    let checked = blockdb::check_with(&receipt.body, &keys, options).unwrap();
    // "ahead" means that the receipt's checkpoint extends the earlier one.
    assert_eq!((&*checked.record.key, checked.since), ("later", Some("ahead")));
    assert!(checked.block.is_some());
    let receipt = server.get("/v1/collections/events/records/a%20b/receipt");
    assert_eq!(blockdb::check(&receipt.body, &keys).unwrap().record.key, "a b");
    let missing = server.get("/v1/collections/events/records/nothing/receipt");
    assert_eq!(missing.expect_problem(404).0, "not_found");
}

#[test]
fn a_receipt_has_its_own_media_type_for_clients_that_ask_for_it() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert(("a", doc! {})).unwrap();
    let path = "/v1/collections/events/records/a/receipt";
    let response = server.get_with_accept(path, RECEIPT_MEDIA_TYPE);
    assert_eq!((response.status, response.header("content-type")), (200, Some(RECEIPT_MEDIA_TYPE)));
    assert_eq!(server.get(path).header("content-type"), Some("application/cbor"));
}

#[test]
fn evidence_is_an_attachment_with_the_whole_records_that_find_returns() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert_many((0..5).map(|n| (format!("e-{n}"), doc! { "n": n }))).unwrap();
    let path = "/v1/collections/events/evidence";
    let evidence_file =
        server.post(path, r#"{"filter": {"n": {"$lt": 4}}, "sort": "-n", "limit": 2}"#);
    assert_eq!(evidence_file.status, 200);
    assert!(evidence_file.header("content-disposition").unwrap().starts_with("attachment"));
    let keys = VerifierKeys::parse(server.get("/v1/verifier-key").text()).unwrap();
    let checked =
        blockdb_evidence::check(&evidence_file.body, &keys, CheckOptions::default()).unwrap();
    let found: Vec<_> = checked.findings.records.iter().map(|it| &it.record.key).collect();
    assert_eq!(found, ["e-3", "e-2"]);
    // The HTML around the data is the page that BlockDB writes.
    assert!(checked.is_page_known);
    let auditor_file = server.get("/v1/auditor-file");
    events.insert(("later", doc! { "n": 5 })).unwrap();
    let evidence_with_key =
        server.post(path, &json!({ "verifier_key": auditor_file.text() }).to_string());
    let keys = VerifierKeys::parse(auditor_file.text()).unwrap();
    blockdb_evidence::check(&evidence_with_key.body, &keys, CheckOptions::default()).unwrap();
    assert_eq!(server.post(path, r#"{"filter": {"n": 9}}"#).expect_problem(404).0, "not_found");
    assert!(server.post(path, r#"{"fields": ["n"]}"#).expect_problem(400).1.contains("`fields`"));
}

#[test]
fn a_period_file_is_streamed_for_the_file_of_its_reader() {
    // A period file proves all records of a time range. The auditor's file has the keys that its reader trusts.
    let (server, events) = TestServer::start_with_events_collection();
    let auditor_file = server.get("/v1/auditor-file");
    events.insert_many(vec![doc! {}; 5001]).unwrap();
    let path = "/v1/collections/events/period";
    let body =
        json!({ "since": "2020-01-01", "until": "now", "verifier_key": auditor_file.text() })
            .to_string();
    let period_file = server.post(path, &body);
    assert!(period_file.header("content-disposition").unwrap().contains("events.period"));
    let keys = VerifierKeys::parse(auditor_file.text()).unwrap();
    let period_reader = blockdb_evidence::PeriodReader::open(&period_file.body[..], &keys).unwrap();
    let checked =
        period_reader.assess(&blockdb::proof::Reader::new(&keys), Default::default()).unwrap();
    // Green means that everything is proven, without a warning.
    assert!(checked.assessment.is_green(), "{:?}", checked.assessment);
    assert_eq!(checked.verdict.period.count, 5001);

    for invalid_body in [
        "{}",
        r#"{"since": "March"}"#,
        r#"{"since": "1d", "filter": {"n": 1}}"#,
        r#"{"since": "1d", "limit": 1}"#,
    ] {
        assert_eq!(server.post(path, invalid_body).expect_problem(400).0, "invalid_argument");
    }
    assert_eq!(server.post("/v1/collections/missing/period", &body).status, 404);
    let page = server.post("/v1/collections/events/evidence", r#"{"until": "2020-01-01"}"#);
    assert_eq!(page.header("blockdb-records"), Some("0"));
}

#[test]
fn blocks_and_consistency_proofs_are_returned() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert(doc! {}).unwrap();
    let sealed = server.post("/v1/collections/events/seal", "").expect_json(200);
    let id = sealed["block"]["id"].as_u64().unwrap();
    let block = server.get(&format!("/v1/collections/events/blocks/{id}")).expect_json(200);
    assert_eq!(block, sealed["block"]);
    let missing_block = server.get(&format!("/v1/collections/events/blocks/{}", id + 1));
    assert_eq!(missing_block.expect_problem(404).0, "not_found");
    let consistency =
        server.get("/v1/collections/events/consistency?from_size=1&to_size=3").expect_json(200);
    let proof = events.consistency(1, 3).unwrap();
    assert_eq!(consistency["path"].as_array().unwrap().len(), proof.path.len());
    let problem = server.get("/v1/collections/events/consistency?from_size=1").expect_problem(400);
    assert!(problem.1.contains("to_size"));
}

#[test]
fn every_exported_file_is_served_byte_for_byte() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert_many((0..600).map(|n| doc! { "n": n })).unwrap();
    let folder = tempfile::tempdir().unwrap();
    events.export_tlog(folder.path(), &|_, _| {}).unwrap();
    let mut files = Vec::new();
    list_files_recursively(folder.path(), &mut files);
    assert!(files.len() > 6);
    for file in files {
        let name = file.strip_prefix(folder.path()).unwrap().to_str().unwrap();
        // Only tiles of a log name are immutable. A collection name can belong to another log later.
        for (log_name, is_immutable) in [("events", false), ("events~1", name.starts_with("tile"))]
        {
            let response = server.get(&format!("/v1/collections/{log_name}/tlog/{name}"));
            assert_eq!(response.status, 200, "{name}");
            assert!(response.body == read_file(&file), "{name}");
            let cache_control = response.header("cache-control").unwrap();
            assert_eq!(
                cache_control.contains("immutable"),
                is_immutable,
                "{log_name} {name}: {cache_control}"
            );
        }
    }
    assert_eq!(server.get("/v1/collections/events~2/tlog/checkpoint").status, 404);
    for invalid_tile in ["0/003", "entries/003", "2/000", "0/000.p/0", "0/0", "x/000"] {
        let response = server.get(&format!("/v1/collections/events/tlog/tile/{invalid_tile}"));
        assert!(matches!(response.status, 400 | 404), "{invalid_tile}: {}", response.status);
    }
}

#[test]
fn a_log_that_has_ended_is_not_found_under_its_name() {
    let (server, events) = TestServer::start_with_events_collection();
    let status = |log: &str| server.get(&format!("/v1/collections/{log}/tlog/checkpoint")).status;
    events.insert(doc! {}).unwrap();
    events.checkpoint().unwrap();
    assert_eq!(status("events~1"), 200);
    server.db.drop_collection("events", false).unwrap();
    server.db.create_collection("events", Default::default()).unwrap();
    events.insert(doc! {}).unwrap();
    events.checkpoint().unwrap();
    assert_eq!((status("events~1"), status("events~2"), status("events")), (404, 200, 200));
}

#[test]
fn leaves_are_compressed_and_hashes_are_not() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert_many((0..300).map(|n| doc! { "n": n })).unwrap();
    events.checkpoint().unwrap();
    let tile = |path: &str, headers: &[(&str, &str)]| {
        let path = format!("/v1/collections/events/tlog/tile/{path}");
        server.send("GET", &path, headers, b"")
    };
    let gzip = [("accept-encoding", "gzip")];
    let plain = tile("entries/000", &[]);
    let compressed = tile("entries/000", &gzip);
    assert_eq!((plain.status, compressed.header("content-encoding")), (200, Some("gzip")));
    assert!(compressed.body.len() < plain.body.len());
    let mut leaves = Vec::new();
    GzDecoder::new(&*compressed.body).read_to_end(&mut leaves).unwrap();
    assert!(leaves == plain.body);
    let hashes = tile("0/000", &gzip);
    assert_eq!((hashes.status, hashes.header("content-encoding")), (200, None));
}

#[allow(clippy::disallowed_methods, reason = "reads what the export wrote")]
fn list_files_recursively(folder: &Path, files: &mut Vec<std::path::PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { list_files_recursively(&path, files) } else { files.push(path) }
    }
}

#[allow(clippy::disallowed_methods, reason = "reads what the export wrote")]
fn read_file(file: &Path) -> Vec<u8> {
    std::fs::read(file).unwrap()
}

#[test]
fn a_verification_reports_how_much_it_read() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert(doc! {}).unwrap();
    let report = server.post("/v1/verify", "").expect_json(200);
    assert_eq!(report["faults"], json!([]));
    let earlier_checkpoint = events.checkpoint().unwrap();
    let body = json!({ "against": earlier_checkpoint }).to_string();
    let report = server.post("/v1/collections/events/verify", &body).expect_json(200);
    assert_eq!(
        (&report["faults"], &report["collections"][0]["name"]),
        (&json!([]), &json!("events"))
    );
    assert_eq!(report["assessment"]["standing"], "claimed", "an HTTP client has checked nothing");
    let problem = server.post("/v1/verify", r#"{"expect": "%"}"#).expect_problem(400);
    assert!(problem.1.contains("expect"));
}

//! Calls each operation of the catalogue with each built-in role, over HTTP and over gRPC.

use std::collections::BTreeMap;
use std::io::Read;

use blockdb::api::catalogue::{OPERATIONS, Operation};
use blockdb::api::witness::store_cosignatures;
use blockdb::internals::access::BUILT_IN_ROLES;
use blockdb::proof::{Note, VerifierKey, WitnessKey};
use blockdb::unstable::collections::ImportProfile;
use blockdb::{
    Aggregate, ArchiveOptions, Code, Db, EraseOptions, IndexOptions, OperationList, Result, doc,
};
use serde_json::{Value, json};

use crate::auth_fixture::add_master_key;
use crate::serving::TestServer;

/// The expected permissions. The columns are the roles reader, writer, auditor, operator, admin and eraser. A missing
/// row or cell fails the test.
const EXPECTED_PERMISSIONS: &str = "
database.create_collection    - + - - - -
database.collections          + + + + + +
database.drop_collection      - - - - - +
database.erase_subject        - - - - - +
database.export_subject       + + + - - -
database.expire               - - - - - +
database.archive              - - - - - +
database.erasures             - - - + - +
database.run                  + + + + + +
database.begin                + + + + + +
database.changes              + + + - - -
database.watch                + + + - - -
database.verify               - - + - - -
database.stats                - - - + - -
database.backup               - - - + - -
database.encryption           - - - + - -
database.encrypt              - - - + - -
database.rotate_master_key    - - - + - -
database.verifier_key         + + + + + +
collection.insert             - + - - - -
collection.put                - + - - - -
collection.insert_many        - + - - - -
collection.get                + + + - - -
collection.get_many           + + + - - -
collection.history            + + + - - -
collection.scan               + + + - - -
collection.find               + + + - - -
collection.page               + + + - - -
collection.explain            + + + - - -
collection.count              + + + - - -
collection.aggregate          + + + - - -
collection.changes            + + + - - -
collection.watch              + + + - - -
collection.seal               - + - - - -
collection.block              + + + - - -
collection.checkpoint         + + + - - -
collection.prove              + + + - - -
collection.consistency        + + + - - -
collection.ask_witnesses      - - - + - -
collection.get_verified       + + + - - -
collection.scan_verified      + + + - - -
collection.prove_find         + + + - - -
collection.find_verified      + + + - - -
collection.count_verified     + + + - - -
collection.make_provable      - + - + - -
collection.verify_against     + + + - - -
collection.describe           + + + + + +
collection.stats              + + + + + +
collection.configure          - - - + - -
collection.set_schema         - - - + - -
collection.create_index       - + - - - -
collection.drop_index         - - - + - -
collection.indexes            + + + + + +
collection.erase              - - - - - +
collection.hold               - - - + - -
collection.release            - - - - - -
collection.holds              - - + + - -
collection.due                + + + + + +
collection.export_tlog        + + + - - -
transaction.insert            - + - - - -
transaction.put               - + - - - -
transaction.get               + + + - - -
transaction.scan              + + + - - -
transaction.find              + + + - - -
transaction.count             + + + - - -
transaction.aggregate         + + + - - -
transaction.commit            + + + + + +
transaction.rollback          + + + + + +
";

pub fn parse_permission_table(table: &'static str) -> BTreeMap<&'static str, Vec<bool>> {
    let rows = table.trim().lines().map(|line| {
        let mut words = line.split_whitespace();
        let name = words.next().unwrap();
        let cells: Vec<bool> = words.map(|cell| cell == "+").collect();
        assert_eq!(cells.len(), BUILT_IN_ROLES.len(), "{name} needs a result for each role");
        (name, cells)
    });
    rows.collect()
}

/// Why the tests erase records.
const ERASURE_REASON: &str = "request 17";

fn qualified_name(operation: &Operation) -> String {
    format!("{:?}.{}", operation.on, operation.name).to_lowercase()
}

/// Returns a new name on each call.
pub fn unique_name(prefix: &str) -> String {
    use std::sync::atomic::{AtomicU32, Ordering};
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("{prefix}-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// A checkpoint that a witness has signed, and the key of the witness.
fn cosigned_checkpoint(server: &TestServer) -> (String, VerifierKey) {
    let key = WitnessKey::from_seed("w1.example", &[1; 32]).unwrap();
    let mut note = Note::parse(&server.db.collection("events").checkpoint().unwrap()).unwrap();
    let [cosignature, _] = key.cosign(note.text(), 1_767_225_600).unwrap();
    note.add_or_replace_signature(cosignature).unwrap();
    let [verifier, _] = key.verifiers();
    (note.to_string(), verifier)
}

/// Calls an operation through a gRPC client.
fn call_over_grpc(server: &TestServer, db: &Db, operation: &Operation) -> Result<()> {
    let events = db.collection("events");
    let match_all = || blockdb::Object::new();
    match qualified_name(operation).as_str() {
        "database.create_collection" => {
            db.create_collection(&unique_name("new"), Default::default()).map(drop)
        }
        "database.collections" => db.collections("").map(drop),
        "database.drop_collection" => {
            let name = unique_name("dropped");
            server.db.create_collection(&name, Default::default()).unwrap();
            db.drop_collection(&name, false).map(drop)
        }
        "database.erase_subject" => db.erase_subject("nobody", ERASURE_REASON).map(drop),
        "database.export_subject" => db.export_subject("nobody", &Default::default()).map(drop),
        "database.expire" => db.expire(true).map(drop),
        // The database has no archive. Only a caller with the permission gets this error.
        "database.archive" => {
            match db.archive(&ArchiveOptions { clean: true, ..Default::default() }) {
                Err(error) if error.code() == Code::PreconditionFailed => Ok(()),
                other => other.map(drop),
            }
        }
        "database.run" => db.run(&OperationList::default(), Default::default()).map(drop),
        "database.begin" => db.begin(Default::default()).map(drop),
        "database.changes" => db.changes("", None)?.try_for_each(|event| event.map(drop)),
        "database.watch" => db.watch("", None).map(drop),
        "database.verify" => db.verify_as_given(&Default::default(), &|_, _| {}).map(drop),
        "database.stats" => db.stats().map(drop),
        "database.backup" => db.backup(server.dir().join(unique_name("backup"))).map(drop),
        "database.erasures" => db.erasures().map(drop),
        "database.encryption" => db.encryption().map(drop),
        "database.encrypt" => db.encrypt().map(drop),
        "database.rotate_master_key" => {
            add_master_key(server.dir());
            db.rotate_master_key().map(drop)
        }
        "database.verifier_key" => db.verifier_key().map(drop),
        "collection.insert" => events.insert(doc! {}).map(drop),
        "collection.put" => events.put("e-1", doc! {}, None).map(drop),
        "collection.insert_many" => events.insert_many([doc! {}]).map(drop),
        "collection.get" => events.get("e-1").map(drop),
        "collection.get_many" => events.get_many(&["e-1"]).map(drop),
        "collection.history" => events.history("e-1").map(drop),
        "collection.scan" => events.scan(..).all().map(drop),
        "collection.find" => {
            events.find(match_all())?.iter()?.try_for_each(|record| record.map(drop))
        }
        "collection.page" => events.find(match_all())?.page(1, None).map(drop),
        "collection.explain" => events.find(match_all())?.explain().map(drop),
        "collection.count" => events.count().map(drop),
        "collection.aggregate" => events.aggregate(&Aggregate::new()).map(drop),
        "collection.changes" => {
            events.revisions(None, None)?.try_for_each(|record| record.map(drop))
        }
        "collection.watch" => events.watch(None).map(drop),
        "collection.seal" => events.seal().map(drop),
        "collection.block" => events.block(0).map(drop),
        "collection.checkpoint" => events.checkpoint().map(drop),
        "collection.prove" => events.prove("e-1").map(drop),
        "collection.consistency" => events.consistency(1, 2).map(drop),
        // The caller also needs the right to read the checkpoint.
        "collection.ask_witnesses" => {
            let (note, witness) = cosigned_checkpoint(server);
            store_cosignatures(&events, &note, &[witness], 1).map(drop)
        }
        "collection.get_verified" => events.get_verified("e-1").map(drop),
        "collection.scan_verified" => {
            events.scan_verified(None, None)?.try_for_each(|record| record.map(drop))
        }
        "collection.prove_find" => events.prove_find(match_all(), &Default::default()).map(drop),
        "collection.find_verified" => {
            events.find_verified(doc! { "$key": "e-1" }, Default::default()).map(drop)
        }
        "collection.count_verified" => events.count_verified(doc! { "n": 1 }, None).map(drop),
        "collection.make_provable" => events.make_provable("proven", None).map(drop),
        "collection.verify_against" => {
            let note = server.db.collection("events").checkpoint().unwrap();
            events.verify_against(&note).map(drop)
        }
        "collection.describe" => events.describe().map(drop),
        "collection.stats" => events.stats().map(drop),
        "collection.configure" => events.configure(&[]).map(drop),
        "collection.set_schema" => events.set_schema(&doc! { "type": "object" }).map(drop),
        "collection.create_index" => {
            let index = unique_name("index");
            events.create_index(&index, &["n"], IndexOptions::default()).map(drop)
        }
        "collection.drop_index" => {
            let index = unique_name("index");
            let local_events = server.db.collection("events");
            local_events.create_index(&index, &["n"], IndexOptions::default()).unwrap();
            let drop_result = events.drop_index(&index);
            // Delete the index if the call was refused, because the number of indexes is limited.
            let _ = local_events.drop_index(&index);
            drop_result
        }
        "collection.indexes" => events.indexes().map(drop),
        "collection.erase" => {
            let key = unique_name("erased");
            server.db.collection("events").insert((&*key, doc! {})).unwrap();
            let options =
                EraseOptions { reason: ERASURE_REASON.to_owned(), ..EraseOptions::default() };
            events.erase(&[key.as_str()], &options).map(drop)
        }
        "collection.hold" => events.hold(&unique_name("hold"), &["held"], None),
        "collection.release" => {
            let hold = unique_name("hold");
            server.db.collection("events").hold(&hold, &["held"], None).unwrap();
            events.release(&hold)
        }
        "collection.holds" => events.holds().map(drop),
        "collection.due" => events.due(0).map(drop),
        "collection.export_tlog" => {
            events.export_tlog(server.dir().join(unique_name("tlog")), &|_, _| {}).map(drop)
        }
        name => {
            let transaction = db.begin(Default::default())?;
            let events = transaction.collection("events");
            match name {
                "transaction.insert" => events.insert(doc! {}).map(drop),
                "transaction.put" => events.put("e-1", doc! {}, None).map(drop),
                "transaction.get" => events.get("e-1").map(drop),
                "transaction.scan" => events.scan(..)?.try_for_each(|record| record.map(drop)),
                "transaction.find" => {
                    events.find(match_all())?.iter()?.try_for_each(|record| record.map(drop))
                }
                "transaction.count" => events.find(match_all())?.count().map(drop),
                "transaction.aggregate" => events.aggregate(&Aggregate::new()).map(drop),
                "transaction.commit" => return transaction.commit().map(drop),
                "transaction.rollback" => Ok(()),
                other => panic!("the test does not call {other}"),
            }?;
            transaction.rollback();
            Ok(())
        }
    }
}

/// Calls an operation over HTTP and returns the status; `None` if the operation has no route.
fn call_over_http(server: &TestServer, token: &str, operation: &Operation) -> Option<u16> {
    let (method, route) = operation.http?.split_once(' ').unwrap();
    let headers = format!("authorization: Bearer {token}\r\ncontent-type: application/json\r\n");
    let local_events = server.db.collection("events");
    let mut path = format!("/v1{route}");
    let mut headers = headers;
    let name = qualified_name(operation);
    let mut collection = "events".to_owned();
    let body = match name.as_str() {
        "database.create_collection" => json!({ "name": unique_name("new") }),
        "database.drop_collection" => {
            collection = unique_name("dropped");
            server.db.create_collection(&collection, Default::default()).unwrap();
            Value::Null
        }
        "database.erase_subject" => json!({ "subject": "nobody", "reason": ERASURE_REASON }),
        "database.export_subject" => json!({ "subject": "nobody" }),
        "database.expire" => json!({ "confirm": true }),
        "database.archive" => json!({ "clean": true }),
        "database.run" => json!([]),
        "database.backup" => json!({ "folder": server.dir().join(unique_name("backup")) }),
        "database.rotate_master_key" => {
            add_master_key(server.dir());
            Value::Null
        }
        "database.watch" | "collection.watch" => {
            headers += "accept: text/event-stream\r\n";
            Value::Null
        }
        "collection.insert" => json!({ "document": {} }),
        "collection.insert_many" => {
            headers = headers.replace("application/json", "application/x-ndjson");
            json!({ "document": {} })
        }
        "collection.put" => json!({ "n": 2 }),
        "collection.get_many" => {
            path += "?key=e-1";
            Value::Null
        }
        "collection.find" | "collection.page" => json!({}),
        "collection.prove_find" => json!({ "filter": {} }),
        "collection.make_provable" => {
            path = path.replace("{index}", "proven");
            json!({})
        }
        "collection.explain" => json!({ "explain": true }),
        "collection.count" | "collection.aggregate" | "collection.configure" => json!({}),
        "collection.consistency" => {
            path += "?from_size=1&to_size=2";
            Value::Null
        }
        "collection.ask_witnesses" => {
            let (note, witness) = cosigned_checkpoint(server);
            json!({ "note": note, "witnesses": witness.to_string(), "witnesses_min": 1 })
        }
        "collection.set_schema" => json!({ "type": "object" }),
        "collection.create_index" => json!({ "name": unique_name("index"), "fields": ["n"] }),
        "collection.drop_index" => {
            local_events.create_index("gone", &["n"], IndexOptions::default()).unwrap();
            Value::Null
        }
        "collection.erase" => {
            let key = unique_name("erased");
            local_events.insert((&*key, doc! {})).unwrap();
            json!({ "keys": [key], "reason": ERASURE_REASON })
        }
        "collection.hold" => json!({ "name": unique_name("hold"), "keys": ["held"] }),
        "collection.release" => {
            let hold = unique_name("hold");
            local_events.hold(&hold, &["held"], None).unwrap();
            path = path.replace("{hold}", &hold);
            Value::Null
        }
        "transaction.insert" => json!([{ "op": "insert", "collection": "events", "document": {} }]),
        "transaction.put" => {
            json!([{ "op": "put", "collection": "events", "key": "e-1", "document": {} }])
        }
        "transaction.get" => json!([{ "op": "get", "collection": "events", "key": "e-1" }]),
        "transaction.scan" | "transaction.find" | "transaction.count" | "transaction.aggregate" => {
            json!([{ "op": operation.name, "collection": "events" }])
        }
        _ => Value::Null,
    };
    let mut transaction = None;
    if route.contains("{id}") {
        let (status, mut response) =
            server.send_raw_request("POST", "/v1/transactions/begin", &headers, "");
        assert_eq!(status, 201);
        let mut text = String::new();
        response.read_to_string(&mut text).unwrap();
        let id = text.split("\"transaction\":\"").nth(1).unwrap().split('"').next().unwrap();
        path = path.replace("{id}", id);
        transaction = Some(id.to_owned());
    }
    let values = [("{collection}", collection.as_str()), ("{key}", "e-1"), ("{block}", "0")];
    let path = values.iter().fold(path, |path, (name, value)| path.replace(name, value));
    let path = path.replace("{index}", "gone");
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (status, _) = server.send_raw_request(method, &path, &headers, &body);
    if name == "collection.drop_index" {
        let _ = local_events.drop_index("gone");
    }
    if let Some(id) = transaction {
        // Otherwise its locks would delay later calls until its lease runs out.
        let _ = server.send_raw_request(
            "POST",
            &format!("/v1/transactions/{id}/rollback"),
            &headers,
            "",
        );
    }
    Some(status)
}

#[test]
#[allow(clippy::disallowed_methods, reason = "a file of the operator's, not the database's")]
fn every_operation_is_allowed_to_the_roles_that_have_its_permission_and_to_no_others() {
    let server = TestServer::with_master_key();
    let events = server.db.collection("events");
    events.create_index("proven", &["n"], IndexOptions::default()).unwrap();
    events.make_provable("proven", None).unwrap();
    let expected = parse_permission_table(EXPECTED_PERMISSIONS);
    let mut mismatches = Vec::new();
    for (column, (role, _, _)) in BUILT_IN_ROLES.iter().enumerate() {
        let token = server.issue_role_token(&format!("the-{role}"), role, "*");
        let db = server.connect_with_token(&token).unwrap();
        for operation in OPERATIONS {
            let name = qualified_name(operation);
            let row = expected.get(name.as_str());
            let is_allowed = row.unwrap_or_else(|| panic!("{name} has no expected result"))[column];
            // Some operations are offered over HTTP only.
            let has_grpc_method = operation.grpc.is_some();
            let key_file = server.dir().join("master.key");
            let master_keys = std::fs::read(&key_file).unwrap();
            let grpc_result =
                if has_grpc_method { call_over_grpc(&server, &db, operation) } else { Ok(()) };
            let is_refused =
                grpc_result.as_ref().is_err_and(|e| e.code() == Code::PermissionDenied);
            if has_grpc_method && (is_refused == is_allowed || (is_allowed && grpc_result.is_err()))
            {
                mismatches.push(format!("{role} {name}: {grpc_result:?}"));
            }
            let status = call_over_http(&server, &token, operation);
            let has_passed = |status| status < 400 || (name == "database.archive" && status == 412);
            if status.is_some_and(|status| has_passed(status) != is_allowed) {
                mismatches.push(format!("{role} {name} over HTTP: {status:?}"));
            }
            // A refused rotation leaves a new master key that is not in use, which `encrypt` refuses.
            if !is_allowed {
                std::fs::write(&key_file, master_keys).unwrap();
            }
        }
        // The server checks each operation of a list separately.
        let mut operations = OperationList::default();
        operations.get("events", "e-1");
        let may_read = expected["collection.get"][column];
        assert_eq!(
            db.run(&operations, Default::default()).is_ok(),
            may_read,
            "{role} reads in a list"
        );
        operations.insert("events", doc! {});
        let may_write = expected["collection.insert"][column];
        assert_eq!(
            db.run(&operations, Default::default()).is_ok(),
            may_write,
            "{role} writes in a list"
        );
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    assert_eq!(expected.len(), OPERATIONS.len(), "rows without an operation");
}

#[test]
fn only_writers_change_an_import_profile_and_see_its_secret() {
    let server = TestServer::with_master_key();
    let connect = |role: &str| {
        server
            .connect_with_token(&server.issue_role_token(
                &format!("an-importing-{role}"),
                role,
                "*",
            ))
            .unwrap()
    };
    let writer_collection =
        connect("writer").create_collection("bank", Default::default()).unwrap();
    let reader_collection = connect("reader").collection("bank");
    let profile = ImportProfile { text: "{}".into(), secret: "secret".into() };
    let error = reader_collection.swap_import_profile(String::new(), profile.clone()).unwrap_err();
    assert_eq!(error.code(), Code::PermissionDenied);
    assert_eq!(
        writer_collection.swap_import_profile(String::new(), profile.clone()).unwrap(),
        profile
    );
    assert_eq!(
        reader_collection.import_profile().unwrap(),
        ImportProfile { secret: String::new(), ..profile }
    );
}

//! Long lists of collections and tokens, and long reports, arrive whole at gRPC clients that accept messages of up to
//! 4 MiB, which is their default. `message_sizes.rs` tests lists of records.

use blockdb::internals::access::{AccessRequest, AccessResult, CollectionPattern, NewToken};
use blockdb::{
    CollectionInfo, CollectionOptions, ConnectOptions, Db, Durability, Options, VerifyOptions,
    VerifyReport, doc,
};
use blockdb_proto::v1;
use tonic::{Code, Request};

use crate::serving::TestServer;

#[test]
fn thousands_of_collections_arrive_whole_with_the_default_limit() {
    let folder = tempfile::tempdir().unwrap();
    // Thousands of syncs would take most of the time of this test.
    let options = Options::new().durability(Durability::None);
    let db = options.open(folder.path().join("data")).unwrap();
    let names: Vec<String> = (0..2000).map(|n| format!("{n:04}{}", "c".repeat(100))).collect();
    for name in &names {
        let options = CollectionOptions::new().set("description", "d".repeat(2000));
        db.create_collection(name, options).unwrap();
    }
    let server = TestServer::start_grpc(db.clone());
    let request = |in_parts: bool, cursor: Option<String>| {
        let prefix = String::new();
        v1::ListCollectionsRequest { prefix, in_parts, cursor }
    };
    let mut client = server.grpc_client();
    server.block_on(async {
        let mut found = Vec::new();
        let mut part_count = 0;
        let mut cursor = None;
        loop {
            let part = client.list_collections(request(true, cursor)).await.unwrap().into_inner();
            let infos = part.json.iter().map(|json| serde_json::from_str(json).unwrap());
            found.extend(infos.map(|info: CollectionInfo| info.name));
            part_count += 1;
            cursor = part.next_cursor;
            if cursor.is_none() {
                break;
            }
        }
        assert!(found == names);
        assert_eq!(part_count, 2);

        // A client that does not request parts gets everything in one message.
        let error = client.list_collections(request(false, None)).await.unwrap_err();
        assert_eq!(error.code(), Code::OutOfRange);
        let mut client = client.clone().max_decoding_message_size(usize::MAX);
        let response = client.list_collections(request(false, None)).await.unwrap().into_inner();
        assert_eq!((response.json.len(), response.next_cursor), (names.len(), None));
    });
    let infos = Db::connect(&server.url).unwrap().collections("").unwrap();
    assert!(infos.iter().map(|info| &info.name).eq(&names));
}

fn issue_token(db: &Db, name: &str, role: &str, patterns: Vec<CollectionPattern>) -> String {
    let name = name.to_owned();
    let roles = vec![role.to_owned()];
    match db.manage_access(&AccessRequest::CreateToken(NewToken {
        name,
        roles,
        on: Some(patterns).filter(|patterns| !patterns.is_empty()),
        ..NewToken::default()
    })) {
        Ok(AccessResult::Issued(issued)) => issued.token,
        other => panic!("{other:?}"),
    }
}

#[test]
fn many_tokens_arrive_whole_with_the_default_limit() {
    let mut server = TestServer::start_with_new_db(|config| config.auth.required = true);
    let db = server.db.clone();
    let token = issue_token(&db, "the-admin", "admin", Vec::new());
    for number in 0..6 {
        // Each token has about a megabyte.
        let patterns = (0..8000)
            .map(|n| CollectionPattern::parse(&format!("{n:04}{}", "c".repeat(110))).unwrap());
        issue_token(&db, &format!("large-{number}"), "reader", patterns.collect());
    }
    let list_tokens = |db: &Db| match db.manage_access(&AccessRequest::Tokens {}).unwrap() {
        AccessResult::Tokens(tokens) => tokens,
        other => panic!("{other:?}"),
    };
    let remote = ConnectOptions::new().token(&token).connect(&server.url).unwrap();
    assert!(list_tokens(&remote) == list_tokens(&db));

    let request = |action: &str, cursor: Option<String>| {
        let action = action.to_owned();
        let mut request =
            Request::new(v1::ManageAccessRequest { act: action, in_parts: true, cursor });
        let header = format!("Bearer {token}").parse().unwrap();
        request.metadata_mut().insert("authorization", header);
        request
    };
    let mut client = server.grpc_client();
    let revoke = r#"{"revoke_token": {"name": "large-0"}}"#;
    server.block_on(async {
        // A change returns the first part of the list.
        let first = client.manage_access(request(revoke, None)).await.unwrap().into_inner();
        let mut merged: AccessResult = serde_json::from_str(&first.json).unwrap();
        let result = client.manage_access(request(revoke, first.next_cursor.clone())).await;
        assert_eq!(result.unwrap_err().code(), Code::InvalidArgument);
        let mut cursor = first.next_cursor;
        assert!(cursor.is_some());
        while cursor.is_some() {
            let part = client.manage_access(request(r#"{"tokens": {}}"#, cursor)).await.unwrap();
            let part = part.into_inner();
            merged.append(serde_json::from_str(&part.json).unwrap()).unwrap();
            cursor = part.next_cursor;
        }
        assert!(merged == AccessResult::Tokens(list_tokens(&db)));
    });
    drop((remote, client));
    server.stop();
}

#[test]
fn a_long_report_arrives_whole_with_the_default_limit() {
    const FILE_COUNT: usize = 16_000;
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let db = Db::open(&data).unwrap();
    for number in 0..FILE_COUNT {
        std::fs::write(data.join(format!("{number:05}{}", "x".repeat(235))), "").unwrap();
    }
    let server = TestServer::start_grpc(db.clone());
    let count_unknown_files = |report: &VerifyReport| {
        let files =
            report.not_checked.iter().filter(|entry| entry.contains("not a file of BlockDB"));
        files.count()
    };
    let remote = Db::connect(&server.url).unwrap();
    let report = remote.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert_eq!(count_unknown_files(&report), FILE_COUNT);
    assert_eq!(remote.verifier_key().unwrap(), db.verifier_key().unwrap());

    let mut client = server.grpc_client();
    server.block_on(async {
        let request = |in_parts| v1::VerifyRequest { in_parts, ..Default::default() };
        let mut messages = client.verify(request(true)).await.unwrap().into_inner();
        let mut parts = Vec::new();
        while let Some(message) = messages.message().await.unwrap() {
            parts.extend(message.report);
        }
        assert_eq!(parts.len(), 2);
        assert_eq!(
            count_unknown_files(&serde_json::from_str(&parts.concat()).unwrap()),
            FILE_COUNT
        );

        // A client that does not request parts gets the report in one message.
        let mut client = client.clone().max_decoding_message_size(usize::MAX);
        let mut messages = client.verify(request(false)).await.unwrap().into_inner();
        let mut parts = Vec::new();
        while let Some(message) = messages.message().await.unwrap() {
            parts.extend(message.report);
        }
        assert_eq!(parts.len(), 1);
    });
}

#[test]
fn a_query_plan_contains_a_long_filter() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path().join("data")).unwrap();
    db.create_collection("events", Default::default()).unwrap();
    let server = TestServer::start_grpc(db);
    let remote = Db::connect(&server.url).unwrap();
    let filter = doc! { "text": "x".repeat(5 << 20) };
    let explained = remote.collection("events").find(filter).unwrap().explain().unwrap();
    assert!(explained.plan["residual"].is_object());
}

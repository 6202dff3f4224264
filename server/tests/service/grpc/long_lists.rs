//! Long lists of collections and tokens, and long reports, arrive whole at gRPC clients that accept messages of up to
//! 4 MiB, which is their default. `message_sizes.rs` tests lists of records.

use blockdb::internals::access::{AccessRequest, AccessResponse, NewToken, Pattern};
use blockdb::{
    CollectionInfo, CollectionOptions, ConnectOptions, Db, Durability, Options, VerifyOptions,
    VerifyReport, doc,
};
use blockdb_proto::v1;
use tonic::{Code, Request};

use crate::serving::Served;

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
    let served = Served::grpc(db.clone());
    let request = |in_parts: bool, cursor: Option<String>| {
        let prefix = String::new();
        v1::ListCollectionsRequest { prefix, in_parts, cursor }
    };
    let mut client = served.client();
    served.block_on(async {
        let mut found = Vec::new();
        let mut parts = 0;
        let mut cursor = None;
        loop {
            let part = client.list_collections(request(true, cursor)).await.unwrap().into_inner();
            let infos = part.json.iter().map(|json| serde_json::from_str(json).unwrap());
            found.extend(infos.map(|info: CollectionInfo| info.name));
            parts += 1;
            cursor = part.next_cursor;
            if cursor.is_none() {
                break;
            }
        }
        assert!(found == names);
        assert_eq!(parts, 2);

        // A client that does not request parts gets everything in one message.
        let refused = client.list_collections(request(false, None)).await.unwrap_err();
        assert_eq!(refused.code(), Code::OutOfRange);
        let mut client = client.clone().max_decoding_message_size(usize::MAX);
        let whole = client.list_collections(request(false, None)).await.unwrap().into_inner();
        assert_eq!((whole.json.len(), whole.next_cursor), (names.len(), None));
    });
    let infos = Db::connect(&served.url).unwrap().collections("").unwrap();
    assert!(infos.iter().map(|info| &info.name).eq(&names));
}

fn issue(db: &Db, name: &str, role: &str, on: Vec<Pattern>) -> String {
    let name = name.to_owned();
    let roles = vec![role.to_owned()];
    match db.manage_access(&AccessRequest::CreateToken(NewToken {
        name,
        roles,
        on,
        ..NewToken::default()
    })) {
        Ok(AccessResponse::Issued(issued)) => issued.token,
        other => panic!("{other:?}"),
    }
}

#[test]
fn many_tokens_arrive_whole_with_the_default_limit() {
    let mut served = Served::fresh(|config| config.auth.required = true);
    let db = served.db.clone();
    let token = issue(&db, "the-admin", "admin", Vec::new());
    for number in 0..6 {
        // Each token has about a megabyte.
        let on = (0..8000).map(|n| Pattern::parse(&format!("{n:04}{}", "c".repeat(110))).unwrap());
        issue(&db, &format!("large-{number}"), "reader", on.collect());
    }
    let all = |db: &Db| match db.manage_access(&AccessRequest::Tokens {}).unwrap() {
        AccessResponse::Tokens(tokens) => tokens,
        other => panic!("{other:?}"),
    };
    let remote = ConnectOptions::new().token(&token).connect(&served.url).unwrap();
    assert!(all(&remote) == all(&db));

    let request = |act: &str, cursor: Option<String>| {
        let act = act.to_owned();
        let mut request = Request::new(v1::ManageAccessRequest { act, in_parts: true, cursor });
        let header = format!("Bearer {token}").parse().unwrap();
        request.metadata_mut().insert("authorization", header);
        request
    };
    let mut client = served.client();
    let revoke = r#"{"revoke_token": {"name": "large-0"}}"#;
    served.block_on(async {
        // A change returns the first part of the list.
        let first = client.manage_access(request(revoke, None)).await.unwrap().into_inner();
        let mut whole: AccessResponse = serde_json::from_str(&first.json).unwrap();
        let refused = client.manage_access(request(revoke, first.next_cursor.clone())).await;
        assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);
        let mut cursor = first.next_cursor;
        assert!(cursor.is_some());
        while cursor.is_some() {
            let part = client.manage_access(request(r#"{"tokens": {}}"#, cursor)).await.unwrap();
            let part = part.into_inner();
            whole.append(serde_json::from_str(&part.json).unwrap()).unwrap();
            cursor = part.next_cursor;
        }
        assert!(whole == AccessResponse::Tokens(all(&db)));
    });
    drop((remote, client));
    served.stop();
}

#[test]
fn a_long_report_arrives_whole_with_the_default_limit() {
    const FILES: usize = 16_000;
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let db = Db::open(&data).unwrap();
    for number in 0..FILES {
        std::fs::write(data.join(format!("{number:05}{}", "x".repeat(235))), "").unwrap();
    }
    let served = Served::grpc(db.clone());
    let unknown = |report: &VerifyReport| {
        let files = report.not_checked.iter().filter(|one| one.contains("not a file of BlockDB"));
        files.count()
    };
    let remote = Db::connect(&served.url).unwrap();
    let report = remote.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert_eq!(unknown(&report), FILES);
    assert_eq!(remote.verifier_key().unwrap(), db.verifier_key().unwrap());

    let mut client = served.client();
    served.block_on(async {
        let request = |in_parts| v1::VerifyRequest { in_parts, ..Default::default() };
        let mut messages = client.verify(request(true)).await.unwrap().into_inner();
        let mut parts = Vec::new();
        while let Some(message) = messages.message().await.unwrap() {
            parts.extend(message.report);
        }
        assert_eq!(parts.len(), 2);
        assert_eq!(unknown(&serde_json::from_str(&parts.concat()).unwrap()), FILES);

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
    let served = Served::grpc(db);
    let remote = Db::connect(&served.url).unwrap();
    let filter = doc! { "text": "x".repeat(5 << 20) };
    let explained = remote.collection("events").find(filter).unwrap().explain().unwrap();
    assert!(explained.plan["residual"].is_object());
}

//! Lists in JSON: whole, as older clients expect them, or in pages.

use blockdb::internals::access::{AccessRequest, AccessResult as Managed, NewToken};
use blockdb::{CollectionOptions, doc};
use serde_json::json;

use crate::client::HttpResponse;
use crate::serving::TestServer;

/// Follows the cursors from `path`, which must contain a parameter. Returns the names of all items and the number of
/// pages.
fn collect_pages(
    get_page: impl Fn(&str) -> HttpResponse,
    path: &str,
    list_field: &str,
    name_field: &str,
) -> (Vec<String>, usize) {
    let mut names = Vec::new();
    let mut page_count = 0;
    let mut next_path = path.to_owned();
    loop {
        let page = get_page(&next_path).expect_json(200);
        let items = page[list_field].as_array().unwrap().iter();
        names.extend(items.map(|item| item[name_field].to_string().trim_matches('"').to_owned()));
        page_count += 1;
        match page["next_cursor"].as_str() {
            Some(cursor) => next_path = format!("{path}&cursor={cursor}"),
            None => return (names, page_count),
        }
    }
}

#[test]
fn long_descriptions_do_not_shorten_a_list_of_collections() {
    let server = TestServer::start();
    for number in 0..5 {
        let options = CollectionOptions::new().set("description", "d".repeat(1_000_000));
        server.db.create_collection(&format!("c{number}"), options).unwrap();
    }
    let names = || ["c0", "c1", "c2", "c3", "c4"].map(str::to_owned).to_vec();
    let list_pages = |path| collect_pages(|path| server.get(path), path, "collections", "name");
    assert_eq!(list_pages("/v1/collections?prefix=c"), (names(), 1));
    assert_eq!(list_pages("/v1/collections?prefix=c&limit=3"), (names(), 2));
}

#[test]
fn a_history_is_whole_or_in_pages() {
    let (server, events) = TestServer::start_with_events_collection();
    for n in 0..5 {
        events.put("e-1", doc! { "n": n }, None).unwrap();
    }
    let history_path = "/v1/collections/events/records/e-1/history";
    let unpaged = server.get(history_path).expect_json(200);
    assert_eq!(unpaged["records"].as_array().unwrap().len(), 5);
    assert_eq!(unpaged.get("next_cursor"), None, "older clients know no such field");

    let path = format!("{history_path}?limit=2");
    let found = collect_pages(|path| server.get(path), &path, "records", "revision");
    assert_eq!(found, (["1", "2", "3", "4", "5"].map(str::to_owned).to_vec(), 3));
    let lines = server.get_with_accept(&path, "application/x-ndjson").ndjson_lines();
    assert_eq!((lines.len(), &lines[1]["revision"]), (2, &json!(2)));

    let cursor = server.get(&path).expect_json(200)["next_cursor"].as_str().unwrap().to_owned();
    events.put("e-2", doc! {}, None).unwrap();
    let other_key_path = format!("/v1/collections/events/records/e-2/history?cursor={cursor}");
    assert!(server.get(&other_key_path).expect_problem(400).1.contains("another key"));
    let missing = "/v1/collections/events/records/none/history";
    assert_eq!(server.get(missing).expect_problem(404).0, "not_found");
    assert_eq!(
        server.get_with_accept(missing, "application/x-ndjson").expect_problem(404).0,
        "not_found"
    );
}

#[test]
fn the_records_of_several_keys_are_whole_or_in_pages_of_one_state() {
    let (server, events) = TestServer::start_with_events_collection();
    for key in ["a", "b", "c"] {
        events.put(key, doc! { "text": "x".repeat(2 << 20) }, None).unwrap();
    }
    let keys_path = "/v1/collections/events/records?key=c&key=none&key=b&key=a";
    let unpaged = server.get(keys_path).expect_json(200);
    assert_eq!(
        (unpaged["records"].as_array().unwrap().len(), &unpaged["next_cursor"]),
        (3, &json!(null))
    );

    let get_page = |path: &str| {
        let response = server.get(path);
        events.put("a", doc! { "later": true }, None).unwrap();
        response
    };
    let (found, page_count) =
        collect_pages(get_page, &format!("{keys_path}&limit=10"), "records", "key");
    assert_eq!((found, page_count), (["c", "b", "a"].map(str::to_owned).to_vec(), 3));
    let revisions = collect_pages(
        |path| server.get(path),
        &format!("{keys_path}&limit=2"),
        "records",
        "revision",
    );
    assert_eq!(revisions.0, ["1", "1", "4"]);

    let first = server.get(&format!("{keys_path}&limit=1")).expect_json(200);
    let cursor = first["next_cursor"].as_str().unwrap();
    let other = server.get(&format!("/v1/collections/events/records?key=a&cursor={cursor}"));
    assert!(other.expect_problem(400).1.contains("other keys"));
    assert_eq!(server.get_with_accept(keys_path, "application/x-ndjson").ndjson_lines().len(), 3);
}

#[test]
fn tokens_are_listed_whole_or_in_pages() {
    // The tests read the OpenAPI document from the first server that answers. The other one requires a token for it.
    TestServer::start().get("/");
    let server = TestServer::start_with_new_db(|config| config.auth.required = true);
    let issue = |name: &str| {
        let name = name.to_owned();
        let roles = vec!["admin".to_owned()];
        let new_token = NewToken { name, roles, ..NewToken::default() };
        match server.db.manage_access(&AccessRequest::CreateToken(new_token)).unwrap() {
            Managed::Issued(issued) => format!("Bearer {}", issued.token),
            other => panic!("{other:?}"),
        }
    };
    let [token, _, _] = ["a", "b", "c"].map(issue);
    let get_page = |path: &str| server.send("GET", path, &[("authorization", &token)], b"");
    let all = get_page("/v1/access/tokens").expect_json(200);
    // The server has created the first administrator.
    assert_eq!(all["tokens"].as_array().unwrap().len(), 4);
    assert_eq!(all.get("next_cursor"), None, "older clients know no such field");
    let (found, page_count) =
        collect_pages(get_page, "/v1/access/tokens?limit=3", "tokens", "name");
    assert_eq!((found, page_count), (["a", "admin", "b", "c"].map(str::to_owned).to_vec(), 2));
    let (found, page_count) = collect_pages(get_page, "/v1/access/roles?limit=4", "roles", "name");
    assert_eq!((found.len(), page_count), (6, 2));
}

//! Lists in JSON: whole, as older clients expect them, or in pages.

use blockdb::internals::access::{AccessRequest, AccessResponse as Managed, NewToken};
use blockdb::{CollectionOptions, doc};
use serde_json::json;

use crate::client::Answer;
use crate::serving::Served;

/// Follows the cursors from `path`, which must contain a parameter. Returns the names of all items and the number of
/// pages.
fn walk(ask: impl Fn(&str) -> Answer, path: &str, list: &str, name: &str) -> (Vec<String>, usize) {
    let mut found = Vec::new();
    let mut count = 0;
    let mut next = path.to_owned();
    loop {
        let page = ask(&next).json(200);
        let items = page[list].as_array().unwrap().iter();
        found.extend(items.map(|item| item[name].to_string().trim_matches('"').to_owned()));
        count += 1;
        match page["next_cursor"].as_str() {
            Some(cursor) => next = format!("{path}&cursor={cursor}"),
            None => return (found, count),
        }
    }
}

#[test]
fn long_descriptions_do_not_shorten_a_list_of_collections() {
    let server = Served::start();
    for number in 0..5 {
        let options = CollectionOptions::new().set("description", "d".repeat(1_000_000));
        server.db.create_collection(&format!("c{number}"), options).unwrap();
    }
    let names = || ["c0", "c1", "c2", "c3", "c4"].map(str::to_owned).to_vec();
    let found = |path| walk(|path| server.get(path), path, "collections", "name");
    assert_eq!(found("/v1/collections?prefix=c"), (names(), 1));
    assert_eq!(found("/v1/collections?prefix=c&limit=3"), (names(), 2));
}

#[test]
fn a_history_is_whole_or_in_pages() {
    let (server, events) = Served::with_events();
    for n in 0..5 {
        events.put("e-1", doc! { "n": n }, None).unwrap();
    }
    let history = "/v1/collections/events/records/e-1/history";
    let whole = server.get(history).json(200);
    assert_eq!(whole["records"].as_array().unwrap().len(), 5);
    assert_eq!(whole.get("next_cursor"), None, "older clients know no such field");

    let path = format!("{history}?limit=2");
    let found = walk(|path| server.get(path), &path, "records", "revision");
    assert_eq!(found, (["1", "2", "3", "4", "5"].map(str::to_owned).to_vec(), 3));
    let lines = server.get_as(&path, "application/x-ndjson").lines();
    assert_eq!((lines.len(), &lines[1]["revision"]), (2, &json!(2)));

    let cursor = server.get(&path).json(200)["next_cursor"].as_str().unwrap().to_owned();
    events.put("e-2", doc! {}, None).unwrap();
    let other = format!("/v1/collections/events/records/e-2/history?cursor={cursor}");
    assert!(server.get(&other).problem(400).1.contains("another key"));
    let missing = "/v1/collections/events/records/none/history";
    assert_eq!(server.get(missing).problem(404).0, "not_found");
    assert_eq!(server.get_as(missing, "application/x-ndjson").problem(404).0, "not_found");
}

#[test]
fn the_records_of_several_keys_are_whole_or_in_pages_of_one_state() {
    let (server, events) = Served::with_events();
    for key in ["a", "b", "c"] {
        events.put(key, doc! { "text": "x".repeat(2 << 20) }, None).unwrap();
    }
    let keys = "/v1/collections/events/records?key=c&key=none&key=b&key=a";
    let whole = server.get(keys).json(200);
    assert_eq!(
        (whole["records"].as_array().unwrap().len(), &whole["next_cursor"]),
        (3, &json!(null))
    );

    let ask = |path: &str| {
        let answer = server.get(path);
        events.put("a", doc! { "later": true }, None).unwrap();
        answer
    };
    let (found, count) = walk(ask, &format!("{keys}&limit=10"), "records", "key");
    assert_eq!((found, count), (["c", "b", "a"].map(str::to_owned).to_vec(), 3));
    let revisions =
        walk(|path| server.get(path), &format!("{keys}&limit=2"), "records", "revision");
    assert_eq!(revisions.0, ["1", "1", "4"]);

    let first = server.get(&format!("{keys}&limit=1")).json(200);
    let cursor = first["next_cursor"].as_str().unwrap();
    let other = server.get(&format!("/v1/collections/events/records?key=a&cursor={cursor}"));
    assert!(other.problem(400).1.contains("other keys"));
    assert_eq!(server.get_as(keys, "application/x-ndjson").lines().len(), 3);
}

#[test]
fn tokens_are_listed_whole_or_in_pages() {
    // The tests read the OpenAPI document from the first server that answers. The other one requires a token for it.
    Served::start().get("/");
    let server = Served::fresh(|config| config.auth.required = true);
    let issue = |name: &str| {
        let name = name.to_owned();
        let roles = vec!["admin".to_owned()];
        let new = NewToken { name, roles, ..NewToken::default() };
        match server.db.manage_access(&AccessRequest::CreateToken(new)).unwrap() {
            Managed::Issued(issued) => format!("Bearer {}", issued.token),
            other => panic!("{other:?}"),
        }
    };
    let [token, _, _] = ["a", "b", "c"].map(issue);
    let ask = |path: &str| server.send("GET", path, &[("authorization", &token)], b"");
    let all = ask("/v1/access/tokens").json(200);
    // The server has created the first administrator.
    assert_eq!(all["tokens"].as_array().unwrap().len(), 4);
    assert_eq!(all.get("next_cursor"), None, "older clients know no such field");
    let (found, count) = walk(ask, "/v1/access/tokens?limit=3", "tokens", "name");
    assert_eq!((found, count), (["a", "admin", "b", "c"].map(str::to_owned).to_vec(), 2));
    let (found, count) = walk(ask, "/v1/access/roles?limit=4", "roles", "name");
    assert_eq!((found.len(), count), (6, 2));
}

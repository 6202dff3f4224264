use blockdb::internals::host::simulated::SeededRng;
use blockdb::{Code, CollectionOptions, Db, doc};

use super::*;

#[test]
fn a_typed_query_finds_the_records_that_it_means() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    for record in [
        ("S-107", doc! { "user": "ada", "m": "login failed", "amount": 5.25, "ok": false }),
        ("b", doc! { "user": "ada.l", "m": "login of arn:aws:iam", "amount": "1200.50" }),
        ("c", doc! { "user": "bob", "m": "f(x) --force 5", "amount": 5, "First Name": "Bo Li" }),
        (
            "d",
            doc! { "ip": "10.1.2.3", "m": "user:eve", "at": "2026-03-14T09:30:00Z", "f": r"C:\Temp\a" },
        ),
    ] {
        events.insert(record).unwrap();
    }
    for (query, expected) in [
        ("S-107", "S-107"),
        ("login -failed", "b"),
        ("NOT login AND NOT bob", "d"),
        ("\"login failed\" OR bob", "S-107 c"),
        ("login (failed OR bob)", "S-107"),
        ("-(user:ada OR f(x))", "d"),
        ("user:ADA", "S-107 b"),
        ("user=ada", "S-107"),
        ("user != ada user:*", "b c"),
        ("arn:aws:iam", "b"),
        ("\"user:eve\"", "d"),
        ("amount > 100", "b"),
        ("amount<=5.25", "S-107 c"),
        ("amount:5", "c"),
        ("m:5 --force", "c"),
        ("ok:false", "S-107"),
        ("\"First Name\":\"bo li\"", "c"),
        ("ip:10.0.0.0/8", "d"),
        ("$key:d", "d"),
        ("user=ada or user=bob", "S-107 c"),
        ("user:ada and m:failed", "S-107"),
        ("user == 'bob'", "c"),
        ("m:'login failed'", "S-107"),
        ("user<>ada user:*", "b c"),
        ("user=a*", "S-107 b"),
        ("user!=a* user=*", "c"),
        ("user=\"a*\"", ""),
        ("user=~^b", "c"),
        ("m:LOG*fail*", "S-107"),
        ("ip:10.*.*.3", "d"),
        ("ip=10.0.0.0/8", "d"),
        ("amount:>=100", "b"),
        ("amount:>-1", "S-107 b c"),
        ("2026-03-14", "d"),
        ("at:2026-03-14", "d"),
        ("at=2026-03-14", "d"),
        ("at > 2026-03-14 09:00", "d"),
        ("at > 2026-03-14 10:00", ""),
        (r"C:\\Temp\\a", "d"),
        (r"f=C:\\Temp\\*", "d"),
        (r"f:c:\\*\\a", "d"),
        ("at > 2026-03-14 9:00", "d"),
        ("user=null", "d"),
        ("user!=\"\"", "S-107 b c"),
        ("ok=False", "S-107"),
        ("user!~^a user:*", "c"),
        ("user:* and not user:ada", "c"),
    ] {
        let filter = parse(query, &events).unwrap().filter;
        let found = events.find(filter).unwrap().sort("$seq").unwrap().all().unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(|it| &*it.key)).join(" "), expected, "{query}");
    }
    assert!(parse("usr:ada", &events).unwrap().hints[0].contains("no record has a field \"usr\""));
}

#[test]
fn a_period_of_the_event_time_is_the_same_in_every_notation() {
    let db = Db::open(":memory:").unwrap();
    let options =
        CollectionOptions::new().set("time_field", "at").set("time_format", "%d.%m.%Y %H:%M:%S");
    let events = db.create_collection("events", options.set("time_zone", "Europe/Zurich")).unwrap();
    for (key, at) in
        [("a", "14.03.2026 09:30:20"), ("b", "2026-03-14T23:30:00Z"), ("c", "31.12.2025 09:30:00")]
    {
        events.insert((key, doc! { "at": at })).unwrap();
    }
    for (query, expected) in [
        ("at=2025", "c"),
        ("at:2026-03", "ab"),
        ("at:2026-03-14", "a"),
        ("at=2026-03-15*", "b"),
        ("at!=2026-03-14", "bc"),
        ("at:2026-03-14T09*", "a"),
        ("at:2026-03-14 9:30", "a"),
        ("at:\"2026-03-15 00:30\"", "b"),
    ] {
        let filter = parse(query, &events).unwrap().filter;
        let found = events.find(filter).unwrap().sort("$seq").unwrap().all().unwrap();
        assert_eq!(String::from_iter(found.iter().map(|it| &*it.key)), expected, "{query}");
    }
}

/// A collection with the field `a` and the key `k`.
struct StubContext;

impl QueryContext for StubContext {
    fn has_field(&self, path: &str) -> Result<bool> {
        Ok(path == "a")
    }

    fn number_fields(&self) -> Result<Vec<String>> {
        Ok(vec!["a".to_owned()])
    }

    fn is_event_time(&self, _: &str) -> Result<bool> {
        Ok(true)
    }

    fn needs_key_lookup(&self, key: &str, _: &Object) -> Result<bool> {
        Ok(key == "k")
    }
}

#[test]
fn a_malformed_or_large_query_is_refused_with_the_reason() {
    for (query, reason) in [
        ("x OR", "incomplete"),
        ("(x", "( without"),
        ("x )", ") without"),
        ("a >", "needs one value"),
        ("a:(x OR y)", "(a:a OR a:b)"),
        ("b > 5", "no record has a field \"b\""),
        ("x &&", "no letters"),
        ("a:[1 TO 5]", "a>=a a<=b"),
        ("a > 100,000", "neither a number"),
        ("a > 5k", "neither a number"),
        ("a > 100_000", "neither a number"),
        ("a > 9:30", "neither a number"),
        ("a >= 10.0.0.0", "name a network"),
        ("a=>400", "unknown operator"),
        ("a!==200", "unknown operator"),
        ("a:!200", "unknown operator"),
        ("a > now-1h", "neither a number"),
        (&"x".repeat(QUERY_BYTES_MAX + 1), "length"),
        (&"x ".repeat(TERMS_MAX + 1), "terms"),
        (&"(".repeat(QUERY_BYTES_MAX), "nesting"),
    ] {
        let error = parse(query, &StubContext).unwrap_err();
        assert!(error.detail().contains(reason), "{query}: {error}");
    }
}

#[test]
fn a_query_that_may_mean_something_else_has_a_hint() {
    for (query, hint) in [
        ("x or y", "OR, AND and NOT"),
        ("a IN (1, 2)", "searched as a word"),
        ("a:1,2", "use OR"),
        ("a:400..499", "ranges need"),
        ("a=~/x/", "no / around"),
        ("a>1 MB", "term of its own"),
        ("a:\"10.0.0.0/8\"", "as it is written"),
        ("2026-03-14", "FIELD:2026-03-14"),
        ("a=exchange", "exact case"),
        ("Get*Policy", "FIELD:Get*Policy"),
    ] {
        assert!(parse(query, &StubContext).unwrap().hints[0].contains(hint), "{query}");
    }
}

#[test]
fn an_unknown_field_in_a_negation_or_an_alternative_has_a_warning() {
    for (query, count) in [
        ("-b:1", 1),
        ("NOT (x b:1)", 1),
        ("b:1 OR a:1 OR c:1", 2),
        ("b:1 -x (a:1 OR a:2)", 0),
        ("-\"b:1\"", 0),
    ] {
        assert_eq!(parse(query, &StubContext).unwrap().warnings.len(), count, "{query}");
    }
}

#[test]
fn random_queries_are_refused_or_mean_the_same_in_parentheses() {
    let parts = [
        "a",
        "k",
        "x",
        "5",
        "é",
        "北",
        " ",
        " ",
        " ",
        " OR ",
        "AND",
        "NOT ",
        "-",
        "(",
        ")",
        "\"",
        "“",
        ":",
        ">",
        "=",
        "!",
        "*",
        "$",
        "$seq",
        "\\",
        ".",
        "\u{a0}",
        "}",
        "<",
        "~",
        " or ",
        "2026-03-14",
    ];
    let seed = std::env::var("BLOCKDB_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut rng = SeededRng::new(seed);
    let mut accepted_count = 0;
    for _ in 0..50_000 {
        let count = rng.next_below(10);
        let query: String =
            (0..count).map(|_| parts[rng.next_below(parts.len() as u64) as usize]).collect();
        match parse(&query, &StubContext) {
            Ok(parsed) if !query.contains(QUOTES) && !query.contains(['(', ')']) => {
                let parenthesized_filter =
                    parse(&format!("( {query} )"), &StubContext).map(|it| it.filter);
                assert_eq!(
                    parenthesized_filter.ok(),
                    Some(parsed.filter),
                    "seed {seed}: {query:?}"
                );
                accepted_count += 1;
            }
            Ok(_) => {}
            Err(error) => assert!(
                matches!(error.code(), Code::InvalidArgument | Code::TooLarge),
                "seed {seed}: {query:?}: {error}"
            ),
        }
    }
    assert!(accepted_count > 5000, "{accepted_count}");
}

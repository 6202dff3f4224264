//! Runs the Rust examples of README.md and docs/concepts/transactions.md. The functions contain copies of them, and the test
//! compares these copies with the pages.

#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // A test reads pages and changes its folder.

use std::path::Path;

/// The example of README.md.
#[allow(unused_variables, reason = "the example shows the type of a result that it does not use")]
fn readme() -> blockdb::Result<()> {
    use blockdb::{CollectionOptions, Db, doc};

    let db = Db::open("./data")?; // or, with feature `client`: Db::connect("http://127.0.0.1:7420")?
    let events = db.create_collection("events", CollectionOptions::new().revisions(true))?;
    events.insert(("e-1", doc! { "user": "u1", "amount_cents": 1200 }))?;
    events.put("e-1", doc! { "user": "u1", "amount_cents": 1300 }, Some(1))?;

    let found = events.get("e-1")?; // Option<Record>
    for record in events.scan_prefix("e-").limit(10) {
        println!("{}", record?.to_json());
    }
    events.create_index("by_user", &["user"], Default::default())?;
    for record in events.find(doc! { "user": "u1" })?.sort("-$seq")?.limit(50) {
        println!("{}", record?.to_json());
    }
    let report = db.verify(&Default::default(), &|_, _| {})?;
    assert!(report.is_clean());
    Ok(())
}

/// The example of docs/concepts/transactions.md.
fn transactions() -> blockdb::Result<()> {
    use blockdb::{CollectionOptions, Db, Value, doc};

    let db = Db::open("./data")?;
    db.create_collection("accounts", CollectionOptions::new().revisions(true))?;
    db.create_collection("transfers", Default::default())?;
    db.transaction(|tx| {
        let accounts = tx.collection("accounts");
        let Some(ada) = accounts.get("ada")? else { return Ok(()) };
        let Some(Value::Int(cents)) = ada.document.get("cents")? else { return Ok(()) };
        accounts.put("ada", doc! { "cents": cents - 200 }, None)?;
        tx.collection("transfers").insert(doc! { "from": "ada", "cents": 200 })?;
        Ok(())
    })?;
    Ok(())
}

type Example = fn() -> blockdb::Result<()>;

/// Text without indentation, because the copies are indented.
fn flat(text: &str) -> String {
    text.lines().map(str::trim).collect::<Vec<_>>().join("\n")
}

#[test]
fn the_examples_run_as_printed() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let examples: [(&str, Example); 2] =
        [("README.md", readme), ("docs/concepts/transactions.md", transactions)];
    for (page, example) in examples {
        let text = std::fs::read_to_string(root.join(page)).unwrap();
        let (_, printed) = text.split_once("```rust\n").unwrap();
        let (printed, _) = printed.split_once("```").unwrap();
        let is_copied = flat(include_str!("readme.rs")).contains(&flat(printed));
        assert!(
            is_copied,
            "copy the changed example of {page} to core/tests/readme.rs:\n{printed}"
        );

        // The examples write to the current folder.
        let folder = tempfile::tempdir().unwrap();
        std::env::set_current_dir(folder.path()).unwrap();
        example().unwrap();
    }
    std::env::set_current_dir(root).unwrap();
}

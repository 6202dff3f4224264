//! Runs the programs of `core/examples`, and the Rust code of the pages. This file contains copies of that code, and a test
//! compares them with the pages. The programs are modules here, so that CI need not link each of them with the engine.

#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // A test reads pages and changes its folder.

#[path = "../examples/consumer.rs"]
mod consumer;
#[path = "../examples/receipts.rs"]
mod receipts;
#[path = "../examples/transfers.rs"]
mod transfers;

use std::path::Path;

/// The first example of docs/guides/rust.md. The others are parts of the programs.
fn rust_guide_example() -> blockdb::Result<()> {
    use blockdb::{Aggregate, CollectionOptions, Db, doc};

    let db = Db::open("./data")?;
    let options = CollectionOptions::new().if_not_exists(true);
    let options = options.index("by_user", &["user"], Default::default());
    let events = db.create_collection("events", options)?;

    // Without a key, the database creates one. The call returns when the record is on disk.
    let record = events.insert(doc! { "user": "u1", "cents": 1200 })?;
    assert_eq!(events.get(&record.key)?.map(|found| found.seq), Some(record.seq));

    for record in events.find(doc! { "user": "u1" })?.sort("-$seq")?.limit(50) {
        println!("{}", record?.to_json());
    }
    for group in events.aggregate(&Aggregate::new().by("user").sum("cents"))? {
        println!("{}", group.to_json());
    }
    db.close()?;
    Ok(())
}

/// The example of docs/concepts/transactions.md.
fn transactions_example() -> blockdb::Result<()> {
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
fn strip_indentation(text: &str) -> String {
    text.lines().map(str::trim).collect::<Vec<_>>().join("\n")
}

fn repository_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

#[test]
fn the_pages_show_only_code_that_runs_here() {
    let read = |path: &str| std::fs::read_to_string(repository_root().join(path)).unwrap();
    let mut sources = vec![strip_indentation(include_str!("readme.rs"))];
    for program in ["consumer", "receipts", "transfers"] {
        sources.push(strip_indentation(&read(&format!("core/examples/{program}.rs"))));
    }
    // The ledger has a test of its own.
    for module in ["ledger", "routes"] {
        sources.push(strip_indentation(&read(&format!("examples/axum/src/{module}.rs"))));
    }
    let programs = std::fs::read_dir(repository_root().join("core/examples")).unwrap().count();
    assert_eq!(programs, 3, "add each program of core/examples to this file");

    for page in ["docs/guides/rust.md", "docs/concepts/transactions.md"] {
        let text = read(page);
        assert!(text.contains("```rust\n"), "{page} has no example");
        for rest in text.split("```rust\n").skip(1) {
            let (example_code, _) = rest.split_once("```").unwrap();
            let is_copied =
                sources.iter().any(|source| source.contains(&strip_indentation(example_code)));
            assert!(
                is_copied,
                "copy the changed example of {page} to {}:\n{example_code}",
                file!()
            );
        }
    }
}

#[test]
fn the_examples_of_the_pages_run_as_printed() {
    // The first must also work with the data of its last run, because readers try it again.
    let examples: [(Example, usize); 2] = [(rust_guide_example, 2), (transactions_example, 1)];
    for (example, runs) in examples {
        // The examples write to the current folder.
        let folder = tempfile::tempdir().unwrap();
        std::env::set_current_dir(folder.path()).unwrap();
        for _ in 0..runs {
            example().unwrap();
        }
        std::env::set_current_dir(repository_root()).unwrap();
    }
}

#[test]
fn the_example_programs_get_the_results_that_they_assert() {
    consumer::main().unwrap();
    receipts::main().unwrap();
    transfers::main().unwrap();
}

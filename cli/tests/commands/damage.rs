//! Repairs, erasures and purges of damaged ledgers, with and without encryption, and the change of a master key.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test with real files")]

mod rotation;

use std::path::PathBuf;

use blockdb::{Db, EraseOptions, MasterKey, Options, Value, VerifyOptions, doc};

use crate::shell::Shell;

const PAGE_BYTES: usize = 4096;
const BLOCKS: u64 = 4;
const BLOCK_RECORDS: u64 = 300;

/// A closed database whose collection `users` has several blocks without compression.
struct Bench {
    shell: Shell,
    options: Options,
    ledger: PathBuf,
}

impl Bench {
    fn new(is_encrypted: bool) -> Self {
        let shell = Shell::new();
        let options = match is_encrypted {
            true => Options::new().master_key(MasterKey::new(&MasterKey::generate())),
            false => Options::new(),
        };
        let db = options.open(shell.path("data")).unwrap();
        let users = db.create_collection("users", Default::default()).unwrap();
        let uncompressed = [("compression".to_owned(), Value::from("none"))];
        users.configure(&uncompressed).unwrap();
        for block in 0..BLOCKS {
            let numbers = block * BLOCK_RECORDS..(block + 1) * BLOCK_RECORDS;
            users
                .insert_many(
                    numbers
                        .map(|n| (format!("k{n}"), doc! { "text": format!("<document {n:04}>") })),
                )
                .unwrap();
            users.seal().unwrap();
        }
        let id = users.describe().unwrap().id;
        db.close().unwrap();
        // Now tables have all keys, so that the collection accepts writes in spite of damage.
        options.repair(shell.path("data"), None).unwrap();
        let ledger = shell.path(&format!("data/collections/col_{id}/blockchain_000001.dat"));
        Bench { shell, options, ledger }
    }

    fn open(&self) -> Db {
        self.options.open(self.shell.path("data")).unwrap()
    }

    fn change(&self, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = std::fs::read(&self.ledger).unwrap();
        change(&mut bytes);
        std::fs::write(&self.ledger, bytes).unwrap();
    }

    fn is_clean(&self) -> bool {
        let db = self.options.clone().read_only(true).open(self.shell.path("data")).unwrap();
        db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap().is_clean()
    }

    /// The content of the ledger, with zeros for damaged pages.
    fn content(&self, db: &Db) -> Vec<u8> {
        let vfs = &db.database().shard.env.host.vfs;
        let file = vfs.open(&self.ledger, blockdb::internals::disk::FileAccess::Read).unwrap();
        let mut bytes = vec![0; file.size().unwrap() as usize];
        for (piece, offset) in bytes.chunks_mut(1012).zip((0..).step_by(1012)) {
            if file.read_exact_at(piece, offset).is_err() {
                piece.fill(0);
            }
        }
        bytes
    }
}

fn position(bytes: &[u8], text: &str) -> Option<usize> {
    bytes.windows(text.len()).position(|it| it == text.as_bytes())
}

#[test]
fn repair_corrects_one_wrong_bit_in_any_kind_of_page_of_an_encrypted_ledger() {
    let bench = Bench::new(true);
    let original = std::fs::read(&bench.ledger).unwrap();
    let version = |page: &usize| {
        u64::from_le_bytes(original[page * PAGE_BYTES + 12..][..8].try_into().unwrap())
    };
    let slot = (1..5).max_by_key(version).unwrap() * PAGE_BYTES;
    let chunk = 6 * PAGE_BYTES;
    // In a chunk: nonce, version, length, text and tag. In the newest slot: version, length and tag or text.
    let in_chunk = [3, 13, 21, 124, PAGE_BYTES - 1].map(|at| chunk + at);
    for offset in in_chunk.into_iter().chain([12, 21, 33].map(|at| slot + at)) {
        bench.change(|bytes| bytes[offset] ^= 4);
        assert!(!bench.is_clean(), "byte {offset}");
        let report = bench.options.repair(bench.shell.path("data"), None).unwrap();
        assert!(
            report.collections.iter().all(|it| it.lost.is_empty()),
            "byte {offset}: {report:?}"
        );
        assert!(std::fs::read(&bench.ledger).unwrap() == original, "byte {offset}");
    }
    // The beginning of the file has a copy.
    bench.change(|bytes| [70, 5 * PAGE_BYTES + 9].into_iter().for_each(|at| bytes[at] ^= 1));
    bench.options.repair(bench.shell.path("data"), None).unwrap();
    assert!(std::fs::read(&bench.ledger).unwrap() == original);
    assert!(bench.is_clean());
}

#[test]
fn erasure_and_purge_pass_over_damage_that_cannot_be_corrected() {
    for is_encrypted in [false, true] {
        for place in ["<document 0450>", "k450", "BLCK"] {
            let bench = Bench::new(is_encrypted);
            let content = bench.content(&bench.open());
            // All places are in the block of the records 300 to 599.
            let before = position(&content, "<document 0299>").unwrap();
            let at = before + position(&content[before..], place).unwrap();
            let at = if is_encrypted { (6 + at / 4048) * PAGE_BYTES + 32 + at % 4048 } else { at };
            bench.change(|bytes| bytes[at..at + 4].iter_mut().for_each(|byte| *byte ^= 0xff));

            let db = bench.open();
            let users = db.collection("users");
            let readable = || {
                (0..BLOCKS * BLOCK_RECORDS)
                    .filter(|n| matches!(users.get(&format!("k{n}")), Ok(Some(_))))
            };
            let mut expected: Vec<u64> = readable().collect();
            // One record before the damage, the nearest ones on both sides of it, and one after it.
            let gap = expected.windows(2).find(|pair| pair[1] > pair[0] + 1).unwrap();
            for number in [10, gap[0], gap[1], 1100] {
                let erased = users.erase(
                    &[&format!("k{number}")],
                    &EraseOptions { reason: "a request".to_owned(), ..Default::default() },
                );
                assert!(erased.unwrap().is_removed, "{place}, {is_encrypted}");
                assert_eq!(position(&bench.content(&db), &format!("<document {number:04}>")), None);
                expected.retain(|other| *other != number);
            }
            assert_eq!(readable().collect::<Vec<_>>(), expected, "{place}, {is_encrypted}");
            db.close().unwrap();
            assert!(!bench.is_clean(), "the damage is still reported");

            let db = bench.open();
            db.drop_collection("users", true).unwrap();
            assert_eq!(position(&bench.content(&db), "<document"), None, "{place}, {is_encrypted}");
            db.close().unwrap();
            bench.open().collection("default").insert(doc! {}).unwrap();
        }
    }
}

#[test]
fn repair_names_a_collection_whose_ledger_is_empty_or_missing() {
    let bench = Bench::new(false);
    bench.change(Vec::clear);
    for _ in 0..2 {
        for command in ["blockdb repair", "blockdb repair users"] {
            let ran = bench.shell.run(command);
            assert!(ran.status == 3 && ran.stderr.contains("users: lost records 0 to"), "{ran:?}");
        }
        let _ = std::fs::remove_file(&bench.ledger);
    }
}

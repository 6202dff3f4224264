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
struct LedgerFixture {
    shell: Shell,
    options: Options,
    ledger_path: PathBuf,
}

impl LedgerFixture {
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
        let ledger_path = shell.path(&format!("data/collections/col_{id}/blockchain_000001.dat"));
        LedgerFixture { shell, options, ledger_path }
    }

    fn open(&self) -> Db {
        self.options.open(self.shell.path("data")).unwrap()
    }

    fn modify_ledger(&self, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = std::fs::read(&self.ledger_path).unwrap();
        change(&mut bytes);
        std::fs::write(&self.ledger_path, bytes).unwrap();
    }

    fn is_clean(&self) -> bool {
        let db = self.options.clone().read_only(true).open(self.shell.path("data")).unwrap();
        db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap().is_clean()
    }

    /// The content of the ledger, with zeros for damaged pages.
    fn read_ledger_plaintext(&self, db: &Db) -> Vec<u8> {
        let vfs = &db.database().shard.env.host.vfs;
        let file = vfs.open(&self.ledger_path, blockdb::internals::disk::FileAccess::Read).unwrap();
        let mut bytes = vec![0; file.size().unwrap() as usize];
        for (chunk, offset) in bytes.chunks_mut(1012).zip((0..).step_by(1012)) {
            if file.read_exact_at(chunk, offset).is_err() {
                chunk.fill(0);
            }
        }
        bytes
    }
}

fn find_text(bytes: &[u8], text: &str) -> Option<usize> {
    bytes.windows(text.len()).position(|it| it == text.as_bytes())
}

#[test]
fn repair_corrects_one_wrong_bit_in_any_kind_of_page_of_an_encrypted_ledger() {
    let fixture = LedgerFixture::new(true);
    let original = std::fs::read(&fixture.ledger_path).unwrap();
    // In an encrypted file, pages 1 to 4 are slots, of which the highest version counts. Chunks follow them.
    let slot_version = |page: &usize| {
        u64::from_le_bytes(original[page * PAGE_BYTES + 12..][..8].try_into().unwrap())
    };
    let newest_slot_offset = (1..5).max_by_key(slot_version).unwrap() * PAGE_BYTES;
    let chunk_offset = 6 * PAGE_BYTES;
    // In a chunk: nonce, version, length, text and tag. In the newest slot: version, length and tag or text.
    let offsets_in_chunk =
        [3, 13, 21, 124, PAGE_BYTES - 1].map(|offset_in_page| chunk_offset + offset_in_page);
    for offset in offsets_in_chunk
        .into_iter()
        .chain([12, 21, 33].map(|offset_in_page| newest_slot_offset + offset_in_page))
    {
        fixture.modify_ledger(|bytes| bytes[offset] ^= 4);
        assert!(!fixture.is_clean(), "byte {offset}");
        let report = fixture.options.repair(fixture.shell.path("data"), None).unwrap();
        assert!(
            report.collections.iter().all(|it| it.lost.is_empty()),
            "byte {offset}: {report:?}"
        );
        assert!(std::fs::read(&fixture.ledger_path).unwrap() == original, "byte {offset}");
    }
    // The beginning of the file has a copy.
    fixture.modify_ledger(|bytes| {
        [70, 5 * PAGE_BYTES + 9].into_iter().for_each(|file_offset| bytes[file_offset] ^= 1)
    });
    fixture.options.repair(fixture.shell.path("data"), None).unwrap();
    assert!(std::fs::read(&fixture.ledger_path).unwrap() == original);
    assert!(fixture.is_clean());
}

#[test]
fn erasure_and_purge_pass_over_damage_that_cannot_be_corrected() {
    for is_encrypted in [false, true] {
        for marker in ["<document 0450>", "k450", "BLCK"] {
            let fixture = LedgerFixture::new(is_encrypted);
            let content = fixture.read_ledger_plaintext(&fixture.open());
            // All places are in the block of the records 300 to 599.
            let block_start = find_text(&content, "<document 0299>").unwrap();
            let offset = block_start + find_text(&content[block_start..], marker).unwrap();
            let offset = if is_encrypted {
                (6 + offset / 4048) * PAGE_BYTES + 32 + offset % 4048
            } else {
                offset
            };
            fixture.modify_ledger(|bytes| {
                bytes[offset..offset + 4].iter_mut().for_each(|byte| *byte ^= 0xff)
            });

            let db = fixture.open();
            let users = db.collection("users");
            let readable_numbers = || {
                (0..BLOCKS * BLOCK_RECORDS)
                    .filter(|n| matches!(users.get(&format!("k{n}")), Ok(Some(_))))
            };
            let mut expected: Vec<u64> = readable_numbers().collect();
            // One record before the damage, the nearest ones on both sides of it, and one after it.
            let gap = expected.windows(2).find(|pair| pair[1] > pair[0] + 1).unwrap();
            for number in [10, gap[0], gap[1], 1100] {
                let erase_result = users.erase(
                    &[&format!("k{number}")],
                    &EraseOptions { reason: "a request".to_owned(), ..Default::default() },
                );
                assert!(erase_result.unwrap().is_removed, "{marker}, {is_encrypted}");
                assert_eq!(
                    find_text(
                        &fixture.read_ledger_plaintext(&db),
                        &format!("<document {number:04}>")
                    ),
                    None
                );
                expected.retain(|other| *other != number);
            }
            assert_eq!(
                readable_numbers().collect::<Vec<_>>(),
                expected,
                "{marker}, {is_encrypted}"
            );
            db.close().unwrap();
            assert!(!fixture.is_clean(), "the damage is still reported");

            let db = fixture.open();
            db.drop_collection("users", true).unwrap();
            assert_eq!(
                find_text(&fixture.read_ledger_plaintext(&db), "<document"),
                None,
                "{marker}, {is_encrypted}"
            );
            db.close().unwrap();
            fixture.open().collection("default").insert(doc! {}).unwrap();
        }
    }
}

#[test]
fn repair_names_a_collection_whose_ledger_is_empty_or_missing() {
    let fixture = LedgerFixture::new(false);
    fixture.modify_ledger(Vec::clear);
    for _ in 0..2 {
        for command in ["blockdb repair", "blockdb repair users"] {
            let output = fixture.shell.run(command);
            assert!(
                output.status == 3 && output.stderr.contains("users: lost records 0 to"),
                "{output:?}"
            );
        }
        let _ = std::fs::remove_file(&fixture.ledger_path);
    }
}

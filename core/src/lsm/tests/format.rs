//! Tests of the format on disk: every byte is checked, and no invalid bytes cause a panic.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::cases::sample_of_cases;
use crate::error::Code;
use crate::lsm::block::{DataBlock, DataBlockBuilder, RestartInterval};
use crate::lsm::manifest::IndexTables;
use crate::lsm::table_index::{BlockHandle, IndexBlock, IndexBlockBuilder};
use crate::proof::{ErasureLeaf, Erasures, Positions};

fn is_corruption_with_location(error: &crate::Error, path: &Path) -> bool {
    error.code() == Code::Corrupt
        && error.file_and_offset().is_some_and(|(found, offset)| found == path && offset.is_some())
}

/// A table with several data blocks, revisions, and more than one filter page. The rank of an entry is its
/// revision.
fn write_sample_table(fixture: &mut TableFixture, compression: Compression) -> Arc<Table> {
    let entries = (0..520u64).map(|number| {
        let key = format!("user:{:08}", number / 2);
        let rank = 2 - number % 2;
        Ok(TableEntry { key: key.into_bytes(), rank, seq: number / 2 + 1000 * rank })
    });
    let options = TableOptions {
        block_bytes: 512,
        compression,
        filter_bits_per_key: 160,
        ..TableOptions::default()
    };
    let mut tables = fixture.write_tables(SortedIter::new(entries), &options);
    assert_eq!(tables.len(), 1);
    tables.remove(0)
}

#[test]
fn flipping_any_byte_of_a_table_is_found_and_named() {
    for compression in [Compression::None, Compression::Lz4] {
        let mut fixture = TableFixture::new(0);
        let table = write_sample_table(&mut fixture, compression);
        assert_eq!(verified_entries(&table).unwrap().len(), 520);
        let path = table.path();
        let original = fixture.disk.read_file(&path);
        assert!(original.len() > 6000);
        for offset in sample_of_cases(5, 0..original.len()) {
            let mut bytes = original.clone();
            bytes[offset] ^= 1 << (offset % 8);
            fixture.disk.write_file(&path, bytes);
            let reopened_table = &fixture.open_tables(vec![table.meta().clone()])[0];
            let error = verified_entries(reopened_table).expect_err("the flip is found");
            assert!(is_corruption_with_location(&error, &path), "byte {offset}: {error}");
        }
        for bytes in
            [&original[..original.len() - 1], &original[..70], &[], &[&original[..], &[0]].concat()]
        {
            fixture.disk.write_file(&path, bytes.to_vec());
            let reopened_table = &fixture.open_tables(vec![table.meta().clone()])[0];
            let error = verified_entries(reopened_table).expect_err("the length is checked");
            assert!(is_corruption_with_location(&error, &path), "{error}");
        }
    }
}

#[test]
fn a_lookup_and_a_scan_find_a_flipped_data_block() {
    let mut fixture = TableFixture::new(1 << 20);
    let table = write_sample_table(&mut fixture, Compression::Lz4);
    let path = table.path();
    let mut bytes = fixture.disk.read_file(&path);
    bytes[80] ^= 4;
    fixture.disk.write_file(&path, bytes);
    let error = table.get_newest(b"user:00000000", u64::MAX).unwrap_err();
    assert!(is_corruption_with_location(&error, &path));
    assert_eq!(error.file_and_offset().unwrap().1, Some(64));
    let set = TableSet::new(Vec::new(), vec![vec![table.clone()]]);
    let mut scan =
        set.scan(std::ops::Bound::Unbounded, std::ops::Bound::Unbounded, u64::MAX, false);
    assert!(is_corruption_with_location(&scan.next().unwrap().unwrap_err(), &path));
    assert!(scan.next().is_none());
    assert!(table.get_newest(b"user:00000250", u64::MAX).unwrap().is_some());
}

#[test]
fn a_table_of_another_manifest_or_owner_is_refused() {
    let mut fixture = TableFixture::new(0);
    let table = write_sample_table(&mut fixture, Compression::None);
    let error_with_meta = |change: &dyn Fn(&mut TableMeta)| {
        let mut meta = table.meta().clone();
        change(&mut meta);
        verified_entries(&fixture.open_tables(vec![meta])[0]).unwrap_err()
    };
    for error in [
        error_with_meta(&|meta| meta.checksum ^= 1),
        error_with_meta(&|meta| meta.entry_count += 1),
        error_with_meta(&|meta| meta.min_seq += 1),
        error_with_meta(&|meta| meta.first_key.push(b'x')),
        error_with_meta(&|meta| meta.last_key.push(b'x')),
        error_with_meta(&|meta| meta.file_bytes += 1),
    ] {
        assert!(is_corruption_with_location(&error, &table.path()), "{error}");
    }
    let files = Arc::new(TableFiles::primary(fixture.pool.clone(), Path::new("c"), [8; 16]));
    let foreign_table = Table::new(&files, &fixture.cache, table.meta().clone());
    assert_eq!(foreign_table.get_newest(b"user:00000000", 9999).unwrap_err().code(), Code::Corrupt);
}

#[test]
fn entries_out_of_order_are_refused() {
    let fixture = TableFixture::new(0);
    let options = TableOptions::default();
    let entry = |key, rank| EntryRef { key, rank, seq: 1 };
    for second in [entry(b"a", 5), entry(b"b", 5), entry(b"b", 6)] {
        let mut writer = writer::TableWriter::create(&fixture.files, 1, 0, &options).unwrap();
        writer.add(&entry(b"b", 5)).unwrap();
        assert_eq!(writer.add(&second).unwrap_err().code(), Code::Internal);
        fixture.files.delete_best_effort(1);
    }
}

#[test]
fn an_open_table_costs_less_than_three_hundred_bytes() {
    assert!(size_of::<Table>() + 2 * size_of::<usize>() <= 240, "{}", size_of::<Table>());
}

#[test]
fn a_flipped_manifest_is_refused_and_a_foreign_one_too() {
    let fixture = TableFixture::new(0);
    let table = TableMeta {
        number: 3,
        level: 1,
        file_bytes: 1000,
        entry_count: 10,
        first_key: b"a".to_vec(),
        last_key: b"bcd".to_vec(),
        min_seq: 5,
        max_seq: 50,
        checksum: 77,
    };
    let manifest = TableManifest {
        watermark_seq: 51,
        next_file_number: 4,
        tables: vec![table.clone()],
        indexes: vec![IndexTables {
            id: 7,
            built_end_seq: 40,
            tables: vec![TableMeta { number: 2, ..table }],
            has_array_and_dotted_values: true,
            has_numbers_and_escaped_words: true,
        }],
        erasures: Arc::new(Erasures {
            positions: Positions::from_runs([(0, 3), (5, 5), (400, 900)]),
            leaves: vec![
                ErasureLeaf { seq: 12, first: 0, last: 5 },
                ErasureLeaf { seq: 1000, first: 400, last: 900 },
            ],
            records: 506,
            keys: 500,
        }),
    };
    let dir = Path::new("c");
    assert_eq!(TableManifest::load(&fixture.pool, dir, COLLECTION_ID).unwrap(), None);
    manifest.store(fixture.pool.vfs(), dir, COLLECTION_ID).unwrap();
    assert_eq!(
        TableManifest::load(&fixture.pool, dir, COLLECTION_ID).unwrap(),
        Some(manifest.clone())
    );
    assert!(TableManifest::load(&fixture.pool, dir, [9; 16]).is_err());
    let path = dir.join(manifest::MANIFEST_NAME);
    let original = fixture.disk.read_file(&path);
    for offset in 0..original.len() {
        let mut bytes = original.clone();
        bytes[offset] ^= 1 << (offset % 8);
        fixture.disk.write_file(&path, bytes);
        let error = TableManifest::load(&fixture.pool, dir, COLLECTION_ID).unwrap_err();
        assert!(is_corruption_with_location(&error, &path), "byte {offset}: {error}");
    }
    for size in 0..original.len() {
        fixture.disk.write_file(&path, original[..size].to_vec());
        let error = TableManifest::load(&fixture.pool, dir, COLLECTION_ID).unwrap_err();
        assert!(is_corruption_with_location(&error, &path), "cut at {size}: {error}");
    }
}

#[test]
fn file_names_carry_their_number_and_nothing_else_is_taken_for_a_table() {
    let fixture = TableFixture::new(0);
    assert_eq!(fixture.files.path(7), Path::new("c/sstable_000007.sst"));
    assert_eq!(fixture.files.parse_number("sstable_000007.sst"), Some(7));
    assert_eq!(fixture.files.parse_number("sstable_1234567.sst"), Some(1_234_567));
    for name in ["sstable_7.sst", "sstable_0000007.sst", "sstable_+00007.sst", "x_000007.sst"] {
        assert_eq!(fixture.files.parse_number(name), None);
    }
    let index = TableFiles::secondary_index(
        fixture.pool.clone(),
        Path::new("c/indexes"),
        COLLECTION_ID,
        "by_age",
    );
    assert_eq!(index.path(1), Path::new("c/indexes/by_age_000001.idx"));
    assert_eq!(index.parse_number("by_000001.idx"), None);
}

fn parse_as_block_and_index(bytes: &[u8], key: &[u8]) {
    if let Ok(block) = DataBlock::new(bytes) {
        let _ = block.find_newest(key, u64::MAX, u64::MAX);
        let _ = block.find_newest(key, 1, 1);
        let mut interval = RestartInterval::default();
        for number in 0..block.restart_count().min(64) {
            if interval.load(&block, number).is_ok() {
                for entry_index in 0..interval.count() {
                    let _ = interval.entry(entry_index);
                }
                let _ = interval.count_before(&SeekBoundary::after(key));
            }
        }
    }
    if let Ok(index) = IndexBlock::new(bytes) {
        let _ = index.seek(&SeekBoundary::before(key));
        for number in 0..index.count().min(64) {
            let _ = index.entry(number);
        }
    }
}

proptest! {
    #[test]
    fn random_bytes_never_make_a_block_or_index_panic(
        bytes in vec(any::<u8>(), 0..200),
        count in 0u32..20,
        key in vec(any::<u8>(), 0..8),
    ) {
        parse_as_block_and_index(&bytes, &key);
        parse_as_block_and_index(&[&bytes[..], &count.to_le_bytes()].concat(), &key);
    }

    #[test]
    fn mutated_blocks_and_indexes_never_panic(
        flips in vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
        key in "user:[0-9]{2}",
        is_index in any::<bool>(),
    ) {
        let mut bytes = if is_index {
            let mut builder = IndexBlockBuilder::default();
            for number in 0..40u32 {
                let key = format!("user:{number:02}");
                builder.add(key.as_bytes(), 3, BlockHandle { offset: u64::from(number), len_bytes: 9 });
            }
            builder.finish(b"user:00", b"user:39")
        } else {
            let mut builder = DataBlockBuilder::default();
            for number in 0..40u64 {
                let key = format!("user:{number:02}");
                builder.add(&EntryRef { key: key.as_bytes(), rank: 1, seq: number });
            }
            builder.finish(<[u8]>::to_vec)
        };
        for (offset, byte) in flips {
            let offset = offset.index(bytes.len());
            bytes[offset] = byte;
        }
        parse_as_block_and_index(&bytes, key.as_bytes());
    }
}

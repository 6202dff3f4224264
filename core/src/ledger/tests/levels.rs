//! Tests of the two kinds of ledgers: new ones, and those of earlier versions, which also store the
//! hashes of their leaves.

use super::*;
use crate::disk::header::{FileHeader, FileKind};
use crate::error::Code;
use crate::ledger::FaultKind;

/// Adds blocks of small and long documents.
fn fill(ledger: &Ledger, counts: impl IntoIterator<Item = u64>) {
    for count in counts {
        add(ledger, count, |seq| Sample::record(seq, if seq % 9 == 4 { 2_000 } else { 30 }));
    }
}

/// The stored levels of the tree.
fn tile_names(ledger: &Ledger) -> Vec<String> {
    let mut names = ledger.store.names(&dir().join("tiles")).expect("a working disk");
    names.sort();
    names
}

#[test]
fn a_new_ledger_stores_no_leaf_hashes_and_an_older_one_continues_to_store_them() {
    for (has_leaf_level, names) in
        [(false, &["0.half.dat", "1.dat"][..]), (true, &["0.dat", "0.half.dat", "1.dat"][..])]
    {
        let bench = Bench::new(30_000, 512);
        let mut ledger = bench.create(has_leaf_level);
        for _ in 0..4 {
            fill(&ledger, [1, 90, 5]);
            ledger = bench.open(ledger.sync().expect("a working disk"));
            ledger.cut().expect("a whole ledger");
        }
        assert!(ledger.position().segment > 1);
        assert_eq!(tile_names(&ledger), names);
        assert_sound(&ledger);
        // A repair keeps the kind, because it does not change the segments.
        let whole = bench.files();
        ledger.rebuild_tiles().expect("sound leaves");
        assert_eq!(bench.files(), whole);
    }
}

#[test]
fn an_older_version_refuses_a_new_ledger_and_names_the_reason() {
    for has_leaf_level in HAS_LEAF_LEVEL {
        let bench = Bench::new(3_000, 512);
        let ledger = bench.create(has_leaf_level);
        fill(&ledger, [9, 9]);
        for number in 1..=ledger.position().segment {
            let path = ledger.store.segment_path(number);
            let bytes = bench.disk.read_file(&path);
            let header = FileHeader { kind: FileKind::LedgerSegment, owner: COLLECTION, number };
            // Earlier versions know no features of segments.
            let checked = header.check(bytes.first_chunk().expect("a file header"), &path);
            match has_leaf_level {
                true => checked.expect("readable by every version"),
                false => {
                    let error = checked.expect_err("a newer format");
                    assert_eq!(error.code(), Code::Unsupported, "{error}");
                    assert!(error.to_string().contains("needs a newer BlockDB"), "{error}");
                }
            }
        }
    }
}

#[test]
fn a_segment_of_the_other_kind_is_refused_and_named() {
    let benches = HAS_LEAF_LEVEL.map(|has_leaf_level| {
        let bench = Bench::new(3_000, 512);
        fill(&bench.create(has_leaf_level), (0..9).map(|_| 9));
        bench
    });
    let ledger = benches[0].create(false);
    ledger.extend_from_disk().expect("a working disk");
    let position = ledger.position();
    assert!(position.segment > 2);
    let path = ledger.store.segment_path(2);
    benches[0].disk.write_file(&path, benches[1].disk.read_file(&path));
    let (_, faults, _) = verify_all(&benches[0].open(position), 1);
    let found = faults.iter().find(|fault| fault.what.contains("another copy"));
    let found = found.expect("the segment has other features");
    assert_eq!((found.kind, &found.path, found.offset), (FaultKind::Damaged, &path, 20));
}

#[test]
fn a_copy_has_the_bytes_that_a_ledger_of_its_kind_would_have_written() {
    let counts = [3, 1, 40, 2, 17, 200, 1, 30];
    let options = || Bench::new(30_000, 512);
    let own = HAS_LEAF_LEVEL.map(|has_leaf_level| {
        let bench = options();
        fill(&bench.create(has_leaf_level), counts);
        bench.files()
    });
    for from in HAS_LEAF_LEVEL {
        for into in HAS_LEAF_LEVEL {
            // A backup can get its first blocks from a ledger of one kind and later ones from the other.
            let first = options().create(!from);
            let later = options().create(from);
            fill(&first, counts[..4].iter().copied());
            fill(&later, counts);
            let bench = options();
            let copy = bench.create(into);
            copy.copy_blocks(&first, first.position().end_seq).expect("copied");
            let copy = bench.open(copy.sync().expect("a working disk"));
            copy.copy_blocks(&later, later.position().end_seq).expect("copied");
            assert_eq!(copy.position().head, later.position().head);
            assert_eq!(bench.files(), own[usize::from(into)], "from {from} into {into}");
            assert_sound(&copy);
        }
    }
}

#[test]
fn a_purged_ledger_is_copied_into_either_kind() {
    for from in HAS_LEAF_LEVEL {
        let source = Bench::new(30_000, 512).create(from);
        fill(&source, [3, 40, 2]);
        let end = source.position();
        source.purge_bodies().expect("a sound ledger");
        for into in HAS_LEAF_LEVEL {
            let copy = Bench::new(30_000, 512).create(into);
            copy.copy_blocks(&source, end.end_seq).expect("copied");
            assert_eq!(assert_sound(&copy).root, source.root().expect("a root"));
        }
    }
}

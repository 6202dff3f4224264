//! Scans over blocks with many restart intervals, which are passed over without reading their keys.

use std::ops::Bound;

use super::*;

#[test]
fn a_batch_has_the_newest_entry_of_each_key() {
    let mut fixture = TableFixture::new(1 << 20);
    let key = |number: u64| format!("user:{number:08}").into_bytes();
    // Every 97th key has three revisions. The rank of an entry is its revision.
    let entries = (0..5000u64).flat_map(|number| {
        let revisions = if number % 97 == 0 { 3 } else { 1 };
        (1..=revisions).rev().map(move |rank| (number, rank))
    });
    let entries = entries.map(|(number, rank)| {
        Ok(TableEntry { key: key(number), rank, seq: 5000 * (rank - 1) + number })
    });
    let tables = fixture.write_tables(SortedIter::new(entries), &TableOptions::default());
    // A memtable has newer revisions, and keys between those of the table.
    let memtable = Arc::new(MemTable::new());
    for number in (0..5000).step_by(700) {
        memtable.insert(&key(number), 4, 20_000 + number);
        memtable.insert(&[&key(number)[..], b"+"].concat(), 1, 30_000 + number);
    }
    let set = TableSet::new(vec![memtable], vec![Vec::new(), tables]);

    let (low, high) = (key(100), key(4321));
    let ranges = [
        (Bound::Unbounded, Bound::Unbounded),
        (Bound::Included(&low[..]), Bound::Excluded(&high[..])),
        (Bound::Excluded(&low[..]), Bound::Included(&high[..])),
    ];
    for (lower, upper) in ranges {
        for end_seq in [2500, 7500, u64::MAX] {
            let scan = || set.scan(lower, upper, end_seq, false);
            let mut newest = scan().collect::<Result<Vec<_>>>().unwrap();
            newest.dedup_by(|later, first| later.key == first.key);
            let expected: Vec<u64> = newest.iter().map(|entry| entry.seq).collect();
            for batch_size in [1, 16, 40, 128, 10_000] {
                let mut newest_scan = scan().newest_only(end_seq);
                let mut actual = Vec::new();
                loop {
                    let batch = newest_scan.next_seqs(batch_size).unwrap();
                    actual.extend_from_slice(&batch);
                    if batch.len() < batch_size {
                        break;
                    }
                }
                assert_eq!(actual, expected, "{lower:?} to {upper:?}, {batch_size} at once");
            }
        }
    }
}

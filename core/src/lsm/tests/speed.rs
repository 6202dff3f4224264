//! Benchmarks, for manual runs in a release build with `--ignored --nocapture`. They print times
//! but do not check them.

use std::hint::black_box;
use std::ops::Bound;

use super::*;

/// The number of keys. Set `TABLE_KEYS` to change it, for example to separate instructions from
/// cache misses.
fn key_count() -> u64 {
    let configured = std::env::var("TABLE_KEYS").ok();
    configured.and_then(|count| count.parse().ok()).unwrap_or(1_000_000)
}

/// A permutation of all numbers. The resulting keys are unordered, and unique for unique numbers.
fn scatter(number: u64) -> u64 {
    let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ (mixed >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9)
}

fn scattered_key(number: u64) -> [u8; 16] {
    let mut key = [0; 16];
    let digits = format!("{:016x}", scatter(number));
    key.copy_from_slice(digits.as_bytes());
    key
}

/// CPU time of this thread in nanoseconds. Other load affects it only through the caches.
#[expect(clippy::disallowed_methods, reason = "a measurement is about real time")]
fn thread_cpu_ns() -> u64 {
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    statistics.split(' ').next().and_then(|ns| ns.parse().ok()).unwrap_or(0)
}

fn measure(label: &str, count: u64, mut work: impl FnMut(u64)) {
    let start = thread_cpu_ns();
    (0..count).for_each(&mut work);
    println!("{label}: {:.0} ns", (thread_cpu_ns() - start) as f64 / count as f64);
}

/// One table with keys of sixteen bytes, in random or ascending order.
fn write_benchmark_tables(
    fixture: &mut TableFixture,
    is_ascending: bool,
    options: &TableOptions,
) -> Vec<Arc<Table>> {
    let keys_total = key_count();
    let keys = (0..keys_total).map(|number| benchmark_key(number, is_ascending));
    let mut entries: Vec<([u8; 16], u64)> = keys.zip(0..keys_total).collect();
    entries.sort_unstable();
    let entries = entries.into_iter();
    let owned_entries =
        entries.map(|(key, seq)| Ok(TableEntry { key: key.to_vec(), rank: 1, seq }));
    let mut tables = Vec::new();
    let mut owned_entries = Some(owned_entries);
    measure("write of one table", 1, |_| {
        tables =
            fixture.write_tables(SortedIter::new(owned_entries.take().expect("once")), options);
    });
    let bytes: u64 = tables.iter().map(|table| table.meta().file_bytes).sum();
    println!("{} tables, {:.1} bytes per entry", tables.len(), bytes as f64 / keys_total as f64);
    tables
}

fn benchmark_key(number: u64, is_ascending: bool) -> [u8; 16] {
    if is_ascending {
        let text = format!("user:{number:011}");
        text.as_bytes().try_into().expect("sixteen bytes")
    } else {
        scattered_key(number)
    }
}

#[test]
#[ignore = "a measurement"]
fn memtable_insert_and_lookup() {
    for is_ascending in [false, true] {
        let memtable = MemTable::new();
        let keys: Vec<_> = (0..500_000).map(|number| benchmark_key(number, is_ascending)).collect();
        println!("in order: {is_ascending}");
        measure("insert", 500_000, |number| {
            memtable.insert(&keys[number as usize], 1, number);
        });
        measure("newest", 500_000, |number| {
            let number = scatter(number) % 500_000;
            black_box(memtable.get_newest(&keys[number as usize], u64::MAX));
        });
        println!("{} bytes per entry by estimate", memtable.bytes() / 500_000);
        for size in [100, 1000] {
            let memtable = Arc::new(MemTable::new());
            let mut batches = keys.chunks(size).zip((0..).step_by(size));
            measure(&format!("{size} inserts in one batch"), 500_000 / size as u64, |_| {
                let (batch, seq) = batches.next().expect("as many as there are");
                let entries = batch.iter().zip(seq..).map(|(key, seq)| (&key[..], 1, seq));
                memtable.insert_all(batch.len(), entries);
            });
            measure("newest", 500_000, |number| {
                let number = scatter(number) % 500_000;
                black_box(memtable.get_newest(&keys[number as usize], u64::MAX));
            });
            measure("all entries", 1, |_| {
                let mut entries = memtable.entries();
                while let Some(entry) = entries.next_entry().expect("memory cannot fail") {
                    black_box(entry);
                }
            });
            println!("{} bytes per entry by estimate", memtable.bytes() / 500_000);
        }
    }
}

#[test]
#[ignore = "a measurement"]
fn table_lookup() {
    for is_ascending in [false, true] {
        for block_bytes in [2048, 4096, 8192] {
            for compression in [Compression::None, Compression::Lz4] {
                let options = TableOptions { block_bytes, compression, ..TableOptions::default() };
                println!(
                    "in order: {is_ascending}, blocks of {block_bytes}, {}",
                    compression.as_str()
                );
                measure_lookups(is_ascending, &options);
            }
        }
    }
}

fn measure_lookups(is_ascending: bool, options: &TableOptions) {
    let keys_total = key_count();
    let mut fixture = TableFixture::new(256 << 20);
    let table = write_benchmark_tables(&mut fixture, is_ascending, options).remove(0);
    let keys: Vec<_> = (0..keys_total).map(|number| benchmark_key(number, is_ascending)).collect();
    let absent: Vec<_> =
        (keys_total..2 * keys_total).map(|number| benchmark_key(number, is_ascending)).collect();
    for label in ["cold", "warm"] {
        measure(&format!("{label} newest, present"), keys_total, |number| {
            let number = scatter(number) % keys_total;
            black_box(table.get_newest(&keys[number as usize], u64::MAX).unwrap());
        });
    }
    let mut hit_count = 0;
    if !is_ascending {
        measure("newest, absent", keys_total, |number| {
            let found = table.get_newest(&absent[number as usize], u64::MAX).unwrap();
            hit_count += u64::from(found.is_some());
        });
        assert_eq!(hit_count, 0);
    }
    let set = TableSet::new(Vec::new(), vec![Vec::new(), vec![table]]);
    // The last arguments are the end of the visible sequence numbers, and whether the scan is reversed.
    let scan = set.scan(Bound::Unbounded, Bound::Unbounded, u64::MAX, false);
    let mut scan = scan.newest_only(u64::MAX);
    measure("scan", keys_total, |_| {
        black_box(scan.next().unwrap().unwrap());
    });
    measure("scan of ten", 100_000, |number| {
        let number = scatter(number) % keys_total;
        let from = Bound::Included(&keys[number as usize][..]);
        let scan = set.scan(from, Bound::Unbounded, u64::MAX, false);
        black_box(scan.take(10).count());
    });
    let (hits, misses) = fixture.cache.hits_and_misses();
    println!("{hits} hits, {misses} misses, {} bytes cached\n", fixture.cache.bytes());
}

#[test]
#[ignore = "a measurement"]
fn flush_and_compaction() {
    let memtable = Arc::new(MemTable::new());
    (0..500_000)
        .for_each(|number| memtable.insert(&scattered_key(number), 2, key_count() + number));
    let mut fixture = TableFixture::new(64 << 20);
    let options = TableOptions::default();
    let mut tables = Vec::new();
    measure("flush of 500000, all", 1, |_| {
        tables = fixture.write_tables(memtable.entries(), &options)
    });
    let older = write_benchmark_tables(&mut fixture, false, &options);
    tables.extend(older);
    let inputs = tables.iter().map(|table| table.meta().number).collect();
    let job = CompactionJob { input_level: 0, output_level: 1, inputs, is_trivial_move: false };
    let cancel = crate::host::cancel::CancelFlag::default();
    let mut number = 100;
    let mut allocate_number = || {
        number += 1;
        number
    };
    measure("merge of 1500000, all", 1, |_| {
        let files = &fixture.files;
        compaction::run_compaction(&job, &tables, files, &mut allocate_number, &options, &cancel)
            .unwrap();
    });
}

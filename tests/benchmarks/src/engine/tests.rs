//! Checks that every adapter implements the trait correctly. The results of an engine that loses or invents records
//! would be worthless.

use super::*;
use crate::data::{self, KeyOrder};
use clap::ValueEnum;

const SETTINGS: EngineSettings =
    EngineSettings { memory_bytes: 64 << 20, readers: 1, is_unsynced: false };

/// The engines of this build.
fn built_engines() -> impl Iterator<Item = &'static EngineKind> {
    let is_built =
        |kind: &&EngineKind| cfg!(feature = "rocksdb") || kind.package_name() != "librocksdb-sys";
    EngineKind::value_variants().iter().filter(is_built)
}

fn scan_values(engine: &dyn Engine, start: &[u8], limit: usize) -> Vec<Vec<u8>> {
    let mut values = Vec::new();
    let mut reader = engine.reader().unwrap();
    reader.scan(start, limit, &mut |value| values.push(value.to_vec())).unwrap();
    values
}

#[test]
fn written_records_are_read_back_in_order_also_after_reopening() {
    for kind in built_engines() {
        let dir = tempfile::tempdir().unwrap();
        let items: Vec<BenchRecord> =
            (0..3_000).map(|index| data::item(KeyOrder::Ascending, index)).collect();
        let engine = kind.open(dir.path(), &SETTINGS).unwrap();
        engine.put_durable(&items[0]).unwrap();
        engine.put_batch_durable(&items[1..100]).unwrap();
        engine.ingest(&mut items[100..1_500].iter().cloned()).unwrap();
        engine.ingest_synced(&mut items[1_500..].iter().cloned()).unwrap();
        engine.wait_for_background_work().unwrap();
        engine.close().unwrap();

        let engine = kind.open(dir.path(), &SETTINGS).unwrap();
        let all = scan_values(&*engine, b"", usize::MAX);
        assert_eq!(all.len(), items.len(), "{}", kind.name());
        assert!(all.iter().zip(&items).all(|(values, item)| *values == item.value));
        let limited_scan = scan_values(&*engine, &items[500].key, 7);
        assert_eq!(
            (limited_scan.len(), &limited_scan[0][..]),
            (7, &items[500].value[..]),
            "{}",
            kind.name()
        );

        let mut value_bytes = Vec::new();
        let mut reader = engine.reader().unwrap();
        assert!(
            reader
                .get(&items[2_999].key, &mut |value| value_bytes.extend_from_slice(value))
                .unwrap()
        );
        assert_eq!(value_bytes, items[2_999].value);
        assert!(!reader.get(b"no-such-key-here", &mut |_| panic!("visited")).unwrap());
        drop(reader);
        engine.close().unwrap();
        kind.verify(dir.path(), &SETTINGS).unwrap();
    }
}

#[test]
fn engines_that_check_for_duplicates_refuse_them() {
    for kind in built_engines() {
        let rejects_duplicates = !matches!(kind, EngineKind::Rocksdb | EngineKind::Fjall);
        let dir = tempfile::tempdir().unwrap();
        let engine = kind.open(dir.path(), &SETTINGS).unwrap();
        let item = data::item(KeyOrder::Random, 1);
        engine.put_durable(&item).unwrap();
        assert_eq!(engine.put_durable(&item).is_err(), rejects_duplicates, "{}", kind.name());
        let pair = [data::item(KeyOrder::Random, 2), item];
        assert_eq!(engine.put_batch_durable(&pair).is_err(), rejects_duplicates, "{}", kind.name());
        engine.close().unwrap();
    }
}

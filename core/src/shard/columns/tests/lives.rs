//! Random lives of a collection. Whenever background work is idle, all of this holds:
//! - The common fields of the recent records have columns, and a first query uses them.
//! - The query has the same result as a model.
//! - The columns keep their limit of disk space, and forbidden fields have none.
//! - No column file has an erased value, or the name of a field whose records are all erased.
//! - Making columns has read nothing from the archive.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{
    STRIPE_ROWS, column_bytes, column_files, erase, faults_found_by_verify, test_options,
    used_columns_and_read_count,
};
use crate::archive::memory::MemoryStores;
use crate::cases::case_count;
use crate::disk::simulated::{CrashMode, SimDisk};
use crate::host::simulated::SimClock;
use crate::shard::columns::sampling::first_recent_seq;
use crate::shard::columns::{LARGE_LEAVES_MIN, field_id};
use crate::{ArchiveSettings, Collection, CollectionOptions, Db, Document, Result, doc};

const STEP_COUNT: usize = 14;
/// The values of `kind`, and of the field of an era.
const VALUE_COUNT: u64 = 7;

/// A record of the model. All records of an *era* have one field that no other record has.
#[derive(Clone, Copy)]
struct Event {
    number: u64,
    era: u64,
}

struct Life {
    random: StdRng,
    disk: SimDisk,
    clock: SimClock,
    stores: MemoryStores,
    db: Db,
    /// The records that are not erased, by their keys.
    events: BTreeMap<String, Event>,
    next_number: u64,
    era: u64,
    era_start_seq: u64,
    setting: &'static str,
    /// Erased values and names.
    erased_texts: Vec<String>,
}

fn era_field(era: u64) -> String {
    format!("era-{era:03}")
}

impl Event {
    fn key(self) -> String {
        format!("k{}", self.number)
    }

    /// Only some records have one, so that its column is small.
    fn owner(self) -> Option<String> {
        self.number.is_multiple_of(3).then(|| format!("owner-{:05}", self.number))
    }

    fn document(self) -> Document {
        let value = self.number % VALUE_COUNT;
        let owner = self.owner().map_or("null".to_owned(), |owner| format!("{owner:?}"));
        let field = era_field(self.era);
        let text = format!("{:x}", self.number.wrapping_mul(0x2545_f491_4f6c_dd1d)).repeat(8);
        let json = format!(
            r#"{{"kind": {value}, "{field}": {value}, "owner": {owner}, "text": "{text}"}}"#
        );
        Document::from_json(&json).unwrap()
    }
}

fn open(disk: &SimDisk, clock: &SimClock, stores: &MemoryStores) -> Db {
    let archive =
        ArchiveSettings { place: "s3://old".into(), after: "1d".into(), ..Default::default() };
    let options = test_options(disk, clock).archive_stores(Arc::new(stores.clone()));
    options.archive(archive).open("/db").unwrap()
}

impl Life {
    fn new(seed: u64) -> Life {
        let disk = SimDisk::new();
        let clock = SimClock::new(1_700_000_000_000_000);
        let stores = MemoryStores::default();
        let db = open(&disk, &clock, &stores);
        let options = CollectionOptions::new().revisions(seed.is_multiple_of(2)).block_records(50);
        db.create_collection("e", options).unwrap();
        Life {
            random: StdRng::seed_from_u64(seed),
            disk,
            clock,
            stores,
            db,
            events: BTreeMap::new(),
            next_number: 0,
            era: 0,
            era_start_seq: 0,
            setting: "",
            erased_texts: Vec::new(),
        }
    }

    fn collection(&self) -> Collection {
        self.db.collection("e")
    }

    fn end_seq(&self) -> u64 {
        self.db.database().shard.snapshot().by_name("e").unwrap().end_seq
    }

    fn new_records(&mut self, count: u64) -> Vec<(String, Document)> {
        let numbers = self.next_number..self.next_number + count;
        self.next_number += count;
        let events: Vec<Event> = numbers.map(|number| Event { number, era: self.era }).collect();
        self.events.extend(events.iter().map(|event| (event.key(), *event)));
        events.into_iter().map(|event| (event.key(), event.document())).collect()
    }

    fn insert_batch(&mut self, count: u64) {
        self.collection().insert_many(self.new_records(count)).unwrap();
    }

    fn step(&mut self) {
        let count = self.random.random_range(1..STRIPE_ROWS);
        match self.random.random_range(0..10) {
            0 => {
                for record in self.new_records(count) {
                    self.collection().insert(record).unwrap();
                }
            }
            1 => self.insert_batch(2 * count),
            2 => {
                let records = self.new_records(count);
                let insert_all = |tx: &crate::Transaction| -> Result<()> {
                    let events = tx.collection("e");
                    records.iter().try_for_each(|record| events.insert(record.clone()).map(drop))
                };
                self.db.transaction(insert_all).unwrap();
            }
            3 | 4 => {
                self.era += 1;
                self.era_start_seq = self.end_seq();
                self.insert_batch(count + STRIPE_ROWS / 2);
            }
            5 => {
                self.db.close().unwrap();
                self.db = open(&self.disk, &self.clock, &self.stores);
            }
            6 => self.crash_during_background_work(count),
            7 => self.erase_some(),
            8 => {
                self.setting = ["", "", "-*", "-kind"][self.random.random_range(0..4)];
                self.collection().configure(&[("columns".into(), self.setting.into())]).unwrap();
            }
            _ => {
                // Only the records from before this step become old enough for the archive.
                self.db.wait_until_idle().unwrap();
                self.clock.advance_us(2 * 86_400_000_000);
                self.insert_batch(2 * STRIPE_ROWS + count);
                self.db.database().archive().move_due_segments(&mut || {}).unwrap();
            }
        }
    }

    fn crash_during_background_work(&mut self, count: u64) {
        self.insert_batch(count);
        self.disk.crash_at_op(self.disk.op_count() + self.random.random_range(0..60));
        let is_crashed = self.db.wait_until_idle().is_err();
        let modes = CrashMode::WITH_RELIABLE_SYNC;
        let image = self.disk.crash_image(modes[count as usize % modes.len()], count);
        if !is_crashed {
            self.disk.crash_at_op(self.disk.op_count());
        }
        self.disk = image;
        self.db = open(&self.disk, &self.clock, &self.stores);
    }

    /// Erases one record, and all records of an earlier era.
    fn erase_some(&mut self) {
        let number = self.random.random_range(0..self.next_number) / 3 * 3;
        let era = Some(self.random.random_range(1..self.era.max(2))).filter(|era| *era < self.era);
        let is_erased = |event: &Event| event.number == number || Some(event.era) == era;
        let erased: Vec<Event> = self.events.values().copied().filter(is_erased).collect();
        let keys: Vec<String> = erased.iter().map(|event| event.key()).collect();
        if keys.is_empty() {
            return;
        }
        erase(&self.collection(), &Vec::from_iter(keys.iter().map(String::as_str))).unwrap();
        self.events.retain(|_, event| !is_erased(event));
        self.erased_texts.extend(erased.iter().filter_map(|event| event.owner()).take(3));
        self.erased_texts.extend(era.map(era_field));
        self.check_erased_texts();
    }

    fn check_erased_texts(&self) {
        for file in column_files(&self.disk) {
            let bytes = self.disk.read_file(&file);
            for text in &self.erased_texts {
                assert!(memchr::memmem::find(&bytes, text.as_bytes()).is_none(), "{text}");
            }
        }
    }

    /// Uses a read-only copy for the queries, so that none of them requests a column.
    fn check(&self) {
        self.db.database().shard.seal_all().unwrap();
        let read_bytes = self.stores.state().read_bytes;
        self.db.wait_until_idle().unwrap();
        assert_eq!(self.stores.state().read_bytes, read_bytes, "the archive was read");
        let damages = self.db.database().shard.env.file_pool.damage_registry().list();
        assert!(damages.is_empty(), "{damages:?}");
        self.check_erased_texts();

        let view = self.db.database().shard.snapshot().by_name("e").unwrap().clone();
        let ledger = &view.collection.ledger;
        let archived_bytes = ledger.archived_part().unwrap().map_or(0, |part| part.bytes);
        let bytes_max = (ledger.bytes_on_disk() + archived_bytes).max(view.body_bytes) / 2;
        assert!(column_bytes(&self.disk) <= bytes_max);
        let files = view.collection.column_files().unwrap();
        assert!(self.setting != "-*" || column_files(&self.disk).is_empty());
        assert!(self.setting != "-kind" || files.keys().all(|(id, _)| *id != field_id("kind")));

        let image = self.disk.process_crash_image();
        let options = test_options(&image, &self.clock).read_only(true);
        let reader = options.archive_stores(Arc::new(self.stores.clone())).open("/db").unwrap();
        let local_seq = ledger.archived_end_seq().unwrap().next_multiple_of(STRIPE_ROWS);
        let recent_count = view.end_seq - first_recent_seq(view.end_seq, STRIPE_ROWS);
        let is_era_common = 3 * (view.end_seq - self.era_start_seq) > recent_count;
        let has_columns = self.setting != "-*";
        let events = reader.collection("e");
        self.check_query(&events, None, local_seq, has_columns && self.setting != "-kind");
        self.check_query(&events, Some(self.era), local_seq, has_columns && is_era_common);
    }

    /// Queries the field of `era`, or else `kind`. If it `has_column`, this must cover the leaves from `local_seq` on.
    fn check_query(&self, events: &Collection, era: Option<u64>, local_seq: u64, has_column: bool) {
        let field = era.map_or("kind".to_owned(), era_field);
        if has_column {
            let filter = format!(r#"{{"{field}": -1, "$seq": {{"$gte": {local_seq}}}}}"#);
            let (columns, read_count) =
                used_columns_and_read_count(events, Document::from_json(&filter).unwrap());
            assert_eq!(columns, [field.as_str()]);
            assert!(read_count < STRIPE_ROWS / 16, "{field}: {read_count}");
        }
        let matches = |event: &&Event| {
            event.number % VALUE_COUNT == 3 && era.is_none_or(|era| era == event.era)
        };
        let filter = Document::from_json(&format!(r#"{{"{field}": 3}}"#)).unwrap();
        let expected_count = self.events.values().filter(matches).count() as u64;
        assert_eq!(events.find(filter).unwrap().count().unwrap(), expected_count, "{field}");
    }
}

#[test]
fn after_any_life_the_common_fields_have_columns_and_erased_data_has_none() {
    for seed in 0..u64::from(case_count(80)) {
        println!("seed {seed}");
        let mut life = Life::new(seed);
        life.insert_batch(LARGE_LEAVES_MIN);
        for _ in 0..STEP_COUNT {
            life.step();
            if life.random.random_bool(0.4) {
                life.check();
            }
        }
        life.collection().insert(doc! {}).unwrap();
        life.check();
        assert!(faults_found_by_verify(&life.db).is_empty());
    }
}

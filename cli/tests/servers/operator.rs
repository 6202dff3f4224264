//! What an operator can do with the files and the signing key, although no command does it.
#![allow(clippy::unwrap_used, reason = "a part of tests")]

use std::path::Path;
use std::sync::Arc;

use blockdb::internals::collection::CollectionDescriptor;
use blockdb::internals::host::{Clock, Host};
use blockdb::internals::shard::commit::admin_op::AdminOp;
use blockdb::proof::Positions;
use blockdb::{Db, EraseOptions, Options};

/// The clock of the machine, set ahead by some microseconds.
#[derive(Debug)]
struct OffsetClock(Arc<dyn Clock>, i64);

impl Clock for OffsetClock {
    fn wall_us(&self) -> i64 {
        self.0.wall_us() + self.1
    }

    fn monotonic_us(&self) -> u64 {
        self.0.monotonic_us()
    }
}

/// Opens a database with a clock that is `days` ahead, and confirms this clock.
pub fn open_with_clock_ahead(dir: &Path, days: i64) -> Db {
    let mut host = Host::real();
    host.clock = Arc::new(OffsetClock(host.clock.clone(), days * 86_400_000_000));
    let db = Options::new().host(host).open(dir).unwrap();
    let is_clock_confirmed = true;
    db.database().eraser().expire(is_clock_confirmed, &None).unwrap();
    db
}

/// Removes the minimum age and the holds of a collection, without a leaf in its log.
pub fn strip_retention_rules(db: &Db, name: &str) {
    let shard = &db.database().shard;
    let mut descriptor =
        CollectionDescriptor::clone(&shard.snapshot().by_name(name).unwrap().descriptor);
    descriptor.settings.retain_min_days = 0;
    descriptor.holds.clear();
    AdminOp::begin(shard).unwrap().commit_descriptor(&descriptor, None).unwrap();
}

/// Lets records expire, without a leaf with this setting in their log.
pub fn expire_without_settings_leaf(db: &Db, name: &str, days: u64) {
    let shard = &db.database().shard;
    let mut descriptor =
        CollectionDescriptor::clone(&shard.snapshot().by_name(name).unwrap().descriptor);
    descriptor.settings.retain_max_days = days;
    AdminOp::begin(shard).unwrap().commit_descriptor(&descriptor, None).unwrap();
    db.database().eraser().expire(true, &None).unwrap();
}

pub fn erase(db: &Db, name: &str, key: &str) {
    let options = EraseOptions { reason: "cleanup".to_owned(), ..Default::default() };
    db.collection(name).erase(&[key], &options).unwrap();
}

/// Removes a document from the ledger, without an erasure leaf.
pub fn withhold_document(db: &Db, name: &str, key: &str) {
    let collection = db.collection(name);
    collection.checkpoint().unwrap();
    let positions = Positions::from_iter([collection.get(key).unwrap().unwrap().seq]);
    let state = db.database().shard.snapshot();
    let ledger = &state.by_name(name).unwrap().collection.ledger;
    // Hidden records are no longer returned. `erase` then removes their documents from the files.
    ledger.hide_records(&positions);
    ledger.erase(&positions, &|| {}).unwrap();
}

//! BlockDB through its public Rust API, with default settings. The duplicate check, SHA-256, the Merkle log and blocks
//! are all active. Loading ends when every record is durable, sealed, and stored in the ledger and the tiles.

use anyhow::{Context, Result, ensure};
use blockdb::{
    Collection, CollectionOptions, Db, Document, DocumentRef, Durability, Error, Options, Value,
    VerifyOptions, doc,
};
use std::path::Path;

use super::{Engine, EngineSettings, Reader, bytes_to_mib};
use crate::data::{BenchRecord, Key};

const COLLECTION: &str = "bench";
const FIELD: &str = "v";

pub struct Blockdb {
    db: Db,
    collection: Collection,
}

pub fn options(settings: &EngineSettings) -> String {
    format!(
        "memory_mb {}, other settings default: durability sync, duplicate check, SHA-256, Merkle \
         log, blocks; a record is a document with one binary field; values are read where they are \
         stored, in scans with for_each, like those of the other engines; ingest with insert_many \
         in batches of 1,000, each of which is synced before it is visible (waiting batches share a \
         sync), then seal, so the time includes the ledger and the tiles; ingest-unsynced with \
         durability none, where the log is synced before each block and by the seal",
        bytes_to_mib(settings.memory_bytes)
    )
}

fn open(dir: &Path, settings: &EngineSettings) -> Result<Db> {
    let durability = if settings.is_unsynced { Durability::None } else { Durability::Sync };
    let options = Options::new().memory_mb(bytes_to_mib(settings.memory_bytes) as u64);
    Ok(options.durability(durability).open(dir)?)
}

impl Blockdb {
    pub fn open(dir: &Path, settings: &EngineSettings) -> Result<Self> {
        let db = open(dir, settings)?;
        let options = CollectionOptions::new().if_not_exists(true);
        let collection = db.create_collection(COLLECTION, options)?;
        Ok(Self { db, collection })
    }
}

/// Reopens the folder and verifies all hashes.
pub fn verify(dir: &Path, settings: &EngineSettings) -> Result<()> {
    let db = open(dir, settings)?;
    let report = db.verify(&VerifyOptions::default(), &|_, _| {})?;
    ensure!(report.is_clean(), "verify found faults: {:?}", report.faults);
    Ok(db.close()?)
}

fn record(item: &BenchRecord) -> (String, Document) {
    let key = String::from_utf8(item.key.to_vec()).expect("keys of the benchmark are ASCII");
    (key, doc! { FIELD: Value::Binary(item.value.to_vec()) })
}

fn key_as_str(key: &[u8]) -> Result<&str> {
    std::str::from_utf8(key).context("keys of the benchmark are ASCII")
}

/// Visits the value in a document, without a copy. RocksDB and fjall lend their values too.
fn visit_field(document: DocumentRef<'_>, visit: &mut dyn FnMut(&[u8])) -> blockdb::Result<()> {
    match document.binary(FIELD)? {
        Some(value) => visit(value),
        None => return Err(Error::invalid(format!("a record without a value: {document:?}"))),
    }
    Ok(())
}

impl Engine for Blockdb {
    fn put_durable(&self, item: &BenchRecord) -> Result<()> {
        self.collection.insert(record(item))?;
        Ok(())
    }

    fn put_batch_durable(&self, items: &[BenchRecord]) -> Result<()> {
        self.collection.insert_many(items.iter().map(record))?;
        Ok(())
    }

    fn ingest(&self, items: &mut dyn Iterator<Item = BenchRecord>) -> Result<()> {
        self.collection.insert_many(items.map(|item| record(&item)))?;
        self.collection.seal()?;
        Ok(())
    }

    fn ingest_synced(&self, items: &mut dyn Iterator<Item = BenchRecord>) -> Result<()> {
        self.ingest(items)
    }

    fn reader(&self) -> Result<Box<dyn Reader + '_>> {
        Ok(Box::new(BlockdbReader(&self.collection)))
    }

    fn wait_for_background_work(&self) -> Result<()> {
        Ok(self.db.wait_until_idle()?)
    }

    fn close(self: Box<Self>) -> Result<()> {
        Ok(self.db.close()?)
    }
}

struct BlockdbReader<'a>(&'a Collection);

impl Reader for BlockdbReader<'_> {
    fn get(&mut self, key: &Key, visit: &mut dyn FnMut(&[u8])) -> Result<bool> {
        let Some(record) = self.0.get(key_as_str(key)?)? else { return Ok(false) };
        visit_field(record.document.borrowed(), visit)?;
        Ok(true)
    }

    fn scan(&mut self, start: &[u8], limit: usize, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let mut scan =
            if start.is_empty() { self.0.scan(..) } else { self.0.scan(key_as_str(start)?..) };
        if limit < usize::MAX {
            scan = scan.limit(limit as u64);
        }
        Ok(scan.for_each(|record| visit_field(record.document, visit))?)
    }
}

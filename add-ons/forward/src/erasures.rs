//! Finds the records that an erasure has removed. The change feed leaves them out without a trace.

use std::sync::Arc;

use blockdb::api::Trust;
use blockdb::api::operation::Operation;
use blockdb::api::operation::erased::{ErasedPage, ListErased};
use blockdb::proof::{Erasure, VerifierKeys};
use blockdb::{Code, Collection, Db, Document, ErasureInfo, Error, LogBound, Result, Timestamp};

use crate::event::{ErasedKey, ErasedRecords};
use crate::source::Source;

/// The notice of a larger erasure has only positions.
const LISTED_RECORDS_MAX: u64 = 500;
/// For how long a notice waits until this node can read the leaf of its erasure.
const REPLICA_WAIT_US: i64 = 10_000_000;

/// The request for the erasures after `after`, up to the leaf `last_seq`.
pub fn request(collection: &str, after: LogBound, last_seq: u64) -> ListErased {
    ListErased {
        collection: collection.to_owned(),
        after: (after != LogBound::Open).then(|| after.to_string()),
        until: Some(last_seq.to_string()),
        ..ListErased::default()
    }
}

/// Reads one page. `Collection::erasures` would read all pages into memory.
pub fn read_page(db: &Db, request: &ListErased) -> Result<ErasedPage> {
    let response =
        db.perform_named(&ListErased::FACTS.path(), &Document::from_serialize(request)?)?;
    serde_json::from_str(&response)
        .map_err(|error| Error::new(Code::Internal, format!("invalid list of erasures: {error}")))
}

/// Passes the erasures of `request` to `visit`, divided by keys.
fn visit_by_key(db: &Db, request: ListErased, mut visit: impl FnMut(ErasureInfo)) -> Result<()> {
    let mut request = ListErased { by_key: true, ..request };
    loop {
        let page = read_page(db, &request)?;
        page.erasures.into_iter().for_each(&mut visit);
        let Some((from_erasure, from_seq)) = page.next else { return Ok(()) };
        request = ListErased { from_erasure, from_seq, ..request };
    }
}

/// Counts the erased records after `after`, up to `last_seq`. The range must not contain the leaf of an erasure.
pub fn count_erased(db: &Db, collection: &str, after: LogBound, last_seq: u64) -> Result<u64> {
    let mut count = 0;
    visit_by_key(db, request(collection, after, last_seq), |part| count += part.records)?;
    Ok(count)
}

/// Describes the records of `erasure`, without documents and personal keys. `warnings` gets the reason if it lacks the
/// positions.
pub fn describe(
    source: &Source,
    erasure: &ErasureInfo,
    warnings: &mut Vec<String>,
) -> Result<ErasedRecords> {
    let db = &source.db;
    let mut keys = Vec::new();
    if erasure.records <= LISTED_RECORDS_MAX {
        let own_leaf = request(&erasure.collection, (erasure.seq - 1).into(), erasure.seq);
        visit_by_key(db, own_leaf, |part| {
            let key = part.key.filter(|_| part.seq == erasure.seq);
            keys.extend(key.map(|key| ErasedKey { key, revisions: part.revisions }));
        })?;
    }
    let age_us = db.database().wall_us() - Timestamp::parse(&erasure.timestamp)?.micros();
    let positions = match read_positions(source, erasure) {
        Ok(positions) => Some(positions),
        Err(error) if error.code() == Code::Unavailable && age_us < REPLICA_WAIT_US => {
            return Err(error);
        }
        Err(error) => {
            let ErasureInfo { seq, collection, .. } = erasure;
            warnings.push(format!(
                "the notice of the erasure at seq {seq} of {collection} has no positions: {error}"
            ));
            None
        }
    };
    let keys = (!keys.is_empty()).then_some(keys);
    Ok(ErasedRecords { records: erasure.records, positions, keys })
}

/// Reads the positions in the leaf of `erasure`. Only a verified read returns such a leaf, and needs its files and a
/// signature. Errors: `unavailable` if the replica on this node is behind.
fn read_positions(source: &Source, erasure: &ErasureInfo) -> Result<Vec<(u64, u64)>> {
    let name = &erasure.collection;
    let no_replica_error =
        || Error::new(Code::Unsupported, "this node has no replica of its group");
    let local_db = source.local_copy_of(name).ok_or_else(no_replica_error)?;
    let keys = VerifierKeys::parse(&source.db.verifier_key()?)?;
    let collection = local_db.trusting(Arc::new(Trust::new(keys, None)?)).collection(name);
    if local_db.database().is_leader() {
        return read_leaf_positions(&collection, erasure);
    }
    read_leaf_positions(&collection, erasure).or_else(|error| {
        // Only the leader can sign the leaf.
        source.db.collection(name).checkpoint()?;
        Err(Error::new(Code::Unavailable, format!("this node is behind: {}", error.detail())))
    })
}

fn read_leaf_positions(collection: &Collection, erasure: &ErasureInfo) -> Result<Vec<(u64, u64)>> {
    for leaves in collection.leaves_verified(erasure.seq, erasure.seq + 1)? {
        if let Some((_, body)) = leaves?.into_iter().find_map(|leaf| leaf.opening) {
            let leaf = Erasure::from_document(&Document::from_canonical(body)?, erasure.seq)?;
            return Ok(leaf.positions.runs().to_vec());
        }
    }
    Err(Error::new(Code::Corrupt, format!("the erasure at {} has no body", erasure.seq)))
}

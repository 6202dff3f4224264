//! Finds the records that an erasure has removed. The change feed leaves them out without a trace.

use std::sync::Arc;

use blockdb::api::Trust;
use blockdb::api::operation::Operation;
use blockdb::api::operation::erased::{ErasedPage, ListErased};
use blockdb::proof::{Erasure, VerifierKeys};
use blockdb::{Code, Db, Document, ErasureInfo, Error, LogBound, Result};

use crate::event::{ErasedKey, ErasedRecords};

/// The notice of a larger erasure has only positions.
const LISTED_RECORDS_MAX: u64 = 500;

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

/// Describes the records of `erasure`, without documents and personal keys.
pub fn describe(db: &Db, erasure: &ErasureInfo) -> Result<ErasedRecords> {
    let mut keys = Vec::new();
    if erasure.records <= LISTED_RECORDS_MAX {
        let own_leaf = request(&erasure.collection, (erasure.seq - 1).into(), erasure.seq);
        visit_by_key(db, own_leaf, |part| {
            let key = part.key.filter(|_| part.seq == erasure.seq);
            keys.extend(key.map(|key| ErasedKey { key, revisions: part.revisions }));
        })?;
    }
    Ok(ErasedRecords {
        records: erasure.records,
        positions: read_positions(db, erasure)?,
        keys: (!keys.is_empty()).then_some(keys),
    })
}

/// Reads the positions in the leaf of `erasure`. Only verified reads return such a leaf, so the result is `None` for a
/// database that cannot sign, and for a cluster with several groups.
fn read_positions(db: &Db, erasure: &ErasureInfo) -> Result<Option<Vec<(u64, u64)>>> {
    if db.database().status().has_groups || !db.can_sign() {
        return Ok(None);
    }
    let trust = Trust::new(VerifierKeys::parse(&db.verifier_key()?)?, None)?;
    let collection = db.trusting(Arc::new(trust)).collection(&erasure.collection);
    for leaves in collection.leaves_verified(erasure.seq, erasure.seq + 1)? {
        if let Some((_, body)) = leaves?.into_iter().find_map(|leaf| leaf.opening) {
            let leaf = Erasure::from_document(&Document::from_canonical(body)?, erasure.seq)?;
            return Ok(Some(leaf.positions.runs().to_vec()));
        }
    }
    Err(Error::new(Code::Corrupt, format!("the erasure at {} has no body", erasure.seq)))
}

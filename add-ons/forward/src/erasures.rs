//! Counts and lists the records that erasures have removed. The feed has only their positions.

use blockdb::api::operation::Operation;
use blockdb::api::operation::erased::{ErasedPage, ListErased};
use blockdb::{Code, Db, Document, ErasureInfo, Error, LogBound, Removal, Result};

use crate::event::{ErasedKey, ErasedRecords, Position};

/// The notice of a larger erasure has only positions.
const LISTED_RECORDS_MAX: u64 = 500;

/// The request for the erasures after `after`, up to the leaf `last_seq`.
fn request(collection: &str, after: LogBound, last_seq: u64) -> ListErased {
    ListErased {
        collection: collection.to_owned(),
        after: (after != LogBound::Open).then(|| after.to_string()),
        until: Some(last_seq.to_string()),
        ..ListErased::default()
    }
}

/// Reads one page. `Collection::erasures` would read all pages into memory.
fn read_page(db: &Db, request: &ListErased) -> Result<ErasedPage> {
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
fn count_erased(db: &Db, collection: &str, after: LogBound, last_seq: u64) -> Result<u64> {
    let mut count = 0;
    visit_by_key(db, request(collection, after, last_seq), |part| count += part.records)?;
    Ok(count)
}

/// Counts the records between `after` and the last of `leaves` that the feed has left out, because they were erased. Each of
/// `leaves` says whether it is an erasure.
pub fn count_skipped(
    db: &Db,
    collection: &str,
    mut after: LogBound,
    leaves: &[(Position, bool)],
) -> Result<u64> {
    let mut count = 0;
    for part in leaves.split_inclusive(|(_, is_erasure)| *is_erasure) {
        let Some(&(last, is_erasure)) = part.last() else { continue };
        let is_gapless =
            matches!(after, LogBound::Record { seq, .. } if seq + part.len() as u64 == last.seq);
        if !is_gapless {
            count += count_erased(db, collection, after, last.seq - u64::from(is_erasure))?;
        }
        after = last.into();
    }
    Ok(count)
}

/// Describes the records of the `erasure` at `seq`, without documents and personal keys.
pub fn describe(db: &Db, erasure: &Removal, seq: u64) -> Result<ErasedRecords> {
    let own_leaf = request(&erasure.collection, (seq - 1).into(), seq);
    let records = read_page(db, &own_leaf)?.erasures.iter().map(|it| it.records).sum();
    let mut keys = Vec::new();
    if records <= LISTED_RECORDS_MAX {
        visit_by_key(db, own_leaf, |part| {
            let key = part.key.filter(|_| part.seq == seq);
            keys.extend(key.map(|key| ErasedKey { key, revisions: part.revisions }));
        })?;
    }
    let keys = (!keys.is_empty()).then_some(keys);
    Ok(ErasedRecords { records, positions: erasure.positions.clone(), keys })
}

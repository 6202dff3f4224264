//! Reads the next records and erasures of one collection, in the order of its log.

use blockdb::{Db, ErasureInfo, LogBound, Record, Result};

use crate::erasures;
use crate::event::Position;
use crate::source::{LogRange, Source};

/// The size of an event without its key and its document, roughly.
const EVENT_OVERHEAD_BYTES: usize = 150;

/// A leaf that becomes an event.
#[derive(Debug)]
pub enum Leaf {
    Record(Record),
    Erasure(ErasureInfo),
}

/// Consecutive leaves after a cursor.
#[derive(Debug)]
pub struct Leaves {
    pub list: Vec<(Position, Leaf)>,
    /// Whether the range has no further ones. Otherwise `list` is not empty.
    pub is_complete: bool,
}

/// Reads the leaves of `range`. It stops at the first record that exceeds `bytes_max`.
///
/// Errors: `precondition_failed` if the range begins in another log.
pub fn read(source: &Source, range: LogRange<'_>, bytes_max: usize) -> Result<Leaves> {
    let LogRange { collection, after, last_seq, .. } = range;
    // Read the records.
    let mut list = Vec::new();
    let mut bytes = 0;
    let mut is_complete = true;
    for record in source.changes(range)? {
        match record {
            Ok(record) => {
                bytes += EVENT_OVERHEAD_BYTES + record.key.len() + record.document.len_bytes();
                let position = Position { seq: record.seq, time: record.timestamp };
                list.push((position, Leaf::Record(record)));
                is_complete = bytes <= bytes_max;
            }
            Err(error) if list.is_empty() => return Err(error),
            // The records before a damaged one can be sent. The read that follows them returns the error.
            Err(_) => is_complete = false,
        }
        if !is_complete {
            break;
        }
    }

    // Add the erasures in the same range.
    let last_read = list.last().filter(|_| !is_complete);
    let last_seq = last_read.map_or(last_seq, |(position, _)| position.seq);
    let page = erasures::read_page(&source.db, &erasures::request(collection, after, last_seq))?;
    if let Some((next_erasure_seq, _)) = page.next {
        list.retain(|(position, _)| position.seq < next_erasure_seq);
        is_complete = false;
    }
    for erasure in page.erasures {
        let time = blockdb::Timestamp::parse(&erasure.timestamp)?;
        list.push((Position { seq: erasure.seq, time }, Leaf::Erasure(erasure)));
    }
    list.sort_by_key(|(position, _)| position.seq);
    Ok(Leaves { list, is_complete })
}

/// Counts the records between `after` and the last of `leaves` that the feed has left out, because they were erased.
pub fn count_skipped(
    db: &Db,
    collection: &str,
    mut after: LogBound,
    leaves: &[(Position, Leaf)],
) -> Result<u64> {
    let mut count = 0;
    for part in leaves.split_inclusive(|(_, leaf)| matches!(leaf, Leaf::Erasure(_))) {
        let Some((last, last_leaf)) = part.last() else { continue };
        let is_gapless =
            matches!(after, LogBound::Record { seq, .. } if seq + part.len() as u64 == last.seq);
        if !is_gapless {
            let last_seq = last.seq - u64::from(matches!(last_leaf, Leaf::Erasure(_)));
            count += erasures::count_erased(db, collection, after, last_seq)?;
        }
        after = (*last).into();
    }
    Ok(count)
}

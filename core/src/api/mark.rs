//! The position of an event in the order of all events of a database, and its encoding as a cursor.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::collection::CollectionId;
use crate::disk::fields::{Field, fields};

/// A position in the order of all events of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    /// Commit time, microseconds since the epoch.
    pub time_us: i64,
    /// The collection.
    pub id: CollectionId,
    /// Sequence number in the collection's log.
    pub seq: u64,
}
fields!(Mark { time_us, id, seq });

const MARK_BYTES: usize = 32;
const CHECK_BYTES: usize = 4;

impl Mark {
    /// The position after everything that was committed up to `time_us`.
    pub fn at_time(time_us: i64) -> Mark {
        Mark { time_us, id: CollectionId([0xff; 16]), seq: u64::MAX }
    }

    /// Encodes the cursor: `base64url(time || id || seq || CRC-32C)`, numbers little-endian.
    pub fn encode(&self) -> String {
        let mut bytes = Vec::with_capacity(MARK_BYTES + CHECK_BYTES);
        self.put(&mut bytes);
        crc32c::crc32c(&bytes).put(&mut bytes);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Decodes a cursor; returns `None` if [`FeedPosition::encode`] did not create it.
    pub fn decode(cursor: &str) -> Option<Mark> {
        let mut bytes = [0; MARK_BYTES + CHECK_BYTES];
        let length = URL_SAFE_NO_PAD.decode_slice(cursor, &mut bytes).ok()?;
        let (mut mark, check) = bytes.split_at(MARK_BYTES);
        let is_whole = length == bytes.len() && check == crc32c::crc32c(mark).to_le_bytes();
        Field::take(&mut mark).filter(|_| is_whole)
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_round_trips_and_an_altered_one_is_refused() {
        let mark = Mark { time_us: -5, id: CollectionId([7; 16]), seq: 99 };
        let cursor = mark.encode();
        assert_eq!(Mark::decode(&cursor), Some(mark));
        for bent in [&cursor[1..], &format!("{cursor}A"), &cursor.replace('B', "C"), "", "ä"] {
            assert!(Mark::decode(bent).is_none() || bent == cursor, "{bent}");
        }
    }

    #[test]
    fn a_time_bound_includes_all_records_committed_until_then() {
        let mark = Mark::at_time(7);
        assert!(mark > Mark { time_us: 7, id: CollectionId([0xfe; 16]), seq: 99 });
        assert!(mark < Mark { time_us: 8, id: CollectionId([0; 16]), seq: 0 });
    }
}

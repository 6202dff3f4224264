//! The position of an event in the order of all events of a database, and its encoding as a cursor.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::collection::CollectionId;
use crate::disk::fields::{BinaryField, impl_binary_field};

/// A position in the order of all events of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeedPosition {
    /// Commit time, microseconds since the epoch.
    pub time_us: i64,
    /// The collection.
    pub id: CollectionId,
    /// Sequence number in the collection's log.
    pub seq: u64,
}
impl_binary_field!(FeedPosition { time_us, id, seq });

const POSITION_BYTES: usize = 32;
const CHECKSUM_BYTES: usize = 4;

impl FeedPosition {
    /// The position after everything that was committed up to `time_us`.
    pub fn at_time(time_us: i64) -> FeedPosition {
        FeedPosition { time_us, id: CollectionId([0xff; 16]), seq: u64::MAX }
    }

    /// Encodes the cursor: `base64url(time || id || seq || CRC-32C)`, numbers little-endian.
    pub fn encode(&self) -> String {
        let mut bytes = Vec::with_capacity(POSITION_BYTES + CHECKSUM_BYTES);
        self.encode_to(&mut bytes);
        crc32c::crc32c(&bytes).encode_to(&mut bytes);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Decodes a cursor; returns `None` if [`FeedPosition::encode`] did not create it.
    pub fn decode(cursor: &str) -> Option<FeedPosition> {
        let mut bytes = [0; POSITION_BYTES + CHECKSUM_BYTES];
        let length = URL_SAFE_NO_PAD.decode_slice(cursor, &mut bytes).ok()?;
        let (mut position, checksum) = bytes.split_at(POSITION_BYTES);
        let is_intact = length == bytes.len() && checksum == crc32c::crc32c(position).to_le_bytes();
        BinaryField::decode_from(&mut position).filter(|_| is_intact)
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_round_trips_and_an_altered_one_is_refused() {
        let position = FeedPosition { time_us: -5, id: CollectionId([7; 16]), seq: 99 };
        let cursor = position.encode();
        assert_eq!(FeedPosition::decode(&cursor), Some(position));
        for altered in [&cursor[1..], &format!("{cursor}A"), &cursor.replace('B', "C"), "", "ä"] {
            assert!(FeedPosition::decode(altered).is_none() || altered == cursor, "{altered}");
        }
    }

    #[test]
    fn a_time_bound_includes_all_records_committed_until_then() {
        let position = FeedPosition::at_time(7);
        assert!(position > FeedPosition { time_us: 7, id: CollectionId([0xfe; 16]), seq: 99 });
        assert!(position < FeedPosition { time_us: 8, id: CollectionId([0; 16]), seq: 0 });
    }
}

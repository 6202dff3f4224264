//! The start of the next page as an opaque string. The server stores no state for it.
//!
//! A cursor contains a hash of its query, the snapshot of the first page, and the position of the
//! last returned record. The checksum detects truncated or changed cursors. It is not a signature:
//! a forged cursor only selects another start position in a query that the client may run anyway.
//!
//! ```text
//! base64url( version u8 = 1 || query u64 || end_seq u64 || last_seq u64 || after … || CRC-32C u32 )
//! ```

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use xxhash_rust::xxh3::xxh3_64;

use super::{Filter, Sort, order};
use crate::disk::fields::BinaryField;
use crate::error::{Error, Result, check_limit};
use crate::limits::CURSOR_POSITION_BYTES_MAX;

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 25;
const CHECKSUM_BYTES: usize = 4;
const BYTES_MAX: usize = HEADER_BYTES + CURSOR_POSITION_BYTES_MAX + CHECKSUM_BYTES;

/// A position between two pages of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryCursor {
    /// The hash of the query from [`query_hash`]. The caller checks it with [`QueryCursor::check_query_hash`].
    pub query_hash: u64,
    /// The snapshot of the first page, as its number of leaves.
    pub end_seq: u64,
    /// The position of the last returned record: its sort key, index entry or key, at most
    /// [`CURSOR_POSITION_BYTES_MAX`] bytes. A longer sort key is computed again from the record at
    /// `last_seq`, which never changes.
    pub last_position: Vec<u8>,
    /// The sequence number of the last returned record.
    pub last_seq: u64,
}

impl QueryCursor {
    /// Encodes the cursor as a string. Returns `too_large` if `last_position` is too long.
    pub fn encode(&self) -> Result<String> {
        check_limit(
            "the position in a cursor in bytes",
            self.last_position.len(),
            CURSOR_POSITION_BYTES_MAX,
        )?;
        let mut bytes =
            Vec::with_capacity(HEADER_BYTES + self.last_position.len() + CHECKSUM_BYTES);
        (VERSION, self.query_hash, self.end_seq, self.last_seq).encode_to(&mut bytes);
        bytes.extend_from_slice(&self.last_position);
        crc32c::crc32c(&bytes).encode_to(&mut bytes);
        Ok(URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Decodes a string created by [`QueryCursor::encode`]. Returns `invalid_argument` for any other
    /// string.
    pub fn decode(text: &str) -> Result<Self> {
        parse_cursor(text)
            .ok_or_else(|| Error::invalid("invalid cursor; repeat the query without one"))
    }

    /// Returns `invalid_argument` if the cursor belongs to another query.
    pub fn check_query_hash(&self, query_hash: u64) -> Result<()> {
        if self.query_hash != query_hash {
            return Err(Error::invalid(
                "the cursor belongs to another query: collection, filter and sort must be those of \
                 the first page; after a restore, repeat the query without a cursor",
            ));
        }
        Ok(())
    }
}

fn parse_cursor(text: &str) -> Option<QueryCursor> {
    if text.len() > BYTES_MAX.div_ceil(3) * 4 {
        return None;
    }
    let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
    let (mut remaining, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>()?;
    if crc32c::crc32c(remaining).to_le_bytes() != *checksum {
        return None;
    }
    let (version, query_hash, end_seq, last_seq): (u8, _, _, _) =
        BinaryField::decode_from(&mut remaining)?;
    let is_valid = version == VERSION && remaining.len() <= CURSOR_POSITION_BYTES_MAX;
    is_valid.then(|| QueryCursor {
        query_hash,
        end_seq,
        last_position: remaining.to_vec(),
        last_seq,
    })
}

/// The hash that binds a cursor to its query. `scope` contains everything else that must not
/// change, such as the collection's id and, for a query without a sort, the name of the index in
/// its plan.
pub fn query_hash(scope: &[u8], filter: &Filter, sort: &Sort) -> u64 {
    let mut bytes = Vec::with_capacity(256);
    bytes.extend_from_slice(&(scope.len() as u64).to_le_bytes());
    bytes.extend_from_slice(scope);
    filter.write_canonical(&mut bytes);
    for field in sort.to_strings() {
        // The flag `false` selects the ascending order.
        order::encode_text(&field, false, &mut bytes);
    }
    xxh3_64(&bytes)
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::doc;

    fn cursor(last_position: &[u8]) -> QueryCursor {
        QueryCursor {
            query_hash: 0x0123_4567_89AB_CDEF,
            end_seq: 1 << 40,
            last_position: last_position.to_vec(),
            last_seq: 7,
        }
    }

    #[test]
    fn a_cursor_comes_back_as_it_was() {
        for last_position in [&[][..], &[0], &[255; 100], &[7; CURSOR_POSITION_BYTES_MAX]] {
            let text = cursor(last_position).encode().unwrap();
            assert!(text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)));
            assert_eq!(QueryCursor::decode(&text).unwrap(), cursor(last_position));
        }
        let error = cursor(&[0; CURSOR_POSITION_BYTES_MAX + 1]).encode().unwrap_err();
        assert_eq!(error.code(), crate::Code::TooLarge);
    }

    #[test]
    fn a_cursor_that_is_cut_or_altered_anywhere_is_refused() {
        let text = cursor(b"place").encode().unwrap();
        for offset in 0..text.len() {
            assert!(QueryCursor::decode(&text[..offset]).is_err(), "cut at {offset}");
            for letter in ['A', 'B', 'z', '9', '-', '=', '\0', 'é'] {
                let altered = format!("{}{letter}{}", &text[..offset], &text[offset + 1..]);
                assert!(
                    altered == text || QueryCursor::decode(&altered).is_err(),
                    "{letter:?} at {offset}"
                );
            }
        }
        for foreign in ["", "AAAA", "null", &format!("{text}AAAA"), &"A".repeat(1 << 20)] {
            assert!(QueryCursor::decode(foreign).is_err());
        }
    }

    #[test]
    fn a_cursor_is_bound_to_collection_filter_and_sort() {
        let filter = |document: crate::Document| Filter::parse(&document.to_object()).unwrap();
        let sort = |field: &str| Sort::parse(&[field.to_owned()]).unwrap();
        let query = query_hash(b"c1", &filter(doc! { "a": 1 }), &sort("a"));
        assert_eq!(query, query_hash(b"c1", &filter(doc! { "a": { "$eq": 1.0 } }), &sort("a")));
        let others = [
            query_hash(b"c2", &filter(doc! { "a": 1 }), &sort("a")),
            query_hash(b"c1", &filter(doc! { "a": 2 }), &sort("a")),
            query_hash(b"c1", &filter(doc! { "a": { "$gt": 1 } }), &sort("a")),
            query_hash(b"c1", &filter(doc! { "a": { "$ne": 1 } }), &sort("a")),
            query_hash(b"c1", &filter(doc! { "b": 1 }), &sort("a")),
            query_hash(b"c1", &filter(doc! { "a": 1 }), &sort("-a")),
        ];
        for other in others {
            assert_ne!(query, other);
            assert!(
                QueryCursor { query_hash: query, ..cursor(b"") }.check_query_hash(other).is_err()
            );
        }
        assert!(QueryCursor { query_hash: query, ..cursor(b"") }.check_query_hash(query).is_ok());
    }
}

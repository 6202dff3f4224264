//! Keys for documents without one, if an import can be continued. They are UUIDv7 values like those of the database, but
//! follow from the number of the document in its file. So a repeated batch has the same keys.

use blockdb::unstable::system::Host;
use blockdb::{Collection, Record, Result};
use serde::{Deserialize, Serialize};

/// Bits at the end of a key. They are random, and the same for all documents of a file.
const RANDOM_BITS: u32 = 26;
/// Bits before them, for the number of the document. RFC 9562 leaves 62 bits for both.
const NUMBER_BITS: u32 = 62 - RANDOM_BITS;

/// The characters of a key with the time and the position of the file.
pub const FILE_PREFIX_CHARS: usize = 19;

/// Creates the keys for the documents of one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyGenerator {
    /// When the import of the file began, in milliseconds since 1970.
    begun_ms: u64,
    /// Position of the file in the import. It orders files that were begun in the same millisecond.
    file: u16,
    random: u32,
    /// Number of consecutive files that an entry of the journal covers. Version 0.2 has not recorded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    files: Option<usize>,
}

/// The number of the document in a generated key. Returns `None` if the key is not a UUID.
pub fn number_in_key(key: &str) -> Option<u64> {
    Some(number_in_bits(parse_key(key)?))
}

fn parse_key(key: &str) -> Option<u128> {
    let key = Some(key).filter(|it| it.len() == uuid::fmt::Hyphenated::LENGTH)?;
    uuid::Uuid::try_parse(key).ok().map(|it| it.as_u128())
}

fn number_in_bits(bits: u128) -> u64 {
    (bits as u64 >> RANDOM_BITS) & ((1 << NUMBER_BITS) - 1)
}

impl KeyGenerator {
    /// Keys for a file whose import begins now.
    pub fn new_for_file(file: usize) -> Self {
        let host = Host::real();
        let begun_ms = u64::try_from(host.clock.wall_us() / 1000).unwrap_or_default();
        let random = u32::from_le_bytes(host.random.random_bytes());
        KeyGenerator { begun_ms, file: (file & 0xfff) as u16, random, files: None }
    }

    /// The keys for the file that comes `count` places later in the same import.
    pub fn for_later_file(self, count: usize) -> Self {
        let file = usize::from(self.file) + count;
        KeyGenerator {
            begun_ms: self.begun_ms + (file >> 12) as u64,
            file: (file & 0xfff) as u16,
            ..self
        }
    }

    /// The keys for `count` files, of which this is the first.
    pub fn for_files(self, count: usize) -> Self {
        KeyGenerator { files: Some(count), ..self }
    }

    pub fn is_for_several_files(&self) -> bool {
        self.files.is_some_and(|it| it > 1)
    }

    /// Whether these are the keys of the first file of an import, whose number of files is unknown.
    pub fn may_be_uncounted_set(&self) -> bool {
        self.files.is_none() && self.file == 0
    }

    pub fn is_for_other_file_of(&self, other: &KeyGenerator) -> bool {
        self.random == other.random && !self.has_same_keys(other)
    }

    pub fn has_same_keys(&self, other: &KeyGenerator) -> bool {
        KeyGenerator { files: other.files, ..*self } == *other
    }

    /// Like [`KeyGenerator::key`], but neighbours differ in their last digits, by which people tell keys apart.
    pub fn row_key(&self, number: u64) -> String {
        let random = self.random.wrapping_add((number as u32).wrapping_mul(0x9E37_79B1));
        KeyGenerator { random, ..*self }.key(number)
    }

    /// The beginning of all keys.
    fn prefix(&self) -> String {
        self.key(0)[..FILE_PREFIX_CHARS].to_owned()
    }

    /// The file, counted from this one, and the number for which [`KeyGenerator::row_key`] returns `key`.
    pub fn locate(&self, key: &str) -> Option<(usize, u64)> {
        let bits = parse_key(key)?;
        let files_since_1970 = |begun_ms: u128, file: u128| (begun_ms << 12) | (file & 0xfff);
        let file = files_since_1970(bits >> 80, bits >> 64)
            .checked_sub(files_since_1970(self.begun_ms.into(), self.file.into()))?;
        let file = usize::try_from(file).ok().filter(|it| *it < self.files.unwrap_or(1))?;
        let number = number_in_bits(bits);
        (self.for_later_file(file).row_key(number) == key).then_some((file, number))
    }

    /// The records with the row keys of the files from `first_file` on.
    pub fn records(
        self,
        collection: &Collection,
        first_file: usize,
        is_reversed: bool,
    ) -> Result<impl Iterator<Item = Result<Record>> + use<>> {
        let start = self.for_later_file(first_file).prefix();
        let end = self.for_later_file(self.files.unwrap_or(1)).prefix();
        let records = collection.scan(start.as_str()..end.as_str()).reverse(is_reversed).iter()?;
        // Other writers can have made keys in the same millisecond.
        Ok(records.filter(move |it| !it.as_ref().is_ok_and(|it| self.locate(&it.key).is_none())))
    }

    /// The key of the document with this number. Keys have the order of the documents.
    pub fn key(&self, number: u64) -> String {
        // RFC 9562 section 5.7: time 48 bits, version 4, then 12 and 62 bits, with the variant between them.
        let number = u128::from(number & ((1 << NUMBER_BITS) - 1));
        let random = u128::from(self.random & ((1 << RANDOM_BITS) - 1));
        let key = (u128::from(self.begun_ms & 0xffff_ffff_ffff) << 80)
            | (7_u128 << 76)
            | (u128::from(self.file & 0xfff) << 64)
            | (0b10_u128 << 62)
            | (number << RANDOM_BITS)
            | random;
        let mut text = [0; uuid::fmt::Hyphenated::LENGTH];
        uuid::Uuid::from_u128(key).hyphenated().encode_lower(&mut text).to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_valid_and_have_the_order_of_the_documents() {
        let keys =
            |file| KeyGenerator { begun_ms: 0x0190_1234_5678, file, random: 0x23, files: None };
        assert_eq!(keys(1).key(1), "01901234-5678-7001-8000-000004000023");
        let numbers = [(1, 1), (1, 2), (1, 0xffff), (1, 1 << 30), (1, 1 << 35), (2, 1), (2, 2)];
        let keys: Vec<String> =
            numbers.into_iter().map(|(file, number)| keys(file).key(number)).collect();
        assert!(keys.is_sorted_by(|one, next| one < next), "{keys:?}");
        assert!(keys.iter().all(|key| key.len() == 36 && &key[14..15] == "7"), "{keys:?}");
    }
}

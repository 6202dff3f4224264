//! The [`Notations`] of the fields of an index. They show whether the index has the order of a sort.
//!
//! They are kept only in memory. The first query that needs those of a field reads the index, and new entries are added
//! from then on. Notations are never removed, so an erased value can cost time, but never changes a result.

use std::ops::Bound;

use super::SecondaryIndex;
use crate::error::Result;
use crate::host::locks::Mutex;
use crate::host::{non_blocking, supervision};
use crate::query::{IndexFields, Notations, order};

/// After so many entries that add nothing, a seek is faster than reading further ones.
const SKIPPED_ENTRIES_MAX: u32 = 16;

/// The fields that queries have asked for.
#[derive(Debug, Default)]
pub struct IndexNotations(Mutex<Vec<FieldNotations>>);

#[derive(Debug)]
struct FieldNotations {
    field_index: usize,
    notations: Notations,
    /// Whether they include the entries from before the first query.
    is_complete: bool,
}

impl SecondaryIndex {
    /// The notations of all entries in one field.
    pub fn notations(&self, field_index: usize) -> Result<Notations> {
        let merge = |more: Option<Notations>| {
            let mut fields = self.notations.0.lock();
            let position = fields.iter().position(|it| it.field_index == field_index);
            let position = position.unwrap_or_else(|| {
                let notations = Notations::default();
                fields.push(FieldNotations { field_index, notations, is_complete: false });
                fields.len() - 1
            });
            let field = &mut fields[position];
            field.notations.merge(more.unwrap_or_default());
            field.is_complete |= more.is_some();
            (field.notations, field.is_complete)
        };
        // The field is registered before the tables are read. So each entry is read here, or added by `add_notations`.
        match merge(None) {
            (notations, true) => Ok(notations),
            (_, false) => Ok(merge(Some(self.read_notations(field_index)?)).0),
        }
    }

    /// Adds keys that are in the active memtable already.
    pub fn add_notations<'k>(&self, keys: impl Iterator<Item = &'k [u8]> + Clone) {
        for field in self.notations.0.lock().iter_mut() {
            for key in keys.clone() {
                add_key(&mut field.notations, &self.fields, field.field_index, key);
            }
        }
    }

    fn read_notations(&self, field_index: usize) -> Result<Notations> {
        non_blocking::check_may_block()?;
        let tables = self.tables.load_full();
        let scan_from = |start| tables.scan(start, Bound::Unbounded, u64::MAX, false);
        let mut entries = scan_from(Bound::Unbounded);
        let mut notations = Notations::default();
        // The beginning of the keys that add nothing to the last one, and how many of them were read.
        let mut known_prefix = None::<Vec<u8>>;
        let mut skipped_count = 0;
        while notations != Notations::UNKNOWN
            && let Some(entry) = entries.next().transpose()?
        {
            supervision::check_cancelled()?;
            match known_prefix.as_ref().filter(|prefix| entry.key.starts_with(prefix)) {
                Some(_) if skipped_count < SKIPPED_ENTRIES_MAX => skipped_count += 1,
                Some(prefix) => {
                    // This is after nearly all keys with the prefix. The others are skipped one by one.
                    let end = [&prefix[..], &[u8::MAX; 16]].concat().max(entry.key);
                    entries = tables.scan(Bound::Excluded(&end), Bound::Unbounded, u64::MAX, false);
                }
                None => {
                    let length = add_key(&mut notations, &self.fields, field_index, &entry.key);
                    known_prefix = length.map(|length| entry.key[..length].to_vec());
                    skipped_count = 0;
                }
            }
        }
        Ok(notations)
    }
}

/// Adds one field of a key. Returns a length if all keys that begin with so many of its bytes would add the same.
fn add_key(
    notations: &mut Notations,
    fields: &IndexFields,
    field_index: usize,
    key: &[u8],
) -> Option<usize> {
    let bounds = fields.prefix_len(key, field_index).zip(fields.prefix_len(key, field_index + 1));
    let Some((start, end)) = bounds else {
        // The key replaces an array, or values that are too long.
        *notations = Notations::UNKNOWN;
        return None;
    };
    let length = if fields.fields()[field_index].descending {
        let mut ascending = key[start..end].to_vec();
        order::complement(&mut ascending);
        notations.add_encoded(&ascending)
    } else {
        notations.add_encoded(&key[start..end])
    };
    length.map(|length| start + length)
}

//! The records that were stored before rows got keys from their values. Nothing is known about an erased one except for its place,
//! so an overlapping file shows it by its neighbours.

use std::collections::{BTreeSet, HashMap};

use blockdb::{Collection, Error, Result};
use xxhash_rust::xxh3::xxh3_128;

use super::ContentKeys;
use crate::import::parse::{Batch, Item};
use crate::import::rejected::Rejection;
use crate::import::state::generated::PREFIX_CHARS;

/// The numbers of erased records next to a record in its file.
#[derive(Clone, Copy, Default)]
struct ErasedNeighbours {
    before: usize,
    after: usize,
}

/// The records with other keys, by hashes of the keys that they would get now.
#[derive(Default)]
pub struct OtherRecords(HashMap<u128, ErasedNeighbours>);

impl OtherRecords {
    pub fn read(
        collection: &Collection,
        mut keys: ContentKeys,
        erased: &BTreeSet<String>,
    ) -> Result<Self> {
        let first = keys.prefix.clone();
        let end = format!("{first}~");
        let scans = collection
            .scan(..first.as_str())
            .iter()?
            .chain(collection.scan(end.as_str()..).iter()?);
        let mut records = scans.peekable();
        let mut erased = erased.iter().peekable();
        let mut gap = Vec::new();
        let mut found = HashMap::new();
        while let Some(record) = records.next().transpose()? {
            let file = record.key.get(..PREFIX_CHARS);
            let count = |gap: &[&String]| {
                gap.iter().filter(|key| file.is_some_and(|it| key.starts_with(it))).count()
            };
            gap.extend(std::iter::from_fn(|| erased.next_if(|it| **it < record.key)));
            let before = count(&gap);
            let next = records.peek().and_then(|it| it.as_ref().ok());
            gap =
                std::iter::from_fn(|| erased.next_if(|it| next.is_none_or(|next| **it < next.key)))
                    .collect();
            if let Some((key, _)) = keys.next(&record.document)? {
                found.insert(
                    xxh3_128(key.as_bytes()),
                    ErasedNeighbours { before, after: count(&gap) },
                );
            }
        }
        Ok(OtherRecords(found))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes the items that these records have, and those between both neighbours of an erased record. An item next to only
    /// one of them could also be new, so it is rejected.
    pub fn remove_from(&self, batch: &mut Batch) {
        if self.is_empty() {
            return;
        }
        let mut unknown = Vec::new();
        let mut after = 0;
        for item in std::mem::take(&mut batch.items) {
            match item.key.as_ref().and_then(|key| self.0.get(&xxh3_128(key.as_bytes()))) {
                Some(erased) => {
                    add_unless_erased(batch, std::mem::take(&mut unknown), after, erased.before);
                    after = erased.after;
                }
                None => unknown.push(item),
            }
        }
        add_unless_erased(batch, unknown, after, 0);
    }
}

/// Adds consecutive items. So many `leading` and `trailing` ones are at the places of erased records.
fn add_unless_erased(batch: &mut Batch, items: Vec<Item>, leading: usize, trailing: usize) {
    let count = items.len();
    for (at, item) in items.into_iter().enumerate() {
        if leading == count && trailing == count {
            batch.note("rows whose records were erased are left out".to_owned());
        } else if at < leading || at + trailing >= count {
            let error = Error::invalid(
                "the row is at the place of an erased record, and is left out; if it is another row, import it from a file of its own",
            );
            batch.rejected.push(Rejection::new(item.line, &error));
        } else {
            batch.items.push(item);
        }
    }
}

//! Decides which records the legal holds of a collection cover.

use bytes::Bytes;

use crate::collection::added_defaults::{AddedDefault, filled_document};
use crate::collection::descriptor::LegalHold;
use crate::disk::damage::none_if_corrupt;
use crate::document::Document;
use crate::error::Result;
use crate::ledger::StoredLeaf;
use crate::query::Filter;
use crate::shard::read::find::to_encoded_record;
use crate::shard::state::CollectionView;

/// A legal hold, ready to be compared with records.
#[derive(Debug)]
pub(in crate::shard) struct ActiveHold {
    pub name: String,
    pub keys: Vec<String>,
    pub filter: Option<Filter>,
    pub covers_all: bool,
    /// The filter matches a record with or without these.
    defaults: Vec<AddedDefault>,
}

impl ActiveHold {
    pub fn covers(&self, leaf: &StoredLeaf, key: &[u8], body: &Bytes) -> Result<bool> {
        if self.covers_all || self.keys.iter().any(|held_key| held_key.as_bytes() == key) {
            return Ok(true);
        }
        let Some(filter) = &self.filter else { return Ok(false) };
        let accepts =
            |document: &Document| filter.accepts_record(&to_encoded_record(leaf, document)?);
        let stored = Document::from_trusted(body.clone());
        let filled = filled_document(&self.defaults, leaf.seq, stored.borrowed())?;
        Ok(accepts(&stored)? || filled.as_ref().map_or(Ok(false), accepts)?)
    }
}

impl CollectionView {
    /// Returns the holds of the collection, in the order of its descriptor.
    pub(in crate::shard) fn active_holds(&self) -> Result<Vec<ActiveHold>> {
        let event_time_field = self.descriptor.settings.event_time()?;
        // A stored hold can be from a version in which `$words` matched differently. A record for which a filter is
        // undecided stays held.
        let widen = |filter: Filter| {
            filter.including_legacy_word_matches().including_undecided(event_time_field.as_ref())
        };
        let to_active_hold = |hold: &LegalHold| {
            let filter = hold.filter.as_ref().map(Filter::parse).transpose()?.map(widen);
            let keys = self.held_keys(hold)?;
            // If it is unknown what the hold protects, it protects everything.
            let covers_all = hold.covers_all() || keys.is_none();
            let name = hold.name.clone();
            let schema = self.descriptor.schema.as_ref();
            let defaults = schema.map(|it| it.added_defaults.clone()).unwrap_or_default();
            Ok(ActiveHold { name, keys: keys.unwrap_or_default(), filter, covers_all, defaults })
        };
        self.descriptor.holds.iter().map(to_active_hold).collect()
    }

    /// Returns the keys that a legal hold covers. `None` if some of them are unknown. This is possible if keys are
    /// personal, and a record that the hold names is damaged, or a restore up to an earlier block has removed it.
    pub fn held_keys(&self, hold: &LegalHold) -> Result<Option<Vec<String>>> {
        let mut keys = hold.keys.clone();
        for seq in &hold.seqs {
            if *seq >= self.end_seq {
                return Ok(None);
            }
            let Some(leaf) = none_if_corrupt(self.collection.read(*seq))? else { return Ok(None) };
            // After a restore, another record can have this number. It is newer than the hold.
            let key = leaf.key.filter(|_| leaf.time_us <= hold.set_at_us);
            let Some(key) = key else { return Ok(None) };
            keys.push(String::from_utf8_lossy(&key).into_owned());
        }
        Ok(Some(keys))
    }
}

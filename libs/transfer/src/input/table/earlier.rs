//! The structures of tables that were imported with a state file. A table is found by its header and its first row, so it
//! is read in the same way under any name.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError};

use super::copy::Statement;
use super::structure::{Structure, hash};

/// Structures by the length of their header and first row, and by the hash of this text.
type ByBeginning = BTreeMap<usize, HashMap<u64, Vec<Structure>>>;

/// Tables that were read before. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct EarlierTables(Arc<Mutex<ByBeginning>>);

impl EarlierTables {
    /// Adds a structure. One of an earlier build is left out, because it does not identify its table.
    pub fn add(&self, structure: &Structure) {
        let Some((length, hash)) = structure.first_row else { return };
        let mut tables = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let same = tables.entry(length).or_default().entry(hash).or_default();
        if same.iter().all(|other| other.options != structure.options) {
            same.push(structure.clone());
        }
    }

    /// The structures of the tables that begin like `text`.
    pub(super) fn find(&self, text: &[u8], statement: Option<&Statement>) -> Vec<Structure> {
        let tables = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let found = tables
            .range(..=text.len())
            .filter_map(|(length, by_hash)| by_hash.get(&hash(&text[..*length], statement)));
        found.flatten().cloned().collect()
    }
}

//! The structures of tables that were imported with a state file. A table is found by its header and its first row, so it
//! is read in the same way under any name.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError};

use super::pg_copy::CopyStatement;
use super::structure::{TableStructure, hash_table_prefix};

/// Structures by the length of their header and first row, and by the hash of this text.
type StructuresByPrefix = BTreeMap<usize, HashMap<u64, Vec<TableStructure>>>;

/// Tables that were read before. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct EarlierInputTables(Arc<Mutex<StructuresByPrefix>>);

impl EarlierInputTables {
    /// Adds a structure. One of an earlier build is left out, because it does not identify its table.
    pub fn add(&self, structure: &TableStructure) {
        let Some((length, hash)) = structure.first_row_fingerprint else { return };
        let mut tables = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let same_prefix_structures = tables.entry(length).or_default().entry(hash).or_default();
        if same_prefix_structures.iter().all(|other| other.options != structure.options) {
            same_prefix_structures.push(structure.clone());
        }
    }

    /// The structures of the tables that begin like `text`.
    pub(super) fn find(
        &self,
        text: &[u8],
        statement: Option<&CopyStatement>,
    ) -> Vec<TableStructure> {
        let tables = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let found = tables.range(..=text.len()).filter_map(|(length, by_hash)| {
            by_hash.get(&hash_table_prefix(&text[..*length], statement))
        });
        found.flatten().cloned().collect()
    }
}

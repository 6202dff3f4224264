//! Types of columns that are known before a table is read: from earlier files of the same import, and from records that
//! are stored. So a column has the same type in all files.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::types::ColumnType;

/// Types by field.
pub type TypesByField = BTreeMap<String, ColumnType>;

#[derive(Default)]
struct KnownTypesState {
    types: TypesByField,
    /// The columns whose types this import has determined.
    new_columns: BTreeSet<String>,
    /// The currency of each column of amounts in the earlier files of this import.
    currencies: BTreeMap<String, &'static str>,
    /// Reads the types of stored records. It runs when the first table begins, because other inputs do not need them.
    load_stored_types: Option<Box<dyn FnOnce() -> TypesByField + Send>>,
}

/// Known types. Clones share them.
#[derive(Clone, Default)]
pub struct KnownTypes(Arc<Mutex<KnownTypesState>>);

impl KnownTypes {
    /// Sets the function that returns the types of stored records.
    pub fn set_stored_types_loader(
        &self,
        loader: impl FnOnce() -> TypesByField + Send + 'static,
    ) -> StoredTypesRegistration {
        self.lock().load_stored_types = Some(Box::new(loader));
        StoredTypesRegistration(self.clone())
    }

    /// The known types.
    pub fn types(&self) -> TypesByField {
        let mut state = self.lock();
        if let Some(loader) = state.load_stored_types.take() {
            state.types.extend(loader());
        }
        state.types.clone()
    }

    /// The types so far, without those that are learned later.
    pub fn snapshot(&self) -> KnownTypes {
        let types = self.types();
        let state = self.lock();
        let new_columns = state.new_columns.clone();
        let currencies = state.currencies.clone();
        KnownTypes(Arc::new(Mutex::new(KnownTypesState {
            types,
            new_columns,
            currencies,
            load_stored_types: None,
        })))
    }

    /// Adds the type of a column, which later files will use.
    pub fn add_if_unknown(&self, name: &str, column_type: ColumnType) {
        let mut state = self.lock();
        state.types.entry(name.to_owned()).or_insert(column_type);
        state.new_columns.insert(name.to_owned());
    }

    /// Whether this import has determined the type of a column.
    pub fn is_new(&self, name: &str) -> bool {
        self.lock().new_columns.contains(name)
    }

    /// The currency that a column has had in an earlier file of this import.
    pub fn currency(&self, name: &str) -> Option<&'static str> {
        self.lock().currencies.get(name).copied()
    }

    pub fn add_currency_if_unknown(&self, name: &str, currency: &'static str) {
        self.lock().currencies.entry(name.to_owned()).or_insert(currency);
    }

    fn lock(&self) -> MutexGuard<'_, KnownTypesState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keeps the function that reads the types of stored records. Dropping it releases the database.
#[must_use]
pub struct StoredTypesRegistration(KnownTypes);

impl Drop for StoredTypesRegistration {
    fn drop(&mut self) {
        self.0.lock().load_stored_types = None;
    }
}

impl fmt::Debug for KnownTypes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KnownTypes").field(&self.lock().types).finish()
    }
}

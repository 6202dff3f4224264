//! Types of columns that are known before a table is read: from earlier files of the same import, and from records that
//! are stored. So a column has the same type in all files.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::types::Type;

/// Types by field.
pub type Types = BTreeMap<String, Type>;

#[derive(Default)]
struct State {
    types: Types,
    /// Reads the types of stored records. It runs when the first table begins, because other inputs do not need them.
    stored: Option<Box<dyn FnOnce() -> Types + Send>>,
}

/// Known types. Clones share them.
#[derive(Clone, Default)]
pub struct Known(Arc<Mutex<State>>);

impl Known {
    /// Sets the function that returns the types of stored records.
    pub fn set_stored(&self, stored: impl FnOnce() -> Types + Send + 'static) -> StoredTypes {
        self.lock().stored = Some(Box::new(stored));
        StoredTypes(self.clone())
    }

    /// The known types.
    pub fn types(&self) -> Types {
        let mut state = self.lock();
        if let Some(stored) = state.stored.take() {
            state.types.extend(stored());
        }
        state.types.clone()
    }

    /// The types so far, without those that are learned later.
    pub fn detached(&self) -> Known {
        Known(Arc::new(Mutex::new(State { types: self.types(), stored: None })))
    }

    /// Adds the type of a column, which later files will use.
    pub fn learn(&self, name: &str, kind: Type) {
        self.lock().types.entry(name.to_owned()).or_insert(kind);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keeps the function that reads the types of stored records. Dropping it releases the database.
#[must_use]
pub struct StoredTypes(Known);

impl Drop for StoredTypes {
    fn drop(&mut self) {
        self.0.lock().stored = None;
    }
}

impl fmt::Debug for Known {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Known").field(&self.lock().types).finish()
    }
}

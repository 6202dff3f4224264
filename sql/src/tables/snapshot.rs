//! The collections as one statement sees them. Its first use of a collection fixes the state and the columns.

use std::collections::HashMap;
use std::sync::Arc;

use blockdb::hosting::collections::{is_reserved, validate_name};
use blockdb::{Code, CollectionInfo, Db, Warning};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::failure::Outcome;
use crate::source::Database;
use crate::tables::columns::{Column, Sample};
use crate::tables::scan::Table;
use crate::tables::state::{State, TableName};

/// The database of a connection, and the samples of its collections. Connections share nothing, because the names of
/// fields are only for clients that may read them.
#[derive(Debug)]
pub struct Collections {
    pub database: Database,
    sample_records: u64,
    /// By the name of the table, with the id of its collection.
    samples: Mutex<HashMap<String, (String, Sample)>>,
    /// The handle for the first statement, which need not open a folder again.
    fresh: Mutex<Option<Db>>,
    /// The warnings about the tables of the last statement.
    warnings: Mutex<Vec<Warning>>,
}

impl Collections {
    /// `is_fresh` means that the first statement follows at once.
    pub fn new(database: Database, sample_records: u64, is_fresh: bool) -> Collections {
        let fresh = Mutex::new(is_fresh.then(|| database.db.clone()));
        Collections {
            database,
            sample_records,
            samples: Mutex::default(),
            fresh,
            warnings: Mutex::default(),
        }
    }

    pub fn take_warnings(&self) -> Vec<Warning> {
        std::mem::take(&mut *self.warnings.lock())
    }
}

/// What one statement has seen of the database.
#[derive(Debug)]
pub struct Snapshot {
    collections: Arc<Collections>,
    pub time_zone: Arc<str>,
    /// Is cancelled when the statement has ended.
    stop: CancellationToken,
    seen: Mutex<Seen>,
}

#[derive(Debug, Default)]
struct Seen {
    db: Option<Db>,
    names: Option<Vec<String>>,
    /// All tables of a collection end at the same record.
    infos: HashMap<String, CollectionInfo>,
    tables: HashMap<String, Table>,
}

impl Snapshot {
    pub fn new(
        collections: Arc<Collections>,
        time_zone: Arc<str>,
        stop: CancellationToken,
    ) -> Arc<Snapshot> {
        collections.warnings.lock().clear();
        Arc::new(Snapshot { collections, time_zone, stop, seen: Mutex::default() })
    }

    /// The names of the collections that the caller may know.
    pub(super) async fn names(self: &Arc<Self>) -> Outcome<Vec<String>> {
        self.blocking(|snapshot, seen| {
            if seen.names.is_none() {
                let db = snapshot.db(seen)?;
                // Of the reserved collections, only the audit log is of interest for reports.
                let mut all = db.collections(blockdb::hosting::access::AUDIT_NAME)?;
                all.extend(db.collections("")?);
                seen.names = Some(all.into_iter().map(|info| info.name).collect());
            }
            Ok(seen.names.clone().unwrap_or_default())
        })
        .await
    }

    /// The table `name`, if its collection exists.
    pub(super) async fn table(self: &Arc<Self>, name: &str) -> Outcome<Option<Table>> {
        let collection = TableName::parse(name).collection;
        if validate_name(collection).is_err() && !is_reserved(collection) {
            return Ok(None);
        }
        let name = name.to_owned();
        match self.blocking(move |snapshot, seen| snapshot.read_table(seen, &name)).await {
            Err(failure) if failure.code == Code::CollectionNotFound => Ok(None),
            other => other.map(Some),
        }
    }

    /// The columns that a catalogue lists. As in PostgreSQL's `information_schema`, there are none without the right to
    /// read them.
    pub(super) async fn listed_columns(self: &Arc<Self>, name: &str) -> Outcome<Arc<[Column]>> {
        match self.table(name).await {
            Ok(table) => Ok(table.map(|table| table.columns).unwrap_or_default()),
            Err(failure) if failure.code == Code::PermissionDenied => Ok(Arc::default()),
            Err(failure) => Err(failure),
        }
    }

    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Snapshot, &mut Seen) -> Outcome<T> + Send + 'static,
    ) -> Outcome<T> {
        let snapshot = self.clone();
        tokio::task::spawn_blocking(move || work(&snapshot, &mut snapshot.seen.lock())).await?
    }

    fn db(&self, seen: &mut Seen) -> Outcome<Db> {
        let db = match seen.db.take().or_else(|| self.collections.fresh.lock().take()) {
            Some(db) => db,
            None => self.collections.database.current()?,
        };
        Ok(seen.db.insert(db).clone())
    }

    fn read_table(&self, seen: &mut Seen, name: &str) -> Outcome<Table> {
        if let Some(table) = seen.tables.get(name) {
            return Ok(table.clone());
        }
        let Collections { sample_records, samples, .. } = &*self.collections;
        let parts = TableName::parse(name);
        let db = self.db(seen)?;
        let collection = db.collection(parts.collection);
        let info = seen.infos.get(parts.collection).cloned();
        let info = info.map_or_else(|| collection.describe(), Ok)?;
        seen.infos.insert(parts.collection.to_owned(), info.clone());
        if let Some(place) = parts.place(&self.time_zone)?.filter(|_| info.settings.is_followed()) {
            let warnings = collection.warnings_at(place)?;
            self.collections.warnings.lock().extend(warnings);
        }
        let state = State::new(collection, &info, parts, &self.time_zone)?;
        // A name can be used again after a drop.
        let known = samples.lock().get(name).filter(|(id, _)| *id == info.id).cloned();
        let mut sample = known.map(|(_, sample)| sample).unwrap_or_default();
        sample.update(&state, &info, *sample_records, &self.stop)?;
        let table = Table {
            state,
            columns: sample.columns().into(),
            has_gaps: sample.has_gaps,
            is_remote: !db.is_embedded(),
            time_zone: self.time_zone.clone(),
        };
        // A client can name any number of moments.
        if parts.moment.is_none() {
            samples.lock().insert(name.to_owned(), (info.id, sample));
        }
        seen.tables.insert(name.to_owned(), table.clone());
        Ok(table)
    }
}

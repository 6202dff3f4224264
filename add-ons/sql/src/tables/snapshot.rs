//! The collections as one statement sees them. Its first use of a collection fixes the state and the columns.

use std::collections::HashMap;
use std::sync::Arc;

use blockdb::unstable::collections::{is_reserved_name, validate_collection_name};
use blockdb::{Code, CollectionInfo, Db, Warning};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::failure::SqlResult;
use crate::source::OpenDatabase;
use crate::tables::collection_view::{CollectionView, TableName};
use crate::tables::columns::{ColumnSample, TableColumn};
use crate::tables::scan::CollectionTable;

/// The database of a connection, and the samples of its collections. Connections share nothing, because the names of
/// fields are only for clients that may read them.
#[derive(Debug)]
pub struct ConnectionCollections {
    pub database: OpenDatabase,
    sample_record_count: u64,
    /// By the name of the table, with the id of its collection.
    samples: Mutex<HashMap<String, (String, ColumnSample)>>,
    /// The handle for the first statement, which need not open a folder again.
    first_statement_db: Mutex<Option<Db>>,
    /// The warnings about the tables of the last statement.
    warnings: Mutex<Vec<Warning>>,
}

impl ConnectionCollections {
    /// `runs_statement_at_once` means that the first statement follows at once.
    pub fn new(
        database: OpenDatabase,
        sample_record_count: u64,
        runs_statement_at_once: bool,
    ) -> ConnectionCollections {
        let first_statement_db = Mutex::new(runs_statement_at_once.then(|| database.db.clone()));
        ConnectionCollections {
            database,
            sample_record_count,
            samples: Mutex::default(),
            first_statement_db,
            warnings: Mutex::default(),
        }
    }

    pub fn take_warnings(&self) -> Vec<Warning> {
        std::mem::take(&mut *self.warnings.lock())
    }
}

/// What one statement has seen of the database.
#[derive(Debug)]
pub struct StatementSnapshot {
    collections: Arc<ConnectionCollections>,
    pub time_zone: Arc<str>,
    /// Is cancelled when the statement has ended.
    cancel_token: CancellationToken,
    cache: Mutex<SnapshotCache>,
}

#[derive(Debug, Default)]
struct SnapshotCache {
    db: Option<Db>,
    collection_names: Option<Vec<String>>,
    /// All tables of a collection end at the same record.
    infos: HashMap<String, CollectionInfo>,
    tables: HashMap<String, CollectionTable>,
}

impl StatementSnapshot {
    pub fn new(
        collections: Arc<ConnectionCollections>,
        time_zone: Arc<str>,
        cancel_token: CancellationToken,
    ) -> Arc<StatementSnapshot> {
        collections.warnings.lock().clear();
        Arc::new(StatementSnapshot {
            collections,
            time_zone,
            cancel_token,
            cache: Mutex::default(),
        })
    }

    /// The names of the collections that the caller may know.
    pub(super) async fn collection_names(self: &Arc<Self>) -> SqlResult<Vec<String>> {
        self.run_blocking(|snapshot, cache| {
            if cache.collection_names.is_none() {
                let db = snapshot.db(cache)?;
                // Of the reserved collections, only the audit log is of interest for reports.
                let mut infos = db.collections(blockdb::unstable::access::AUDIT_COLLECTION_NAME)?;
                infos.extend(db.collections("")?);
                cache.collection_names = Some(infos.into_iter().map(|info| info.name).collect());
            }
            Ok(cache.collection_names.clone().unwrap_or_default())
        })
        .await
    }

    /// The table `name`, if its collection exists.
    pub(super) async fn table(self: &Arc<Self>, name: &str) -> SqlResult<Option<CollectionTable>> {
        let collection = TableName::parse(name).collection;
        if validate_collection_name(collection).is_err() && !is_reserved_name(collection) {
            return Ok(None);
        }
        let name = name.to_owned();
        match self.run_blocking(move |snapshot, cache| snapshot.read_table(cache, &name)).await {
            Err(failure) if failure.code == Code::CollectionNotFound => Ok(None),
            other => other.map(Some),
        }
    }

    /// The columns that a catalogue lists. As in PostgreSQL's `information_schema`, there are none without the right to
    /// read them.
    pub(super) async fn catalog_columns(
        self: &Arc<Self>,
        name: &str,
    ) -> SqlResult<Arc<[TableColumn]>> {
        match self.table(name).await {
            Ok(table) => Ok(table.map(|table| table.columns).unwrap_or_default()),
            Err(failure) if failure.code == Code::PermissionDenied => Ok(Arc::default()),
            Err(failure) => Err(failure),
        }
    }

    async fn run_blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&StatementSnapshot, &mut SnapshotCache) -> SqlResult<T> + Send + 'static,
    ) -> SqlResult<T> {
        let snapshot = self.clone();
        tokio::task::spawn_blocking(move || work(&snapshot, &mut snapshot.cache.lock())).await?
    }

    fn db(&self, cache: &mut SnapshotCache) -> SqlResult<Db> {
        let db = match cache.db.take().or_else(|| self.collections.first_statement_db.lock().take())
        {
            Some(db) => db,
            None => self.collections.database.current_db()?,
        };
        Ok(cache.db.insert(db).clone())
    }

    fn read_table(&self, cache: &mut SnapshotCache, name: &str) -> SqlResult<CollectionTable> {
        if let Some(table) = cache.tables.get(name) {
            return Ok(table.clone());
        }
        let ConnectionCollections { sample_record_count: sample_records, samples, .. } =
            &*self.collections;
        let table_name = TableName::parse(name);
        let db = self.db(cache)?;
        let collection = db.collection(table_name.collection);
        let info = cache.infos.get(table_name.collection).cloned();
        let info = info.map_or_else(|| collection.describe(), Ok)?;
        cache.infos.insert(table_name.collection.to_owned(), info.clone());
        // A followed collection mirrors a table of PostgreSQL. Its history can lack the requested time.
        if let Some(position) =
            table_name.as_of_position(&self.time_zone)?.filter(|_| info.settings.is_followed())
        {
            let warnings = collection.warnings_at(position)?;
            self.collections.warnings.lock().extend(warnings);
        }
        let view = CollectionView::new(collection, &info, table_name, &self.time_zone)?;
        // A name can be used again after a drop.
        let cached_sample = samples.lock().get(name).filter(|(id, _)| *id == info.id).cloned();
        let mut sample = cached_sample.map(|(_, sample)| sample).unwrap_or_default();
        sample.update(&view, &info, *sample_records, &self.cancel_token)?;
        let table = CollectionTable {
            view,
            columns: sample.columns().into(),
            is_sample_partial: sample.is_partial,
            is_remote: !db.is_embedded(),
            time_zone: self.time_zone.clone(),
        };
        // A client can name any number of moments.
        if table_name.as_of.is_none() {
            samples.lock().insert(name.to_owned(), (info.id, sample));
        }
        cache.tables.insert(name.to_owned(), table.clone());
        Ok(table)
    }
}

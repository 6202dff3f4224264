//! Creates and drops indexes. An index is requested by one log entry and becomes ready, or failed, by another; the
//! existing records are indexed in between.

use crate::collection::declaration::IndexDeclaration;
pub use crate::collection::index::IndexOptions;
use crate::collection::index::{IndexDescriptor, IndexState};
use crate::collection::{CollectionDescriptor, CollectionId};
use crate::database::Database;
use crate::database::admin::check_not_reserved;
use crate::document::Document;
use crate::error::{Code, Error, Reason, Result, Violation, check_limit};
use crate::limits::INDEXES_MAX;
use crate::proof::LeafKind;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::entry::Actor;
use crate::shard::state::CollectionView;

/// The state of an index.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexProgress {
    /// The definition and the state.
    pub descriptor: IndexDescriptor,
    /// Share of the existing records that are indexed, from 0 to 1.
    pub built_fraction: f64,
    /// Its entries.
    pub entry_count: u64,
    /// Bytes of its table files.
    pub bytes: u64,
    /// Queries that used it since the database was opened.
    pub query_count: u64,
}

impl Database {
    /// Creates an index on `fields` (dotted paths; a leading `-` means descending). Blocks until
    /// the index is ready, unless `background` is set. If `unique` is set and values are not
    /// unique, it fails with `duplicate_key` and names the keys.
    pub fn create_index(
        &self,
        name: &str,
        index_name: &str,
        fields: &[&str],
        options: &IndexOptions,
        actor: &Actor,
    ) -> Result<IndexProgress> {
        self.check_writable()?;
        check_not_reserved(name, "indexed")?;
        let declaration = IndexDeclaration {
            name: index_name.to_owned(),
            fields: fields.iter().map(|field| (*field).to_owned()).collect(),
            unique: options.unique,
            sparse: options.sparse,
            background: options.background,
        };
        declaration.validate()?;
        let admin_op = AdminOp::begin_for_request(&self.shard, actor)?;
        let id = self.begin_index_build(&admin_op, name, &declaration, options.if_not_exists)?;
        drop(admin_op);
        if options.background {
            self.index_progress(name, index_name)
        } else {
            self.wait_for_index(id, &declaration)
        }
    }

    /// Logs the start of an index build. With `if_not_exists`, an existing equal index is used.
    pub(in crate::database) fn begin_index_build(
        &self,
        admin_op: &AdminOp<'_>,
        name: &str,
        declaration: &IndexDeclaration,
        if_not_exists: bool,
    ) -> Result<CollectionId> {
        let view = self.shard.snapshot().by_name(name)?.clone();
        let index_name = &declaration.name;
        if let Some(existing) = view.descriptor.index(index_name) {
            return if if_not_exists
                && declaration.matches_descriptor(existing)
                && existing.accepts_new_entries()
            {
                Ok(view.collection.id)
            } else {
                Err(Error::invalid(format!(
                    "collection {name:?} has an index {index_name:?} on {} ({}); drop it first",
                    existing.fields.join(","),
                    existing.state.as_str()
                )))
            };
        }
        self.log_new_index(admin_op, name, declaration)
    }

    /// Logs the start of an index build. The new index replaces one of the same name, which must have failed, because
    /// its tables are not deleted here.
    pub(in crate::database) fn log_new_index(
        &self,
        admin_op: &AdminOp<'_>,
        name: &str,
        declaration: &IndexDeclaration,
    ) -> Result<CollectionId> {
        let view = self.shard.snapshot().by_name(name)?.clone();
        let index_name = &declaration.name;
        let others = view.descriptor.indexes.iter().filter(|index| index.name != *index_name);
        let index_count = others.count() + 1;
        check_limit("the number of indexes of a collection", index_count, INDEXES_MAX)?;
        // The collection lock ensures that no write is in progress. Every record from here on is
        // indexed when it is written.
        let _collection_guard = view.collection.collection_lock.write();
        self.shard.prepared_txn_barrier().check_none_prepared(view.collection.id, name)?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        let mut descriptor = CollectionDescriptor::clone(&view.descriptor);
        descriptor.indexes.retain(|index| index.name != *index_name);
        descriptor.next_index_id += 1;
        let index = IndexDescriptor {
            id: descriptor.next_index_id,
            name: index_name.to_owned(),
            fields: declaration.fields.clone(),
            unique: declaration.unique,
            sparse: declaration.sparse,
            created_us: self.shard.env.commit_clock.now_us(),
            backfill_end_seq: view.end_seq,
            state: IndexState::Building,
            provable: false,
            sum_field: None,
            added_defaults: descriptor.defaults_for_index(&declaration.fields)?,
        };
        let body = Document::from_value(&index.to_object())?;
        descriptor.indexes.push(index);
        admin_op.commit_descriptor(&descriptor, Some((LeafKind::Settings, &body)))?;
        Ok(view.collection.id)
    }

    fn wait_for_index(
        &self,
        id: CollectionId,
        declaration: &IndexDeclaration,
    ) -> Result<IndexProgress> {
        let index_name = &declaration.name;
        let poll = || {
            self.check_open()?;
            let state = self.shard.snapshot();
            let dropped_error =
                || Error::new(Code::NotFound, format!("index {index_name:?} was dropped"));
            let view = state.live_view(id).ok_or_else(dropped_error)?;
            let index = view.descriptor.index(index_name).ok_or_else(dropped_error)?;
            if !declaration.matches_descriptor(index) {
                return Err(dropped_error().note("one with another definition has replaced it"));
            }
            match &index.state {
                IndexState::Ready => Ok(Some(index_build_progress(view, index))),
                IndexState::Failed(errors) => Err(failed_build_error(&index.name, errors)),
                IndexState::Building if self.locks.is_closing() => {
                    let detail = format!(
                        "the database is closing; the next opening continues to build index {index_name:?}"
                    );
                    Err(Error::new(Code::Closed, detail))
                }
                IndexState::Building => Ok(None),
            }
        };
        let run_build_step = || {
            let state = self.shard.snapshot();
            if let Some(view) = state.live_view(id) {
                // Without background threads, no other thread would resolve the prepared
                // transactions.
                self.shard.prepared_txn_barrier().check_none_prepared(id, &view.descriptor.name)?;
            }
            self.shard.run_background()
        };
        self.shard.env.wait_for_workers(
            &format!("index {index_name:?} to be built"),
            poll,
            run_build_step,
        )
    }

    /// Drops an index. Its files are deleted when the last query that reads them has ended.
    pub fn drop_index(&self, name: &str, index_name: &str, actor: &Actor) -> Result<()> {
        self.check_writable()?;
        let (id, index_id) = {
            let admin_op = AdminOp::begin_for_request(&self.shard, actor)?;
            let view = self.shard.snapshot().by_name(name)?.clone();
            let index = view.descriptor.index(index_name);
            let index_id = index.ok_or_else(|| index_not_found_error(name, index_name))?.id;
            let _collection_guard = view.collection.collection_lock.write();
            self.shard.prepared_txn_barrier().check_none_prepared(view.collection.id, name)?;
            let mut descriptor = CollectionDescriptor::clone(&view.descriptor);
            descriptor.indexes.retain(|index| index.id != index_id);
            admin_op.commit_descriptor(&descriptor, None)?;
            (view.collection.id, index_id)
        };
        self.shard.table_workers.delete_index_tables(&self.shard, id, index_id)
    }

    /// All indexes of a collection.
    pub fn indexes(&self, name: &str) -> Result<Vec<IndexProgress>> {
        self.check_open()?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        Ok(view.descriptor.indexes.iter().map(|index| index_build_progress(&view, index)).collect())
    }

    /// One index of a collection.
    pub fn index_progress(&self, name: &str, index_name: &str) -> Result<IndexProgress> {
        let view = self.shard.snapshot().by_name(name)?.clone();
        let index = view.descriptor.index(index_name);
        Ok(index_build_progress(
            &view,
            index.ok_or_else(|| index_not_found_error(name, index_name))?,
        ))
    }
}

/// The progress of `index`.
pub fn index_build_progress(view: &CollectionView, index: &IndexDescriptor) -> IndexProgress {
    let open_index = view.collection.index(index.id);
    let mut built_fraction = 0.0;
    let mut entry_count = 0;
    let mut bytes = 0;
    let mut query_count = 0;
    if let Some(open_index) = &open_index {
        let tables = open_index.tables.load();
        let backfilled_seq =
            open_index.backfilled_end_seq.load(std::sync::atomic::Ordering::Acquire);
        built_fraction = match index.backfill_end_seq {
            0 => 1.0,
            backfill_end_seq => (backfilled_seq as f64 / backfill_end_seq as f64).min(1.0),
        };
        entry_count = tables.entry_count();
        bytes = tables.tables().map(|table| table.meta().file_bytes).sum();
        query_count = open_index.query_count.load(std::sync::atomic::Ordering::Relaxed);
    }
    IndexProgress { descriptor: index.clone(), built_fraction, entry_count, bytes, query_count }
}

/// The error of an index whose build has found `errors`.
pub(crate) fn failed_build_error(index_name: &str, errors: &[Violation]) -> Error {
    let first_detail = errors.first().map(|error| error.found.as_str()).unwrap_or_default();
    let code = match errors.first().map(|error| error.rule.as_str()) {
        Some("too_large") => Code::TooLarge,
        Some("invalid_argument") => Code::InvalidArgument,
        Some("corrupt") => Code::Corrupt,
        _ => Code::DuplicateKey,
    };
    let detail = format!("index {index_name:?} could not be built: {first_detail}");
    // The reason applies only to `duplicate_key`.
    Error::new(code, detail).with_reason(Reason::UniqueValue).with_errors(errors.to_vec())
}

pub(in crate::database) fn index_not_found_error(name: &str, index_name: &str) -> Error {
    Error::new(Code::NotFound, format!("collection {name:?} has no index {index_name:?}"))
}

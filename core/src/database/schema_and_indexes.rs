//! Changes a collection's schema and indexes. A new schema is accepted if existing documents stay
//! valid. An index is requested by one log entry and becomes ready, or failed, by another; the
//! existing records are indexed in between.

use crate::collection::declaration::IndexDeclaration;
use crate::collection::descriptor::SchemaVersion;
pub use crate::collection::index::IndexOptions;
use crate::collection::index::{IndexDescriptor, IndexState};
use crate::collection::{CollectionDescriptor, CollectionId};
use crate::database::Database;
use crate::database::admin::check_not_reserved;
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Reason, Result, Violation, check_limit};
use crate::host::supervision;
use crate::limits::INDEXES_MAX;
use crate::proof::LeafKind;
use crate::schema::Schema;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::entry::Actor;
use crate::shard::state::CollectionView;

/// Limit of invalid documents listed when a schema is refused.
const VIOLATIONS_MAX: usize = 10;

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
    /// Makes `schema_source` the schema of a collection. Returns its version. The new schema is accepted
    /// if it accepts everything that the old one accepts, or if it accepts the newest revision of
    /// every record. Otherwise `schema_violation` lists the incompatible changes and the first
    /// invalid documents. Keys and values of these documents are only named with `can_show_data`.
    pub fn set_schema(
        &self,
        name: &str,
        schema_source: &Object,
        actor: &Actor,
        can_show_data: bool,
    ) -> Result<u32> {
        self.set_schema_if(name, schema_source, actor, can_show_data, &|_| Ok(true))
    }

    /// [`Database::set_schema`], unless `should_set` returns false when no other change of the collection can come
    /// between.
    pub(super) fn set_schema_if(
        &self,
        name: &str,
        schema_source: &Object,
        actor: &Actor,
        can_show_data: bool,
        should_set: &dyn Fn(&CollectionView) -> Result<bool>,
    ) -> Result<u32> {
        self.check_writable()?;
        check_not_reserved(name, "given a schema")?;
        let schema = Schema::compile(schema_source)?;
        let incompatible_changes = |view: &CollectionView| {
            let current_schema = view.collection.schema.load();
            Schema::incompatibilities(current_schema.as_ref().map(|old| &old.schema), &schema)
        };
        let check_records =
            |view: &CollectionView, from_seq: u64, changes: &[Violation]| match &find_violations(
                view, &schema, from_seq,
            )?[..]
            {
                [] => Ok(()),
                violations if can_show_data => {
                    Err(schema_violation_error(name, changes, violations))
                }
                violations => Err(schema_violation_error(
                    name,
                    changes,
                    &redact_violations(violations, schema_source),
                )),
            };
        // Check existing records while writes and other administrative operations continue. Records
        // that arrive meanwhile are checked below.
        let view = self.shard.snapshot().by_name(name)?.clone();
        let id = view.collection.id;
        let mut checked_end_seq = 0;
        let changes = incompatible_changes(&view);
        let is_same_schema = |old: &SchemaVersion| old.source == *schema_source;
        if !changes.is_empty() && !view.descriptor.schema.as_ref().is_some_and(is_same_schema) {
            supervision::admit_long_work()?;
            check_records(&view, 0, &changes)?;
            checked_end_seq = view.end_seq;
        }
        // Exclude other administrative operations, and check the records that have arrived since.
        let admin_op = AdminOp::begin_for_request(&self.shard, actor)?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        let old = view.descriptor.schema.as_ref();
        let should_set = should_set(&view)?;
        if let Some(old) = old.filter(|old| is_same_schema(old) || !should_set) {
            return Ok(old.version);
        }
        let version = old.map_or(1, |old| old.version + 1);
        let changes = incompatible_changes(&view);
        let is_compatible = changes.is_empty();
        if !is_compatible {
            let from_seq = if view.collection.id == id { checked_end_seq } else { 0 };
            check_records(&view, from_seq, &changes)?;
        }
        // Block writers, check the last records, and log the schema.
        let checked_end_seq = view.end_seq;
        let _collection_guard = view.collection.collection_lock.write();
        self.shard.prepared_txn_barrier().check_none_prepared(view.collection.id, name)?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        if !is_compatible {
            check_records(&view, checked_end_seq, &changes)?;
        }
        let set_at_us = self.shard.env.commit_clock.now_us();
        let schema = SchemaVersion { version, set_at_us, source: schema_source.clone() };
        let body = Document::from_value(&schema.to_object())?;
        let mut descriptor = CollectionDescriptor::clone(&view.descriptor);
        descriptor.schema = Some(schema);
        admin_op.commit_descriptor(&descriptor, Some((LeafKind::Settings, &body)))?;
        Ok(version)
    }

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
    pub(super) fn begin_index_build(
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
    pub(super) fn log_new_index(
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

/// Returns the records of `view` from `from_seq` on that violate the schema, up to a limit.
fn find_violations(
    view: &CollectionView,
    schema: &Schema,
    from_seq: u64,
) -> Result<Vec<Violation>> {
    let mut violations = Vec::new();
    for leaf in view.leaves_from(from_seq) {
        let leaf = leaf?;
        let (Some(key), Some(document)) = (&leaf.key, leaf.record_document()) else { continue };
        if let Err(error) = schema.validate_and_fill_defaults(document) {
            // Earlier revisions cannot be changed, so only the newest revision of a key must match.
            if view.get(key, None)?.is_some_and(|newest| newest.seq != leaf.seq) {
                continue;
            }
            let key = String::from_utf8_lossy(key);
            let first_error = error.errors().first();
            violations.push(Violation {
                path: first_error.map(|first_error| first_error.path.clone()).unwrap_or_default(),
                rule: first_error.map(|first_error| first_error.rule.clone()).unwrap_or_default(),
                found: format!(
                    "record {key:?}: {}",
                    first_error.map_or(error.detail(), |first_error| &first_error.found)
                ),
            });
            if violations.len() >= VIOLATIONS_MAX {
                break;
            }
        }
    }
    Ok(violations)
}

/// Returns `schema_violation` for a schema that records violate. `changes` are its incompatible changes.
fn schema_violation_error(name: &str, changes: &[Violation], violations: &[Violation]) -> Error {
    let violates_rule = |rule: &str| violations.iter().any(|violation| violation.rule == rule);
    let advice = if violates_rule("required") {
        "; give a new required field a `default`, or write it into the records first".to_owned()
    } else if violates_rule("additionalProperties") {
        // The audit log keeps this message. So it quotes only a name from the schema, and none from a record.
        let is_in_a_record =
            |change: &&Violation| violations.iter().any(|violation| violation.path == change.path);
        let removed_field = changes
            .iter()
            .filter(|change| change.rule == "additionalProperties")
            .find(is_in_a_record)
            .map_or("the field".to_owned(), |change| format!("the field {:?}", change.path));
        format!("; keep {removed_field} in the schema without a `default` until no record has it")
    } else {
        String::new()
    };
    let detail = format!("records of collection {name:?} violate the new schema{advice}");
    Error::new(Code::SchemaViolation, detail).with_errors([changes, violations].concat())
}

/// The violated rules without keys and values of the records. Field names that the schema does not contain are data,
/// too.
fn redact_violations(violations: &[Violation], schema: &Object) -> Vec<Violation> {
    let mut redacted: Vec<Violation> = Vec::new();
    for Violation { path, rule, .. } in violations {
        let path = if is_path_in_schema(schema, path) { path.clone() } else { String::new() };
        let found = "the permission `read` is needed to see the records".to_owned();
        let violation = Violation { path, rule: rule.clone(), found };
        if !redacted.contains(&violation) {
            redacted.push(violation);
        }
    }
    redacted
}

/// Whether `schema` contains the names of all fields in a dotted path.
fn is_path_in_schema(schema: &Object, path: &str) -> bool {
    let mut schema = schema;
    for part in path.split('.').filter(|part| !part.is_empty()) {
        let properties = schema.get("properties").and_then(Value::as_object);
        let is_array_index = part.bytes().all(|byte| byte.is_ascii_digit());
        let items = schema.get("items").filter(|_| is_array_index);
        match properties.and_then(|properties| properties.get(part)).or(items) {
            Some(Value::Object(next)) => schema = next,
            _ => return false,
        }
    }
    true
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

pub(super) fn index_not_found_error(name: &str, index_name: &str) -> Error {
    Error::new(Code::NotFound, format!("collection {name:?} has no index {index_name:?}"))
}

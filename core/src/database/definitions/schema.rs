//! Changes the schema of a collection. The stored records decide whether this is allowed, and which of its new defaults
//! they need.

use crate::collection::added_defaults::{AddedDefault, fill_object};
use crate::collection::descriptor::SchemaVersion;
use crate::collection::index::{IndexDescriptor, IndexState};
use crate::collection::{CollectionDescriptor, CollectionId};
use crate::database::Database;
use crate::database::admin::check_not_reserved;
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Reason, Result, Violation, check_limit};
use crate::host::supervision;
use crate::ledger::StoredLeaf;
use crate::limits::ADDED_DEFAULTS_MAX;
use crate::proof::LeafKind;
use crate::query::{FieldPath, Filter};
use crate::schema::{DataSubjectMarks, Schema};
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::entry::Actor;
use crate::shard::environment::feature_level::FeatureLevel;
use crate::shard::state::CollectionView;

/// Limit of invalid documents listed when a schema is refused.
const VIOLATIONS_MAX: usize = 10;

/// How a schema is changed.
#[derive(Clone, Copy)]
pub(in crate::database) enum SchemaRequest<'a> {
    /// By `set_schema`. A required field is required only in new records.
    Explicit,
    /// By a declaration, whose model must be able to read the stored records. The schema is set only if the function returns
    /// true when no other change of the collection can come between.
    Declared(&'a dyn Fn(&CollectionView) -> Result<bool>),
}

/// Compares the records of a collection with a new schema. Each step continues where the last one has ended.
struct RecordCheck<'a> {
    schema: &'a Schema,
    request: SchemaRequest<'a>,
    can_show_data: bool,
    /// The collection and the version of its schema to which the other fields belong.
    basis: Option<(CollectionId, u32)>,
    checked_end_seq: u64,
    /// The changes by which the schema may refuse records that the current one accepts.
    incompatible_changes: Vec<Violation>,
    /// The earlier defaults that older records keep.
    kept_defaults: Vec<AddedDefault>,
    /// The new defaults, each with whether a record lacks its field.
    new_defaults: Vec<(AddedDefault, bool)>,
}

impl Database {
    /// Makes `source` the schema of a collection. Returns its version. The newest revision of every record must match it,
    /// except that it may lack required fields. Otherwise `schema_violation` lists the incompatible changes and the first
    /// invalid documents. Keys and values of these documents are only named with `can_show_data`.
    pub fn set_schema(
        &self,
        name: &str,
        source: &Object,
        actor: &Actor,
        can_show_data: bool,
    ) -> Result<u32> {
        self.change_schema(name, source, actor, can_show_data, SchemaRequest::Explicit)
    }

    /// [`Database::set_schema`] for each kind of request.
    pub(in crate::database) fn change_schema(
        &self,
        name: &str,
        source: &Object,
        actor: &Actor,
        can_show_data: bool,
        request: SchemaRequest<'_>,
    ) -> Result<u32> {
        self.check_writable()?;
        check_not_reserved(name, "given a schema")?;
        let schema = Schema::compile(source)?;
        let mut check = RecordCheck::new(&schema, request, can_show_data);
        let current_view = || self.shard.snapshot().by_name(name).cloned();

        // Check existing records while writes and other administrative operations continue.
        let view = current_view()?;
        if view.descriptor.schema.as_ref().is_none_or(|old| old.source != *source) {
            check.adopt_basis(&view)?;
            if check.needs_records() {
                supervision::admit_long_work()?;
            }
            check.advance(&view)?;
        }

        // Exclude other administrative operations, and check the records that have arrived since.
        let admin_op = AdminOp::begin_for_request(&self.shard, actor)?;
        let view = current_view()?;
        let old = view.descriptor.schema.as_ref();
        let should_set = match request {
            SchemaRequest::Explicit => true,
            SchemaRequest::Declared(is_new) => is_new(&view)?,
        };
        if let Some(old) = old.filter(|old| old.source == *source || !should_set) {
            return Ok(old.version);
        }
        let version = old.map_or(1, |old| old.version + 1);
        check.adopt_basis(&view)?;
        check.advance(&view)?;

        // Block writers, check the last records, and log the schema.
        let collection_guard = view.collection.collection_lock.write();
        self.shard.prepared_txn_barrier().check_none_prepared(view.collection.id, name)?;
        let view = current_view()?;
        check.advance(&view)?;
        let added_defaults = check.into_added_defaults(view.end_seq)?;
        refuse_unsafe_defaults(&added_defaults, source, &view)?;
        if !added_defaults.is_empty() {
            let feature = "a default for the stored records";
            self.shard.env.feature_levels.check_all_support(FeatureLevel::ONE_ORDER, feature)?;
        }
        let set_at_us = self.shard.env.commit_clock.now_us();
        let schema = SchemaVersion { version, set_at_us, source: source.clone(), added_defaults };
        let body = Document::from_value(&schema.to_object())?;
        let mut descriptor = CollectionDescriptor::clone(&view.descriptor);
        descriptor.schema = Some(schema);
        let replaced_index_ids = replace_indexes(&mut descriptor, view.end_seq)?;
        admin_op.commit_descriptor(&descriptor, Some((LeafKind::Settings, &body)))?;
        drop((collection_guard, admin_op));
        for index_id in replaced_index_ids {
            self.shard.table_workers.delete_index_tables(&self.shard, descriptor.id, index_id)?;
        }
        Ok(version)
    }
}

impl<'a> RecordCheck<'a> {
    fn new(schema: &'a Schema, request: SchemaRequest<'a>, can_show_data: bool) -> Self {
        RecordCheck {
            schema,
            request,
            can_show_data,
            basis: None,
            checked_end_seq: 0,
            incompatible_changes: Vec::new(),
            kept_defaults: Vec::new(),
            new_defaults: Vec::new(),
        }
    }

    /// Compares the schema with that of `view`. The check begins again if another change has come between.
    fn adopt_basis(&mut self, view: &CollectionView) -> Result<()> {
        let current = view.collection.schema.load_full();
        let basis = Some((view.collection.id, current.as_ref().map_or(0, |it| it.version)));
        self.kept_defaults = kept_defaults(view, self.schema)?;
        if self.basis != basis {
            let current = current.as_ref().map(|it| &it.schema);
            let to_default = |(path, value)| (AddedDefault { since_seq: 0, path, value }, false);
            self.basis = basis;
            self.checked_end_seq = 0;
            self.incompatible_changes = Schema::incompatibilities(current, self.schema);
            self.new_defaults =
                self.schema.new_defaults(current)?.into_iter().map(to_default).collect();
        }
        Ok(())
    }

    fn needs_records(&self) -> bool {
        !self.incompatible_changes.is_empty() || self.new_defaults.iter().any(|it| !it.1)
    }

    /// Checks the records of `view` that are not checked yet.
    fn advance(&mut self, view: &CollectionView) -> Result<()> {
        let mut violations = Vec::new();
        let mut leaves = view.leaves_from(self.checked_end_seq);
        while self.needs_records()
            && violations.len() < VIOLATIONS_MAX
            && let Some(leaf) = leaves.next()
        {
            violations.extend(self.check_record(view, &leaf?)?);
        }
        self.checked_end_seq = view.end_seq;
        if violations.is_empty() {
            return Ok(());
        }
        if !self.can_show_data {
            violations = redact_violations(&violations, self.schema.source());
        }
        Err(schema_violation_error(&view.descriptor.name, &self.incompatible_changes, &violations))
    }

    /// Notes the defaults that a record lacks, and returns its first violation.
    fn check_record(
        &mut self,
        view: &CollectionView,
        leaf: &StoredLeaf,
    ) -> Result<Option<Violation>> {
        let (Some(key), Some(stored)) = (&leaf.key, leaf.record_document()) else {
            return Ok(None);
        };
        let mut object = stored.try_to_object()?;
        let mut has_changed = fill_object(&self.kept_defaults, leaf.seq, &mut object);
        let mut newly_needed = Vec::new();
        for (position, (default, is_needed)) in self.new_defaults.iter().enumerate() {
            let is_missing = default.fill(&mut object);
            has_changed |= is_missing;
            newly_needed.extend((is_missing && !is_needed).then_some(position));
        }
        let violation = match self.incompatible_changes.is_empty() {
            true => None,
            false if has_changed => self.first_violation(view, Document::from_value(&object)?),
            false => self.first_violation(view, stored),
        };
        // Earlier revisions cannot be changed, so only the newest revision of a key counts.
        if violation.is_none() && newly_needed.is_empty()
            || view.get(key, None)?.is_some_and(|newest| newest.seq != leaf.seq)
        {
            return Ok(None);
        }
        newly_needed.into_iter().for_each(|position| self.new_defaults[position].1 = true);
        let key = String::from_utf8_lossy(key);
        Ok(violation.map(|it| Violation { found: format!("record {key:?}: {}", it.found), ..it }))
    }

    fn first_violation(&self, view: &CollectionView, document: Document) -> Option<Violation> {
        let error = self.schema.validate_and_fill_defaults(document.clone()).err()?;
        if error.errors().is_empty() {
            let found = error.detail().to_owned();
            return Some(Violation { path: String::new(), rule: String::new(), found });
        }
        // A declaration may keep requiring what `set_schema` has required since the record was written.
        let is_required_already = |violation: &Violation| {
            let current = view.collection.schema.load();
            let validate = |schema: &Schema| schema.validate_and_fill_defaults(document.clone());
            let error = current.as_ref().and_then(|it| validate(&it.schema).err());
            error.is_some_and(|error| error.errors().contains(violation))
        };
        let is_tolerated = |violation: &Violation| {
            violation.rule == "required"
                && (matches!(self.request, SchemaRequest::Explicit)
                    || is_required_already(violation))
        };
        error.errors().iter().find(|violation| !is_tolerated(violation)).cloned()
    }

    /// The defaults of older records, for a schema at the position `since_seq`.
    fn into_added_defaults(mut self, since_seq: u64) -> Result<Vec<AddedDefault>> {
        let needed = self.new_defaults.into_iter().filter(|(_, is_needed)| *is_needed);
        self.kept_defaults.extend(needed.map(|(default, _)| AddedDefault { since_seq, ..default }));
        let limit_name = "the number of defaults that older records lack";
        check_limit(limit_name, self.kept_defaults.len(), ADDED_DEFAULTS_MAX)?;
        Ok(self.kept_defaults)
    }
}

/// The defaults of older records that stay with `schema`: those of its fields, and those on which a legal hold can depend.
fn kept_defaults(view: &CollectionView, schema: &Schema) -> Result<Vec<AddedDefault>> {
    let filters = view.descriptor.holds.iter().filter_map(|hold| hold.filter.as_ref());
    let filters: Vec<Filter> = filters.map(Filter::parse).collect::<Result<_>>()?;
    let is_kept = |default: &&AddedDefault| {
        let field = FieldPath::from_names([default.top_level_name()]);
        schema.has_field(&default.path)
            || filters.iter().any(|it| it.searches_all_texts() || it.references_field(&field))
    };
    Ok(view.added_defaults().iter().filter(is_kept).cloned().collect())
}

/// Refuses a default for older records that would soft-delete them, or name a person in them. An erasure by person searches
/// the stored documents, so it would not find them.
fn refuse_unsafe_defaults(
    defaults: &[AddedDefault],
    schema: &Object,
    view: &CollectionView,
) -> Result<()> {
    let marks = DataSubjectMarks::from_schema(schema);
    let ended_field =
        view.descriptor.settings.ended_field.as_deref().map(FieldPath::parse).transpose()?;
    for default in defaults {
        let field = default.field();
        let is_end = ended_field.as_ref() == Some(&field) && default.value != Value::Bool(false);
        let is_person = marks.as_ref().is_some_and(|it| it.marks_field(field.as_str()));
        let effect = match () {
            _ if is_end => "soft-delete",
            _ if is_person && default.value.as_str() != Some("") => "name a person in",
            _ => continue,
        };
        return Err(Error::invalid(format!(
            "the default of {:?} would {effect} the stored records that lack this field; write the field into them first, \
             or remove its default",
            field.as_str()
        )));
    }
    Ok(())
}

/// Replaces each index whose entries lack the defaults of `descriptor` by one that is built again. Returns the ids of the
/// replaced ones.
fn replace_indexes(descriptor: &mut CollectionDescriptor, end_seq: u64) -> Result<Vec<u32>> {
    let mut replaced_ids = Vec::new();
    for position in 0..descriptor.indexes.len() {
        let index = &descriptor.indexes[position];
        let added_defaults = descriptor.defaults_for_index(&index.fields)?;
        if added_defaults == index.added_defaults || !index.accepts_new_entries() {
            continue;
        }
        // Duplicates could be written while it is built again.
        if index.unique {
            let detail = format!(
                "the schema would change the values of stored records in the unique index {:?}, because they lack a field \
                 that has a default; write this field into these records, or drop the index and create it again afterwards",
                index.name
            );
            return Err(Error::new(Code::DuplicateKey, detail).with_reason(Reason::UniqueValue));
        }
        replaced_ids.push(index.id);
        descriptor.next_index_id += 1;
        descriptor.indexes[position] = IndexDescriptor {
            id: descriptor.next_index_id,
            backfill_end_seq: end_seq,
            state: IndexState::Building,
            added_defaults,
            ..index.clone()
        };
    }
    Ok(replaced_ids)
}

/// Returns `schema_violation` for a schema that records violate. `changes` are its incompatible changes.
fn schema_violation_error(name: &str, changes: &[Violation], violations: &[Violation]) -> Error {
    let violates_rule = |rule: &str| violations.iter().any(|violation| violation.rule == rule);
    let advice = if violates_rule("required") {
        "; write a new required field into the records first, or require it only in new records with set_schema".to_owned()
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

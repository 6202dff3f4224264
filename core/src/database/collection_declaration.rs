//! Compares the declaration of a program with an existing collection, and applies what is new.
//!
//! Each worker of a program declares its collections when it starts. During a deployment, workers of two versions do
//! so in any order. A declaration has no version number, but the system collection keeps every earlier descriptor. So
//! a worker whose schema is among them is an old one, and does not undo what a newer one has changed.
//!
//! | the declared | is | effect |
//! |---|---|---|
//! | schema | the current one | none |
//! | schema | an earlier one | a warning |
//! | schema | new | it is set, unless it lacks an `x-subject` mark, which names the person for erasures |
//! | index | there | none |
//! | index | missing or failed | it is built |
//! | index | there with another definition | refused |
//! | index of an old worker, not unique | dropped or replaced | a warning |
//!
//! A program relies on a unique index to refuse duplicates, so the guess that a worker is old never leaves one out.

use std::collections::BTreeSet;

use crate::collection::declaration::IndexDeclaration;
use crate::collection::index::{IndexDescriptor, IndexState};
use crate::collection::{CollectionDescriptor, CollectionOptions};
use crate::database::Database;
use crate::database::definitions::schema::SchemaRequest;
use crate::document::{Document, Object};
use crate::error::{Code, Error, Reason, Result};
use crate::ledger::LedgerBodySlot;
use crate::query::Warning;
use crate::schema::DataSubjectMarks;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::entry::Actor;
use crate::shard::state::CollectionView;

/// The parts of a declaration that a collection lacks.
#[derive(Default)]
struct Additions<'a> {
    schema: Option<&'a Object>,
    indexes: Vec<&'a IndexDeclaration>,
}

impl Database {
    /// Accepts an existing collection for `create_collection` if the declaration changes nothing. The reason
    /// `declaration_differs` says that [`Database::apply_declaration`] would change it.
    pub(super) fn accept_existing(
        &self,
        view: &CollectionView,
        options: &CollectionOptions,
    ) -> Result<CollectionView> {
        let name = &view.descriptor.name;
        let additions = self.find_additions(view, options)?;
        let schema = additions.schema.map(|_| "the declared schema".to_owned());
        let indexes = additions.indexes.iter().map(|it| match view.descriptor.index(&it.name) {
            Some(_) => format!("the index {:?}, whose build has failed", it.name),
            None => format!("the index {:?}", it.name),
        });
        let missing: Vec<String> = schema.into_iter().chain(indexes).collect();
        if missing.is_empty() {
            return Ok(view.clone());
        }
        let detail = format!("collection {name:?} exists without {}", missing.join(" and "));
        Err(Error::because(Reason::DeclarationDiffers, detail))
    }

    /// Gives an existing collection the schema of `options`, and begins to build the indexes that it lacks. Keys and
    /// values of records are only named with `can_show_data`. Returns the collection, and a warning for each failed index
    /// that is built again in the background, because the caller does not see the end of such a build.
    pub(crate) fn apply_declaration(
        &self,
        name: &str,
        options: &CollectionOptions,
        actor: &Actor,
        can_show_data: bool,
    ) -> Result<(CollectionView, Vec<Warning>)> {
        self.check_writable()?;
        options.check_field_names(&options.settings()?)?;
        let current_view = || self.shard.snapshot().by_name(name).cloned();

        // Other workers can change the collection meanwhile, so each step compares again while it excludes other
        // changes.
        if let Some(schema) = self.find_additions(&current_view()?, options)?.schema {
            let is_new =
                |view: &CollectionView| Ok(self.find_additions(view, options)?.schema.is_some());
            self.change_schema(
                name,
                schema,
                actor,
                can_show_data,
                SchemaRequest::Declared(&is_new),
            )?;
        }
        let admin_op = AdminOp::begin_for_request(&self.shard, actor)?;
        let view = current_view()?;
        let mut warnings = Vec::new();
        for index in self.find_additions(&view, options)?.indexes {
            self.log_new_index(&admin_op, name, index)?;
            if let Some(failed) = view.descriptor.index(&index.name).filter(|_| index.background) {
                warnings.push(failed_index_warning(name, failed, can_show_data));
            }
        }
        Ok((current_view()?, warnings))
    }

    /// Returns a warning for each part of an accepted declaration that the collection does not have.
    pub(crate) fn warnings_of_omissions(
        &self,
        current: &CollectionDescriptor,
        options: &CollectionOptions,
    ) -> Result<Vec<Warning>> {
        let mut warnings = Vec::new();
        if let (Some(declared), Some(kept)) = (&options.schema, &current.schema)
            && *declared != kept.source
        {
            let history = self.descriptor_history(current)?;
            let schemas = history.iter().filter_map(|earlier| earlier.schema.as_ref());
            let version = schemas.filter(|it| it.source == *declared).map(|it| it.version).max();
            warnings.push(earlier_schema_warning(&current.name, version, kept.version));
        }
        for declared in &options.indexes {
            let existing = current.index(&declared.name);
            if !existing.is_some_and(|index| declared.matches_descriptor(index)) {
                warnings.push(omitted_index_warning(&current.name, declared, existing));
            }
        }
        Ok(warnings)
    }

    /// Returns what the collection lacks. Fails with `collection_exists` if the declaration contradicts it.
    fn find_additions<'a>(
        &self,
        view: &CollectionView,
        options: &'a CollectionOptions,
    ) -> Result<Additions<'a>> {
        let current = &*view.descriptor;
        if !options.if_not_exists {
            return Err(exists_error(current, "exists"));
        }
        check_settings(current, options)?;
        let mut additions = Additions::default();

        let mut old_indexes = Vec::new();
        if let Some(schema) = options.schema.as_ref().filter(|it| !has_schema(current, it)) {
            let history = self.descriptor_history(current)?;
            if history.iter().any(|earlier| has_schema(earlier, schema)) {
                old_indexes.extend(history.into_iter().flat_map(|earlier| earlier.indexes));
            } else {
                check_new_schema(current, &history, schema)?;
                additions.schema = Some(schema);
            }
        }

        for declared in &options.indexes {
            let is_old = old_indexes.iter().any(|index| declared.matches_descriptor(index));
            match current.index(&declared.name) {
                Some(index) if declared.matches_descriptor(index) => {
                    if is_replaceable(index) {
                        additions.indexes.push(declared);
                    }
                }
                _ if is_old && !declared.unique => {}
                None => additions.indexes.push(declared),
                Some(index) if is_replaceable(index) => additions.indexes.push(declared),
                Some(index) => {
                    let problem = format!(
                        "has the index {:?} with another definition, on {}; declare the new index under another name",
                        index.name,
                        index.fields.join(",")
                    );
                    return Err(exists_error(current, &problem));
                }
            }
        }
        Ok(additions)
    }

    /// Returns all descriptors that the collection has had in this group.
    fn descriptor_history(
        &self,
        descriptor: &CollectionDescriptor,
    ) -> Result<Vec<CollectionDescriptor>> {
        let state = self.shard.snapshot();
        let system = &state.collections[&state.system_collection_id];
        let mut history = Vec::new();
        for entry in system.revision_entries(descriptor.key().as_bytes())? {
            if let LedgerBodySlot::Live { body, .. } = system.collection.read(entry.seq)?.body_slot
            {
                history.push(CollectionDescriptor::from_document(&Document::from_trusted(body))?);
            }
        }
        Ok(history)
    }
}

fn has_schema(descriptor: &CollectionDescriptor, source: &Object) -> bool {
    descriptor.schema.as_ref().is_some_and(|schema| schema.source == *source)
}

/// Whether a declaration may replace `index`. A declaration cannot make an index provable, so it keeps a provable one.
fn is_replaceable(index: &IndexDescriptor) -> bool {
    matches!(index.state, IndexState::Failed(_)) && !index.provable
}

fn earlier_schema_warning(name: &str, declared_version: Option<u32>, kept_version: u32) -> Warning {
    let declared =
        declared_version.map_or("an earlier one".to_owned(), |it| format!("version {it}"));
    let message = format!(
        "collection {name:?} keeps version {kept_version} of its schema, because the declared schema is {declared}; \
         this is expected in an old worker during a deployment; to return to the declared schema, pass it to set_schema"
    );
    Warning::new(Warning::EARLIER_SCHEMA, "", message)
}

fn omitted_index_warning(
    name: &str,
    declared: &IndexDeclaration,
    existing: Option<&IndexDescriptor>,
) -> Warning {
    let (fate, remedy) = match existing {
        Some(_) => ("has another definition now", "drop_index and create_index"),
        None => ("was dropped", "create_index"),
    };
    let message = format!(
        "the index {:?} of collection {name:?} was not created as declared, because it {fate}, and the declared \
         schema is an earlier one; if you need the declared index, call {remedy}",
        declared.name
    );
    Warning::new(Warning::INDEX_NOT_CREATED, &declared.name, message)
}

fn failed_index_warning(name: &str, failed: &IndexDescriptor, can_show_data: bool) -> Warning {
    let cause = match &failed.state {
        IndexState::Failed(errors) if can_show_data => errors.first(),
        _ => None,
    };
    let message = format!(
        "the index {:?} of collection {name:?} is built again in the background, because its last build has failed{}",
        failed.name,
        cause.map(|it| format!(": {}", it.found)).unwrap_or_default()
    );
    Warning::new(Warning::INDEX_FAILED, &failed.name, message)
}

fn exists_error(descriptor: &CollectionDescriptor, problem: &str) -> Error {
    Error::new(Code::CollectionExists, format!("collection {:?} {problem}", descriptor.name))
}

/// Refuses settings that the collection does not have. An operator may have changed those that `options` do not name.
fn check_settings(current: &CollectionDescriptor, options: &CollectionOptions) -> Result<()> {
    let actual = &current.settings;
    let declared = options.settings()?;
    let actual_fields = actual.to_object();
    let declared_fields = declared.to_object();
    let is_different = |key: &&str| match *key {
        "provable" => actual.provable != declared.provable,
        "time_field" => actual.time_field != declared.time_field,
        "time_format" => actual.time_format != declared.time_format,
        "time_zone" => actual.time_zone != declared.time_zone,
        _ => actual_fields.get(key) != declared_fields.get(key),
    };
    let declared_keys = options.changes().iter().map(|(key, _)| key.as_str());
    let different_keys: Vec<&str> = declared_keys.filter(is_different).collect();
    if different_keys.is_empty() {
        return Ok(());
    }
    let problem = format!(
        "exists with another value for {}; describe shows it, and configure changes it",
        different_keys.join(", ")
    );
    Err(exists_error(current, &problem))
}

/// Refuses a schema that is not in `history` if it may be an old one nevertheless, or if it drops a mark for erasure.
fn check_new_schema(
    current: &CollectionDescriptor,
    history: &[CollectionDescriptor],
    source: &Object,
) -> Result<()> {
    let Some(schema) = &current.schema else { return Ok(()) };

    // A collection that moves to another group takes only its current descriptor along.
    let versions = history.iter().filter_map(|it| it.schema.as_ref()).map(|it| it.version);
    let known_versions: BTreeSet<u32> = versions.collect();
    if known_versions.len() < schema.version as usize {
        let problem = "exists with another schema, and its earlier schemas stayed in another group; if the declared \
                     schema is the newer one, set it with set_schema";
        return Err(exists_error(current, problem));
    }

    let new_marks = DataSubjectMarks::from_schema(source);
    match DataSubjectMarks::from_schema(&schema.source)
        .and_then(|marks| marks.first_mark_missing_in(new_marks.as_ref()))
    {
        None => Ok(()),
        Some(field) => {
            let problem = format!(
                "marks {field:?} with \"x-subject\", and the declared schema does not; a declaration never \
                 removes this mark, so add it to the declaration, or remove it with set_schema"
            );
            Err(exists_error(current, &problem))
        }
    }
}

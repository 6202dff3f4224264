//! Compares the first and the last revision of a key. The revisions between them show which one has changed each field.

use std::collections::{BTreeMap, BTreeSet};

use super::{Change, ChangeKind, FieldChange};
use crate::api::record::Record;
use crate::document::{Object, Timestamp, Value};
use crate::error::Result;
use crate::proof::answer::followed::{
    CHANGE_METADATA_FIELD, ColumnAuthor, ColumnComparison, column_author, compare_column,
    unknown_columns, with_all_columns,
};
use crate::query::{FieldPath, PathValues};

/// The revision that has changed a field.
#[derive(Clone)]
struct FieldAuthor {
    revision: u64,
    timestamp: Timestamp,
    actor: Option<String>,
    is_from_migration: bool,
}

/// A field that differs between two documents.
struct Difference<'a> {
    /// The path of the field, outermost name first.
    field_path: Vec<String>,
    before: Option<&'a Value>,
    after: Option<&'a Value>,
}

/// The comparison of the revisions of one key, which are added oldest first.
pub(super) struct RevisionComparison {
    /// The number of the first revision; 0 if the key did not exist.
    from_revision: u64,
    /// Its document; empty if there is none.
    first_document: Object,
    /// The number of the revision that was added last.
    previous_revision: u64,
    /// The document of that revision.
    previous_document: Object,
    /// The last change of each field.
    authors: BTreeMap<Vec<String>, FieldAuthor>,
    erased_revisions: Vec<u64>,
    /// Whether the collection follows a table of another database.
    is_followed: bool,
}

impl RevisionComparison {
    /// Begins with revision `from_revision`. Without its `record`, this revision is erased, or 0.
    pub fn new(from_revision: u64, record: Option<Record>, is_followed: bool) -> Result<Self> {
        let erased_revisions =
            Vec::from_iter((from_revision > 0 && record.is_none()).then_some(from_revision));
        let first_document = record.map(|it| fields_of(&it, is_followed)).transpose()?;
        let first_document = first_document.unwrap_or_default();
        Ok(RevisionComparison {
            from_revision,
            previous_revision: from_revision,
            previous_document: first_document.clone(),
            first_document,
            authors: BTreeMap::new(),
            erased_revisions,
            is_followed,
        })
    }

    /// Adds the next revision that is not erased.
    pub fn add(&mut self, record: Record) -> Result<()> {
        let document = fields_of(&record, self.is_followed)?;
        let Record { revision, timestamp, actor, .. } = record;
        self.erased_revisions.extend(self.previous_revision + 1..revision);
        // The revision before an erased one does not show what this revision has replaced.
        let no_row = Object::new();
        let follows_erased = self.previous_revision + 1 < revision;
        let replaced_row = if follows_erased { &no_row } else { &self.previous_document };
        for Difference { field_path, .. } in differences(&self.previous_document, &document) {
            let author = if self.is_followed {
                column_author(replaced_row, &document, &field_path[0])
            } else {
                ColumnAuthor::Transaction
            };
            let actor = actor.clone().filter(|_| author == ColumnAuthor::Transaction);
            let is_from_migration = author == ColumnAuthor::Migration;
            self.authors
                .insert(field_path, FieldAuthor { revision, timestamp, actor, is_from_migration });
        }
        self.previous_revision = revision;
        self.previous_document = document;
        Ok(())
    }

    /// Adds the last revision, and returns the difference. `soft_delete_field` marks soft-deleted records.
    pub fn finish(mut self, last: Record, soft_delete_field: Option<&FieldPath>) -> Result<Change> {
        self.add(last.clone())?;
        let document = &self.previous_document;
        let is_soft_deleted = |document: &Object| {
            soft_delete_field
                .is_some_and(|field| PathValues::in_object(document, field).marks_soft_delete())
        };
        let kind = match self.from_revision {
            _ if is_soft_deleted(document) && !is_soft_deleted(&self.first_document) => {
                ChangeKind::Ended
            }
            0 => ChangeKind::Added,
            _ => ChangeKind::Changed,
        };
        let mut fields = Vec::new();
        for Difference { field_path: names, before, after } in
            differences(&self.first_document, document)
        {
            if self.is_followed
                && names[0] != CHANGE_METADATA_FIELD
                && compare_column(&self.first_document, document, &names[0])
                    != ColumnComparison::Changed
            {
                continue;
            }
            let FieldAuthor { revision, timestamp, actor, is_from_migration: migrated } =
                self.author_of(&names).clone();
            let field = FieldPath::from_names(&names).to_string();
            let (before, after) = (before.cloned(), after.cloned());
            fields.push(FieldChange { field, before, after, revision, timestamp, actor, migrated });
        }
        let unknown_fields = if self.is_followed {
            unknown_columns(&self.first_document, document)
        } else {
            Vec::new()
        };
        let unknown_fields = unknown_fields.into_iter().map(str::to_owned).collect();
        Ok(Change {
            collection: last.collection,
            key: Some(last.key),
            kind,
            from_revision: (self.from_revision > 0).then_some(self.from_revision),
            revision: Some(last.revision),
            seq: last.seq,
            timestamp: last.timestamp,
            actor: last.actor,
            transaction: last.transaction,
            fields,
            unknown_fields,
            erased_revisions: self.erased_revisions,
        })
    }

    /// The last revision that has changed this field, an object around it, or a field inside it.
    fn author_of(&self, field_path: &[String]) -> &FieldAuthor {
        let ancestors =
            (1..field_path.len()).filter_map(|length| self.authors.get(&field_path[..length]));
        let descendants = self.authors.range(field_path.to_vec()..);
        let descendants = descendants.take_while(|(other, _)| other.starts_with(field_path));
        let authors = ancestors.chain(descendants.map(|(_, author)| author));
        authors.max_by_key(|author| author.revision).expect("a revision has changed the value")
    }
}

/// The document of a revision. That of a followed row gets the columns that are stored in its `_change`.
fn fields_of(record: &Record, is_followed: bool) -> Result<Object> {
    let fields = record.document.try_to_object()?;
    Ok(if is_followed { with_all_columns(fields) } else { fields })
}

/// The fields in which two documents differ, sorted by name.
fn differences<'a>(before: &'a Object, after: &'a Object) -> Vec<Difference<'a>> {
    let mut changed_fields = Vec::new();
    collect_differences(&mut Vec::new(), [Some(before), Some(after)], &mut changed_fields);
    changed_fields
}

/// Adds the differences of two objects at the path `field_path`. The depth of documents limits the recursion.
fn collect_differences<'a>(
    field_path: &mut Vec<String>,
    objects: [Option<&'a Object>; 2],
    changed_fields: &mut Vec<Difference<'a>>,
) {
    let field_names: BTreeSet<&str> = objects
        .into_iter()
        .flatten()
        .flat_map(|object| object.iter().map(|(name, _)| name))
        .collect();
    for name in field_names {
        let [before, after] = objects.map(|object| object?.get(name));
        if before == after {
            continue;
        }
        field_path.push(name.to_owned());
        match (before, after) {
            (Some(Value::Object(before)), Some(Value::Object(after))) => {
                collect_differences(field_path, [Some(before), Some(after)], changed_fields);
            }
            (Some(Value::Object(before)), None) if !before.is_empty() => {
                collect_differences(field_path, [Some(before), None], changed_fields);
            }
            (None, Some(Value::Object(after))) if !after.is_empty() => {
                collect_differences(field_path, [None, Some(after)], changed_fields);
            }
            _ => changed_fields.push(Difference { field_path: field_path.clone(), before, after }),
        }
        field_path.pop();
    }
}

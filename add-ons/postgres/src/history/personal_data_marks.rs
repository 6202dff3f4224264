//! Keeps the marks of personal data (`x-subject` in a schema) with a column or a table that has got another
//! name, and with rows that move to another table. A mark also holds for each later column with its name. The
//! names come from the journal, the collection in which a follower keeps its tables.

use std::collections::BTreeMap;

use blockdb::{Code, Db, Document, Result};
use serde_json::{Map, Value};

use super::followed_table::FollowedTable;
use super::journal::{Journal, SourceState};
use super::target_collection::describe_collection;
use crate::source::table::Table;

/// Passes the subject marks of the followed collections whose names begin with `prefix` to the other names of their columns.
/// It reads the names from the journals, so it needs neither a follower nor PostgreSQL. Call it between a change of the marks
/// and [`Db::erase_subject`].
///
/// Returns a sentence for each part of a history that a search by person can still miss. A dry run changes no schema.
pub fn propagate_subject_marks(db: &Db, prefix: &str, is_dry_run: bool) -> Result<Vec<String>> {
    let mut sources = BTreeMap::new();
    let mut notes = Vec::new();
    for info in db.collections(prefix)?.iter().filter(|it| it.settings.is_followed()) {
        match propagate_for_collection(db, &info.name, is_dry_run, &mut sources) {
            Ok(collection_notes) => notes.extend(collection_notes),
            Err(error) => notes.push(format!(
                "a search by person can miss revisions of {} that have an earlier name of a marked column: {}",
                info.name,
                error.detail()
            )),
        }
    }
    Ok(notes)
}

/// [`propagate_subject_marks`] for one collection. `sources` has the journals that were read before, by name.
fn propagate_for_collection(
    db: &Db,
    name: &str,
    is_dry_run: bool,
    sources: &mut BTreeMap<String, SourceState>,
) -> Result<Vec<String>> {
    let own_fields = properties(&read_schema(db, name)?);
    let Some(journal_name) = db.collection(name).follower_journal_name()? else {
        let note = format!(
            "{name} does not name its journal, so a search by person misses revisions that have an earlier name of a marked \
             column; mark the earlier names too"
        );
        return Ok(Vec::from_iter(own_fields.values().any(is_marked).then_some(note)));
    };
    if !sources.contains_key(&journal_name) {
        sources.insert(journal_name.clone(), Journal::load(db, journal_name.clone())?.source);
    }
    let Some(followed) = sources[&journal_name].tables.iter().rfind(|it| it.collection == name)
    else {
        return Ok(Vec::new());
    };
    if !is_dry_run {
        propagate_marks(db, followed)?;
    }
    let mut notes = Vec::new();
    for (field, _) in own_fields.iter().filter(|it| is_marked(it.1)) {
        // The follower has not read the migration, so the journal lacks the rename.
        let column = field.split('.').next().unwrap_or(field);
        if !followed.has_had_column(field) && !followed.has_had_column(column) {
            notes.push(format!(
                "the follower has not seen the marked column {field} in {name}. If a column was renamed to {field}, a search by \
                 person misses the revisions with its earlier name; let the follower catch up, or mark that name too"
            ));
        }
    }
    Ok(notes)
}

/// Calls [`propagate_marks_if_permitted`] for each collection, also for those of tables that are not followed any more.
pub(crate) fn propagate_all(db: &Db, source: &SourceState) -> Result<Vec<String>> {
    let mut notes = Vec::new();
    for followed in source.newest_table_per_collection() {
        // The follower needs no rights for the collection of a former table, which has no `membership` in the
        // publication.
        let note = propagate_marks_if_permitted(db, followed)?;
        notes.extend(note.filter(|_| followed.publication_entry_oid.is_some()));
    }
    Ok(notes)
}

/// [`propagate_marks`] for a follower. A missing permission must not stop it, so this returns a note instead.
pub(crate) fn propagate_marks_if_permitted(
    db: &Db,
    followed: &FollowedTable,
) -> Result<Option<String>> {
    match propagate_marks(db, followed) {
        Err(error) if error.code() == Code::PermissionDenied => Ok(Some(format!(
            "the follower may not pass the marks of personal data to the renamed or moved columns of {0}; give its \
             token the permission configure, or mark them with `blockdb schema set {0} FILE`",
            followed.collection
        ))),
        result => result.map(|()| None),
    }
}

/// Adds to the schema of the collection the marks of its predecessors, and those of the other names of each column. Marks
/// apply to all revisions, so a mark of the new name must also reach the old one.
fn propagate_marks(db: &Db, followed: &FollowedTable) -> Result<()> {
    if followed.renames.is_empty() && followed.previous_collections.is_empty() {
        return Ok(());
    }
    // The collection of a former table can have been dropped, or be used for something else.
    if describe_collection(db, &followed.collection)?
        .is_none_or(|it| it.id != followed.collection_id)
    {
        return Ok(());
    }
    let own_schema = read_schema(db, &followed.collection)?;
    let fields = with_propagated_marks(db, followed, properties(&own_schema))?;
    store_schema(db, followed, own_schema, fields)
}

/// The `fields` of the collection's schema with the marks that [`propagate_marks`] adds.
fn with_propagated_marks(
    db: &Db,
    followed: &FollowedTable,
    mut fields: Map<String, Value>,
) -> Result<Map<String, Value>> {
    for name in &followed.previous_collections {
        for (column, field_schema) in properties(&read_schema(db, name)?) {
            add_mark(&mut fields, &column, field_schema);
        }
    }
    // Each round passes a mark at least one name further.
    let rename_pairs = || followed.renames.iter().flat_map(|(old, new)| [(old, new), (new, old)]);
    while rename_pairs()
        .any(|(from, to)| fields.get(from).cloned().is_some_and(|it| add_mark(&mut fields, to, it)))
    {
    }
    Ok(fields)
}

/// The marked columns of the followed tables.
pub(crate) struct SubjectMarks<'k>(Vec<SubjectMark<'k>>);

struct SubjectMark<'k> {
    table: &'k Table,
    column: String,
    field_schema: Value,
}

impl SubjectMark<'_> {
    /// Whether the column is a key such as `id`, which can mean something else in `table`.
    fn may_mean_other_in(&self, table: &Table) -> bool {
        self.column.eq_ignore_ascii_case("id")
            || self.table.key == [self.column.as_str()] && table.key.contains(&self.column)
    }
}

impl<'k> SubjectMarks<'k> {
    pub fn read(db: &Db, followed_tables: &[&'k FollowedTable]) -> Result<Self> {
        let mut marks = Vec::new();
        for followed in followed_tables {
            let marked = properties(&read_schema(db, &followed.collection)?)
                .into_iter()
                .filter(|(_, field_schema)| is_marked(field_schema));
            marks.extend(marked.map(|(column, field_schema)| SubjectMark {
                table: &followed.table,
                column,
                field_schema,
            }));
        }
        Ok(SubjectMarks(marks))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A marked key that `table` has too, and whose mark does not pass to it by its name alone.
    pub fn withheld_from(&self, table: &Table) -> Option<&str> {
        let keys = self.0.iter().filter(|it| it.may_mean_other_in(table));
        keys.map(|it| it.column.as_str()).find(|key| table.columns.iter().any(|it| it.name == *key))
    }

    /// Marks the `new_columns` of `table` like those with their names, and returns notes. A key such as `id` means
    /// something else in each table, so its mark only passes from a table that `is_original`: one whose rows `table` is
    /// known to have.
    pub fn apply_to_new_columns(
        &self,
        db: &Db,
        followed: &FollowedTable,
        table: &Table,
        new_columns: &[&str],
        is_original: impl Fn(&Table) -> bool,
    ) -> Result<Vec<String>> {
        let own_schema = read_schema(db, &followed.collection)?;
        let mut fields = properties(&own_schema);
        let mut notes = Vec::new();
        for mark in self.0.iter().filter(|it| new_columns.contains(&it.column.as_str())) {
            if mark.may_mean_other_in(table) && !is_original(mark.table) {
                let is_unmarked = !fields.get(&mark.column).is_some_and(is_marked);
                let is_lookalike = table.may_be_copy_of(mark.table) || table.resembles(mark.table);
                notes.extend((is_unmarked && is_lookalike).then(|| {
                    format!(
                        "{0} looks like a copy of {1}, whose column {2} is marked as personal. If it has the rows of {1}, mark \
                         {2} with `blockdb schema set {3} FILE`",
                        table.name, mark.table.name, mark.column, followed.collection
                    )
                }));
            } else if add_mark(&mut fields, &mark.column, mark.field_schema.clone()) {
                notes.push(format!(
                    "the column {} of {} is marked as personal, like that of {}",
                    mark.column, table.name, mark.table.name
                ));
            }
        }
        match store_schema(db, followed, own_schema, fields) {
            Err(error) if error.code() == Code::PermissionDenied => Ok(vec![format!(
                "{} has new columns whose names are marked as personal in other tables. The follower may not change a schema, so mark them with `blockdb schema set {} FILE`",
                table.name, followed.collection
            )]),
            result => result.map(|()| notes),
        }
    }
}

fn read_schema(db: &Db, collection: &str) -> Result<Map<String, Value>> {
    let source =
        describe_collection(db, collection)?.and_then(|info| info.schema).map(|it| it.source);
    Ok(source.and_then(|it| it.as_object().cloned()).unwrap_or_default())
}

fn properties(schema: &Map<String, Value>) -> Map<String, Value> {
    schema.get("properties").and_then(Value::as_object).cloned().unwrap_or_default()
}

/// Stores `own_schema` with `fields` as its properties, unless it has them already.
fn store_schema(
    db: &Db,
    followed: &FollowedTable,
    mut own_schema: Map<String, Value>,
    fields: Map<String, Value>,
) -> Result<()> {
    if fields != properties(&own_schema) {
        own_schema.insert("properties".to_owned(), fields.into());
        let schema = Document::from_json(&Value::from(own_schema).to_string())?;
        db.collection(&followed.collection).set_schema(&schema)?;
    }
    Ok(())
}

/// Gives a field without marks the schema `field_schema`, if that has a mark. Returns whether it has changed the
/// field.
fn add_mark(fields: &mut Map<String, Value>, name: &str, field_schema: Value) -> bool {
    let is_added = is_marked(&field_schema) && !fields.get(name).is_some_and(is_marked);
    if is_added {
        fields.insert(name.to_owned(), field_schema);
    }
    is_added
}

fn is_marked(field_schema: &Value) -> bool {
    let inner = field_schema["properties"].as_object();
    field_schema["x-subject"] == true || inner.is_some_and(|fields| fields.values().any(is_marked))
}

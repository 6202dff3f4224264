//! Keeps the marks of personal data with a column or a table that has got another name, and with rows that move to another table.
//! A mark also holds for each later column with its name.

use std::collections::BTreeMap;

use blockdb::{Code, Db, Document, Result};
use serde_json::{Map, Value};

use super::followed::Followed;
use super::journal::{Journal, Source};
use super::target::describe;
use crate::source::table::Table;

/// Passes the subject marks of the followed collections whose names begin with `prefix` to the other names of their columns.
/// It reads the names from the journals, so it needs neither a follower nor PostgreSQL. Call it between a change of the marks
/// and [`Db::erase_subject`].
///
/// Returns a sentence for each part of a history that a search by person can still miss. A dry run changes no schema.
pub fn carry_marks(db: &Db, prefix: &str, is_dry_run: bool) -> Result<Vec<String>> {
    let mut sources = BTreeMap::new();
    let mut notes = Vec::new();
    for info in db.collections(prefix)?.iter().filter(|it| it.settings.is_followed()) {
        match carry_by_journal(db, &info.name, is_dry_run, &mut sources) {
            Ok(own) => notes.extend(own),
            Err(error) => notes.push(format!(
                "a search by person can miss revisions of {} that have an earlier name of a marked column: {}",
                info.name,
                error.detail()
            )),
        }
    }
    Ok(notes)
}

/// [`carry_marks`] for one collection. `sources` has the journals that were read before, by name.
fn carry_by_journal(
    db: &Db,
    name: &str,
    is_dry_run: bool,
    sources: &mut BTreeMap<String, Source>,
) -> Result<Vec<String>> {
    let own = properties(&schema(db, name)?);
    let Some(journal) = db.collection(name).journal()? else {
        let note = format!(
            "{name} does not name its journal, so a search by person misses revisions that have an earlier name of a marked \
             column; mark the earlier names too"
        );
        return Ok(Vec::from_iter(own.values().any(is_marked).then_some(note)));
    };
    if !sources.contains_key(&journal) {
        sources.insert(journal.clone(), Journal::load(db, journal.clone())?.source);
    }
    let Some(followed) = sources[&journal].tables.iter().rfind(|it| it.collection == name) else {
        return Ok(Vec::new());
    };
    if !is_dry_run {
        carry(db, followed)?;
    }
    let mut notes = Vec::new();
    for (field, _) in carried(db, followed, own.clone())?.iter().filter(|it| is_marked(it.1)) {
        let is_own = own.get(field).is_some_and(is_marked);
        if !is_own && is_dry_run {
            notes.push(format!(
                "{name} is not searched for the field {field}, which is another name of a marked column and has no mark yet; \
                 an erasure marks and searches it"
            ));
        }
        // The follower has not read the migration, so the journal lacks the rename.
        let column = field.split('.').next().unwrap_or(field);
        if is_own && !followed.has_had_column(field) && !followed.has_had_column(column) {
            notes.push(format!(
                "the follower has not seen the marked column {field} in {name}. If a column was renamed to {field}, a search by \
                 person misses the revisions with its earlier name; let the follower catch up, or mark that name too"
            ));
        }
    }
    Ok(notes)
}

/// Calls [`carry`] for each collection, also for those of tables that are not followed any more.
pub(crate) fn carry_all(db: &Db, source: &Source) -> Result<()> {
    for followed in source.heads() {
        match carry(db, followed) {
            // The follower needs no rights for the collection of a former table.
            Err(error)
                if followed.membership.is_none() && error.code() == Code::PermissionDenied => {}
            carried => carried?,
        }
    }
    Ok(())
}

/// Adds to the schema of the collection the marks of its predecessors, and those of the other names of each column. Marks
/// apply to all revisions, so a mark of the new name must also reach the old one.
pub(crate) fn carry(db: &Db, followed: &Followed) -> Result<()> {
    if followed.renames.is_empty() && followed.predecessors.is_empty() {
        return Ok(());
    }
    // The collection of a former table can have been dropped, or be used for something else.
    if describe(db, &followed.collection)?.is_none_or(|it| it.id != followed.collection_id) {
        return Ok(());
    }
    let own = schema(db, &followed.collection)?;
    let fields = carried(db, followed, properties(&own))?;
    store(db, followed, own, fields)
}

/// The `fields` of the collection's schema with the marks that [`carry`] adds.
fn carried(
    db: &Db,
    followed: &Followed,
    mut fields: Map<String, Value>,
) -> Result<Map<String, Value>> {
    for name in &followed.predecessors {
        for (column, rule) in properties(&schema(db, name)?) {
            add(&mut fields, &column, rule);
        }
    }
    // Each round passes a mark at least one name further.
    let pairs = || followed.renames.iter().flat_map(|(old, new)| [(old, new), (new, old)]);
    while pairs()
        .any(|(from, to)| fields.get(from).cloned().is_some_and(|it| add(&mut fields, to, it)))
    {
    }
    Ok(fields)
}

/// The marked columns of the followed tables.
pub(crate) struct Marks<'k>(Vec<Mark<'k>>);

struct Mark<'k> {
    table: &'k Table,
    column: String,
    rule: Value,
}

impl<'k> Marks<'k> {
    pub fn read(db: &Db, known: &[&'k Followed]) -> Result<Self> {
        let mut marks = Vec::new();
        for followed in known {
            let marked = properties(&schema(db, &followed.collection)?)
                .into_iter()
                .filter(|(_, rule)| is_marked(rule));
            marks.extend(marked.map(|(column, rule)| Mark {
                table: &followed.table,
                column,
                rule,
            }));
        }
        Ok(Marks(marks))
    }

    /// Marks the `new` columns of `table` like those with their names, and returns notes. A key such as `id` means something else in
    /// each table, so its mark only passes to a copy of its table.
    pub fn pass_on(
        &self,
        db: &Db,
        followed: &Followed,
        table: &Table,
        new: &[&str],
    ) -> Result<Vec<String>> {
        let own = schema(db, &followed.collection)?;
        let mut fields = properties(&own);
        let mut notes = Vec::new();
        for mark in self.0.iter().filter(|it| new.contains(&it.column.as_str())) {
            let is_own_key =
                mark.table.key == [mark.column.as_str()] && table.key.contains(&mark.column);
            if (!is_own_key || mark.table.resembles(table))
                && add(&mut fields, &mark.column, mark.rule.clone())
            {
                notes.push(format!(
                    "the column {} of {} is marked as personal, like that of {}",
                    mark.column, table.name, mark.table.name
                ));
            }
        }
        match store(db, followed, own, fields) {
            Err(error) if error.code() == Code::PermissionDenied => Ok(vec![format!(
                "{} has new columns whose names are marked as personal in other tables. The follower may not change a schema, so mark them with `blockdb schema set {} FILE`",
                table.name, followed.collection
            )]),
            stored => stored.map(|()| notes),
        }
    }
}

fn schema(db: &Db, collection: &str) -> Result<Map<String, Value>> {
    let source = describe(db, collection)?.and_then(|info| info.schema).map(|it| it.source);
    Ok(source.and_then(|it| it.as_object().cloned()).unwrap_or_default())
}

fn properties(schema: &Map<String, Value>) -> Map<String, Value> {
    schema.get("properties").and_then(Value::as_object).cloned().unwrap_or_default()
}

/// Sets the collection's `own` schema with other `fields`.
fn store(
    db: &Db,
    followed: &Followed,
    mut own: Map<String, Value>,
    fields: Map<String, Value>,
) -> Result<()> {
    if fields != properties(&own) {
        own.insert("properties".to_owned(), fields.into());
        let schema = Document::from_json(&Value::from(own).to_string())?;
        db.collection(&followed.collection).set_schema(&schema)?;
    }
    Ok(())
}

/// Gives a field without marks the `rule`, if that has any. Returns whether it has.
fn add(fields: &mut Map<String, Value>, name: &str, rule: Value) -> bool {
    let is_added = is_marked(&rule) && !fields.get(name).is_some_and(is_marked);
    if is_added {
        fields.insert(name.to_owned(), rule);
    }
    is_added
}

fn is_marked(rule: &Value) -> bool {
    let inner = rule["properties"].as_object();
    rule["x-subject"] == true || inner.is_some_and(|fields| fields.values().any(is_marked))
}

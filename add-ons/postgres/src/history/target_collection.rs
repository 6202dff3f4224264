//! The collection of a table. It must accept every row that PostgreSQL accepts, and keep it unchanged.

use blockdb::unstable::collections::accepts_all_documents;
use blockdb::{
    Aggregate, Code, Collection, CollectionInfo, CollectionOptions, Db, Document, LogBound, Record,
    Result, doc,
};

use super::followed_table::FollowedTable;
use super::journal::Journal;
use super::{COMMIT_TIME_FIELD, SOFT_DELETE_FIELD};

const CANNOT_CONFIGURE_NOTE: &str = "the follower cannot configure its collections, because its token lacks the permission \
    configure. It stores all changes, but may not be able to set the event time, or to \
    pass marks of personal data to new columns and tables";

/// Describes a collection; `None` if it does not exist.
pub(crate) fn describe_collection(db: &Db, name: &str) -> Result<Option<CollectionInfo>> {
    match db.collection(name).describe() {
        Err(error) if error.code() == Code::CollectionNotFound => Ok(None),
        info => info.map(Some),
    }
}

/// The size of a collection after all acknowledged commits, and whether it has records. A commit over several groups can be
/// acknowledged before the description shows it, but a query waits for it, even one that matches nothing.
pub(crate) fn acknowledged_size(db: &Db, name: &str) -> Result<(u64, bool)> {
    let collection = db.collection(name);
    collection.aggregate(&Aggregate::new().filter(doc! { "$seq": 0 }.to_object()))?;
    collection.describe().map(|info| (info.size, info.records > 0))
}

/// Whether one of the collections has erased `key`.
pub(crate) fn has_erased<'n>(
    db: &Db,
    names: impl IntoIterator<Item = &'n String>,
    key: &str,
) -> Result<bool> {
    for name in names {
        match db.collection(name).get(key) {
            Err(error) if error.code() == Code::Erased => return Ok(true),
            Err(error) if error.code() == Code::CollectionNotFound => {}
            found => drop(found?),
        }
    }
    Ok(false)
}

/// Also counts the erasures in `predecessors`, the other collections that have had this table.
pub(crate) fn has_erased_rows(db: &Db, entry: &FollowedTable) -> Result<bool> {
    for name in entry.previous_collections.iter().chain([&entry.collection]) {
        if describe_collection(db, name)?.is_some()
            && !db.collection(name).erasures(LogBound::Open, LogBound::Open)?.is_empty()
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The settings that could refuse, change or remove rows, with the commands that help.
pub(crate) fn incompatible_settings(info: &CollectionInfo) -> Vec<String> {
    let name = &info.name;
    let settings = &info.settings;
    let mut problems = Vec::new();
    let mut add_problem = |fault: String, advice: String| {
        problems.push(format!("the collection {name} {fault}; {advice}"))
    };
    let schema = info.schema.as_ref().map(|it| Document::from_json(&it.source.to_string()));
    if schema.is_some_and(|it| !it.is_ok_and(|it| accepts_all_documents(&it.to_object()))) {
        add_problem(
            "has a schema, which can refuse or change rows".to_owned(),
            format!(
                "keep only its keywords properties and x-subject, or run `echo '{{}}' | blockdb schema set {name} -`"
            ),
        );
    }
    for index in info.indexes.iter().filter(|index| index.unique) {
        add_problem(
            format!("has the unique index {}, which can refuse rows", index.name),
            format!("run `blockdb index drop {name} {}`", index.name),
        );
    }
    if settings.retain_max_days > 0 {
        add_problem(
            format!(
                "has retain_max_days={}, which erases rows that still exist",
                settings.retain_max_days
            ),
            format!("run `blockdb configure {name} retain_max_days=0`"),
        );
    }
    if let Some(field) = &settings.key_field {
        add_problem(
            format!("takes its keys from the field {field}"),
            "use another --prefix".to_owned(),
        );
    }
    problems
}

/// Whether `record` is the deletion of a row whose last values are erased. A copy must not bring them back.
pub(crate) fn is_deletion_of_erased_row(collection: &Collection, record: &Record) -> Result<bool> {
    if record.revision == 1 || record.document.get(SOFT_DELETE_FIELD)?.is_none() {
        return Ok(false);
    }
    match collection.get_revision(&record.key, record.revision - 1) {
        Err(error) if error.code() == Code::Erased => Ok(true),
        found => Ok(found?.is_none()),
    }
}

/// Lets the engine refuse other writers of the journal (the collection with the follower's state) and of the
/// followed collections. Returns a note if it cannot do this yet.
pub(crate) fn claim_collections(journal: &Journal<'_>) -> Result<Option<String>> {
    let current_entries = journal.source.newest_table_per_collection();
    for name in [&journal.name].into_iter().chain(current_entries.iter().map(|it| &it.collection)) {
        let collection = journal.db.collection(name);
        let claim_result = collection.follower_journal_name().and_then(|owning_journal| {
            if owning_journal.is_none() {
                collection.claim_for_follower(&journal.name)
            } else {
                Ok(())
            }
        });
        let Err(error) = claim_result else { continue };
        let is_retired = current_entries
            .iter()
            .any(|it| it.collection == *name && it.publication_entry_oid.is_none());
        match error.code() {
            // The collection of a former table can have been dropped, or be used for something else.
            Code::CollectionNotFound | Code::InvalidArgument | Code::PermissionDenied
                if is_retired => {}
            Code::Unsupported | Code::PreconditionFailed => {
                return Ok(Some(format!(
                    "other programs can still write to the history: {}. Then start follow again",
                    error.detail()
                )));
            }
            _ => return Err(error),
        }
    }
    Ok(None)
}

/// Creates the collection, or adds the settings that it lacks. Returns a note if the follower cannot configure it.
pub(crate) fn prepare_collection(db: &Db, followed: &mut FollowedTable) -> Result<Option<String>> {
    let mut note = None;
    let options = CollectionOptions::new().revisions(true).set("ended_field", SOFT_DELETE_FIELD);
    let name = &followed.collection;
    let info = match describe_collection(db, name)? {
        Some(info)
            if info.settings.revisions
                && info.settings.ended_field.as_deref() == Some(SOFT_DELETE_FIELD) =>
        {
            info
        }
        Some(_) => db.collection(name).configure(options.changes())?,
        None => {
            let options = options.set("personal_keys", followed.has_personal_keys);
            let collection = db.create_collection(name, options.if_not_exists(true))?;
            // Makes PostgreSQL's commit time the `time_field`, if the server supports this.
            if !collection.offer_time_field(COMMIT_TIME_FIELD)? {
                note = Some(CANNOT_CONFIGURE_NOTE.to_owned());
            }
            collection.describe()?
        }
    };
    followed.collection_id = info.id;
    followed.has_personal_keys = info.settings.personal_keys;
    Ok(note)
}

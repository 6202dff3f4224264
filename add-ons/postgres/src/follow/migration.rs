//! Finds the columns of a revision that a migration has changed. The stream has no message for such a change,
//! so an update that precedes the *copy*, which reads the table's rows again, would seem to have made it. The
//! journal is the collection in which the follower stores its position and the definitions of its tables.

use blockdb::{Document, Object, Result, Value};

use crate::history::followed_table::FollowedTable;
use crate::history::journal::string_array;
use crate::history::revision::{
    column_names, differing_columns, unsent_columns, with_change_field,
};
use crate::history::{CHANGE_METADATA_FIELD, MIGRATED_COLUMNS_FIELD};
use crate::lsn::Lsn;
use crate::pgoutput::{Relation, RelationColumn};
use crate::source::table::{Column, Table};

/// PostgreSQL's `FirstNormalObjectId`. Enums and composite types have at least this OID.
const FIRST_USER_TYPE_OID: u32 = 16384;

/// What the migrations that the journal has not adopted yet may have done at one point of the stream.
#[derive(Default)]
pub(super) struct PendingMigration {
    /// The commit in which PostgreSQL has described the table. It does so again after each conversion.
    relation_message_lsn: Lsn,
    /// Whether that commit can have changed rows of the table before the description.
    pub may_follow_row_changes: bool,
    converted_columns: Vec<String>,
    /// An enum can change without a new description.
    relabelled_columns: Vec<String>,
    backfilled_columns: Vec<String>,
}

impl PendingMigration {
    /// `None` if the `current` definition has changed no value of `relation`.
    pub fn from_relation(
        followed: &FollowedTable,
        current: Option<&Table>,
        relation: &Relation,
        relation_message_lsn: Lsn,
    ) -> Option<PendingMigration> {
        let journal_table = &followed.table;
        let mut migration =
            PendingMigration { relation_message_lsn, ..PendingMigration::default() };
        let mut replaced_column_names = followed.possibly_outdated_columns(relation, current);
        // A column that no catalog check has seen can have had any name that was free for a while.
        if let Some(current_table) = current.filter(|current_table| {
            journal_table.has_column_added_and_dropped_before(current_table)
        }) {
            let is_kept = |name: &String| {
                journal_table
                    .streamed_columns()
                    .any(|it| it.name == *name && current_table.column(it.number).is_some())
            };
            replaced_column_names.extend(
                relation.columns.iter().map(|it| it.name.clone()).filter(|name| !is_kept(name)),
            );
        }
        let may_be_rewritten = current.is_none_or(|it| journal_table.may_be_rewritten_in(it));
        for stream_column in &relation.columns {
            let Some(old) =
                journal_table.streamed_columns().find(|it| it.name == stream_column.name)
            else {
                let is_added_without_backfill = |current_table: &Table| {
                    current_table.streamed_columns().any(|it| it.name == stream_column.name)
                        && journal_table
                            .backfilled_columns(current_table)
                            .all(|it| it.name != stream_column.name)
                };
                migration.backfilled_columns.extend(
                    (!current.is_some_and(is_added_without_backfill))
                        .then(|| stream_column.name.clone()),
                );
                // A column that is added and converted has only the file of its table as a trace.
                migration.converted_columns.extend(
                    (may_be_rewritten || replaced_column_names.contains(&stream_column.name))
                        .then(|| stream_column.name.clone()),
                );
                if may_have_labels(stream_column, current.iter().flat_map(|it| &it.columns)) {
                    migration.relabelled_columns.push(stream_column.name.clone());
                }
                continue;
            };
            let new = current.and_then(|current_table| current_table.column(old.number));
            let has_old_type = new.is_some_and(|new| new.type_oid != old.type_oid)
                && stream_column.type_oid == old.type_oid;
            // Only two definitions with the type of the stream can show that its labels are unchanged.
            let has_one_type = old.type_oid == stream_column.type_oid
                && new.is_some_and(|new| new.type_oid == old.type_oid);
            // The catalog has no trace of the conversions of a dropped column or table.
            let may_be_altered = new.is_none_or(|new| old.is_altered_in(new));
            if !has_old_type && new.is_some_and(|new| old.is_relabelled(new))
                || !has_one_type && may_have_labels(stream_column, new.into_iter().chain([old]))
            {
                migration.relabelled_columns.push(stream_column.name.clone());
            } else if replaced_column_names.contains(&stream_column.name)
                || may_be_rewritten && may_be_altered
            {
                // The old type proves nothing: the catalog shows only the last conversion, and an earlier one can have kept the type.
                migration.converted_columns.push(stream_column.name.clone());
            }
        }
        let has_effect = [
            &migration.converted_columns,
            &migration.relabelled_columns,
            &migration.backfilled_columns,
        ]
        .iter()
        .any(|it| !it.is_empty());
        has_effect.then_some(migration)
    }

    /// Whether it can have changed `column` since the `previous` revision of a row.
    pub fn has_changed(&self, previous: &Object, column: &str) -> bool {
        let lsn = previous
            .get(CHANGE_METADATA_FIELD)
            .and_then(Value::as_object)
            .and_then(|it| it.get("lsn")?.as_str()?.parse().ok());
        let is_older = lsn < Some(self.relation_message_lsn)
            || self.may_follow_row_changes && lsn == Some(self.relation_message_lsn);
        let is_in = |names: &[String]| names.iter().any(|it| it == column);
        is_in(&self.relabelled_columns)
            || is_in(&self.converted_columns) && is_older
            || is_in(&self.backfilled_columns) && !previous.contains(column)
    }
}

/// Whether the type of `stream_column` can contain an enum or a composite type. One of the `known_columns` may have this type.
fn may_have_labels<'c>(
    stream_column: &RelationColumn,
    mut known_columns: impl Iterator<Item = &'c Column>,
) -> bool {
    stream_column.type_oid >= FIRST_USER_TYPE_OID
        && known_columns
            .find(|it| it.type_oid == stream_column.type_oid && it.last_change_xid.is_some())
            .is_none_or(|it| it.labels.is_some())
}

/// Whether a migration whose copy runs has changed `column` since the `previous` revision, which the copy has not reached.
pub(super) fn is_column_awaiting_copy(
    followed: &FollowedTable,
    previous: &Object,
    column: &str,
) -> bool {
    // Until the copy has ended, stored rows can have outdated `stale_columns`, and lack the `columns_to_backfill`.
    followed.stale_columns.contains(column)
        || followed.columns_to_backfill.contains(column) && !previous.contains(column)
}

/// The revision `row` with the list of its migrated columns: those that differ from `previous` if a migration `has_changed` them, and
/// those that were dropped.
pub(super) fn mark_migrated_columns(
    row: Document,
    previous: &Object,
    followed: &FollowedTable,
    has_changed: impl Fn(&str) -> bool,
) -> Result<Document> {
    let fields = row.try_to_object()?;
    let is_dropped = |name: &&str| {
        followed.former_names.contains(*name) && column_names(&fields).all(|it| it != *name)
    };
    // Readers of earlier versions take a missing value for a removed one, and must not name the user for its return.
    let completed = unsent_columns(previous).into_iter().filter(|name| fields.contains(name));
    // A null in a new column can be the work of a user who has removed its default.
    let is_update = row.text("_change.op")? == Some("update");
    let added_as_null = column_names(&fields).filter(|name| {
        is_update
            && fields.get(name).is_some_and(Value::is_null)
            && column_names(previous).chain(unsent_columns(previous)).all(|it| it != *name)
    });
    let changed = differing_columns(&fields, previous).chain(completed).chain(added_as_null);
    let changed = changed.filter(|name| has_changed(name));
    let migrated: Vec<String> =
        changed.chain(column_names(previous).filter(is_dropped)).map(str::to_owned).collect();
    if migrated.is_empty() {
        Ok(row)
    } else {
        with_change_field(fields, MIGRATED_COLUMNS_FIELD, string_array(migrated))
    }
}

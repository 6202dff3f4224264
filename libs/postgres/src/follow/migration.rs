//! Finds the columns of a revision that a migration has changed. The stream has no message for such a change, so an update that
//! precedes the copy would seem to have made it.

use blockdb::{Document, Object, Result, Value};

use crate::history::followed::Followed;
use crate::history::journal::texts;
use crate::history::revision::{columns, differing, with_change};
use crate::history::{CHANGE, MIGRATED};
use crate::lsn::Lsn;
use crate::pgoutput::Relation;
use crate::source::table::Table;

/// What the migrations that the journal has not adopted yet may have done at one point of the stream.
#[derive(Default)]
pub(super) struct Migration {
    /// The commit in which PostgreSQL has described the table. It does so again after each conversion.
    described_at: Lsn,
    /// Whether that commit can have changed rows of the table before the description.
    pub follows_rows: bool,
    converted: Vec<String>,
    /// An enum can change without a new description.
    relabelled: Vec<String>,
    filled: Vec<String>,
}

impl Migration {
    /// `None` if the `current` definition has changed no value of `relation`.
    pub fn of(
        followed: &Followed,
        current: Option<&Table>,
        relation: &Relation,
        described_at: Lsn,
    ) -> Option<Migration> {
        let known = &followed.table;
        let mut migration = Migration { described_at, ..Migration::default() };
        let mut replaced = followed.replaced(relation, current);
        // A column that no look has seen can have had any name that was free for a while.
        if let Some(now) = current.filter(|now| known.has_missed_column(now)) {
            let is_kept = |name: &String| {
                known.sent().any(|it| it.name == *name && now.column(it.number).is_some())
            };
            replaced.extend(
                relation.columns.iter().map(|it| it.name.clone()).filter(|name| !is_kept(name)),
            );
        }
        for sent in &relation.columns {
            let Some(old) = known.sent().find(|it| it.name == sent.name) else {
                let is_empty = |now: &Table| {
                    now.sent().any(|it| it.name == sent.name)
                        && known.filled(now).all(|it| it.name != sent.name)
                };
                migration
                    .filled
                    .extend((!current.is_some_and(is_empty)).then(|| sent.name.clone()));
                // A column that is added and converted has only the file of its table as a trace.
                let is_rewritten = current.is_none_or(|now| now.file != known.file);
                migration.converted.extend(
                    (is_rewritten || replaced.contains(&sent.name)).then(|| sent.name.clone()),
                );
                continue;
            };
            let new = current.and_then(|now| now.column(old.number));
            let has_old_type = new.is_some_and(|new| new.type_oid != old.type_oid)
                && sent.type_oid == old.type_oid;
            if !has_old_type && new.is_some_and(|new| old.is_relabelled(new)) {
                migration.relabelled.push(sent.name.clone());
            } else if replaced.contains(&sent.name) {
                // The old type proves nothing: the catalog shows only the last conversion, and an earlier one can have kept the type.
                migration.converted.push(sent.name.clone());
            }
        }
        let has_effect = [&migration.converted, &migration.relabelled, &migration.filled]
            .iter()
            .any(|it| !it.is_empty());
        has_effect.then_some(migration)
    }

    /// Whether it can have changed `column` since the `previous` revision of a row.
    pub fn has_changed(&self, previous: &Object, column: &str) -> bool {
        let lsn = previous
            .get(CHANGE)
            .and_then(Value::as_object)
            .and_then(|it| it.get("lsn")?.as_str()?.parse().ok());
        let is_older =
            lsn < Some(self.described_at) || self.follows_rows && lsn == Some(self.described_at);
        let is_in = |names: &[String]| names.iter().any(|it| it == column);
        is_in(&self.relabelled)
            || is_in(&self.converted) && is_older
            || is_in(&self.filled) && !previous.contains(column)
    }
}

/// Whether a migration whose copy runs has changed `column` since the `previous` revision, which the copy has not reached.
pub(super) fn awaits_copy(followed: &Followed, previous: &Object, column: &str) -> bool {
    followed.stale_columns.contains(column)
        || followed.filled_columns.contains(column) && !previous.contains(column)
}

/// The revision `row` with the list of its migrated columns: those that differ from `previous` if a migration `has_changed` them, and
/// those that were dropped.
pub(super) fn marked(
    row: Document,
    previous: &Object,
    followed: &Followed,
    has_changed: impl Fn(&str) -> bool,
) -> Result<Document> {
    let fields = row.try_to_object()?;
    let is_dropped = |name: &&str| {
        followed.former_names.contains(*name) && columns(&fields).all(|it| it != *name)
    };
    let changed = differing(&fields, previous).filter(|name| has_changed(name));
    let migrated: Vec<String> =
        changed.chain(columns(previous).filter(is_dropped)).map(str::to_owned).collect();
    if migrated.is_empty() { Ok(row) } else { with_change(fields, MIGRATED, texts(migrated)) }
}

//! What the journal (the collection with the follower's state) knows about one table: which of its columns
//! are excluded, and whether it has to be copied.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::former_keys::FormerKey;
use super::row_layout::reserved_name_problem;
use crate::exclusion_patterns::matches_pattern;
use crate::lsn::Lsn;
use crate::pgoutput::{Relation, RelationColumn};
use crate::settings::TableName;
use crate::source::table::{Column, DefinitionChange, Table};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct FollowedTable {
    /// A definition that the stream has already passed.
    pub table: Table,
    pub collection: String,
    pub collection_id: String,
    /// Whether the collection forgets an erased key. Then no record may name the key of another one.
    #[serde(default)]
    pub has_personal_keys: bool,
    /// The OID of its entry in the publication. `None` if it is not followed any more. Changes from before are still stored.
    #[serde(rename = "membership")]
    pub publication_entry_oid: Option<u32>,
    /// Whether the records of the collection match the rows of the table, or need a copy.
    #[serde(rename = "rows")]
    pub sync_state: RowSyncState,
    /// An excluded column stays excluded under a new name, and so does a new column with its name.
    pub excluded_names: BTreeSet<String>,
    #[serde(rename = "excluded_numbers")]
    pub excluded_attribute_numbers: BTreeSet<i16>,
    /// The patterns of the exclusions that concern the table.
    #[serde(default)]
    pub excluded_patterns: BTreeSet<String>,
    /// The numbers of columns that were new and excluded at once, each with a position after its creation.
    #[serde(default)]
    pub excluded_since: Vec<(i16, Lsn)>,
    /// Whether the stream has shown a new column with an excluded name that the catalog does not have any more.
    #[serde(rename = "has_passing_exclusion", default)]
    pub had_transient_excluded_column: bool,
    /// Names of earlier columns, which stored rows may still have.
    pub former_names: BTreeSet<String>,
    /// The old and the new name of each renamed column.
    #[serde(default)]
    pub renames: BTreeSet<(String, String)>,
    /// The earlier names of the table, the oldest first.
    #[serde(default)]
    pub aliases: Vec<TableName>,
    /// Other collections that have had this table. Their marks of personal data and their erasures still apply.
    #[serde(rename = "predecessors", default)]
    pub previous_collections: BTreeSet<String>,
    /// The earlier keys by which a copy can still recognise erased rows, the oldest first.
    #[serde(default)]
    pub former_keys: Vec<FormerKey>,
    /// Whether the records are still those of the table that had the collection before.
    #[serde(rename = "has_other_rows", default)]
    pub has_rows_of_previous_table: bool,
    /// The partitions that only the stream has shown. If one of them is gone, so are its rows.
    #[serde(default)]
    pub new_partitions: BTreeSet<u32>,
    /// Changes that are committed from this position on are not stored.
    #[serde(default)]
    pub retired_at: Option<Lsn>,
    /// Columns whose stored values may be outdated until the copy has ended.
    #[serde(default)]
    pub stale_columns: BTreeSet<String>,
    /// New and renamed columns whose values the stored rows lack until the copy has ended.
    #[serde(rename = "filled_columns", default)]
    pub columns_to_backfill: BTreeSet<String>,
    /// Whether only `--resync` has caused the copy. Each difference that it finds then shows a gap.
    #[serde(rename = "is_audited", default)]
    pub is_resync_only: bool,
    /// `None` if the rows are current, or if the stream has not yet passed the reason for a copy.
    #[serde(rename = "copy", default)]
    pub running_copy: Option<TableCopy>,
}

/// A copy that runs next to the stream.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct TableCopy {
    /// The position of the stream at its beginning.
    #[serde(rename = "lsn")]
    pub start_lsn: Lsn,
    /// The size of the collection then. The stream keeps all later records current.
    #[serde(rename = "size")]
    pub start_size: u64,
    /// Whether the collection may have records whose rows are gone.
    #[serde(rename = "sweeps")]
    pub may_have_orphans: bool,
    /// Whether the table must be read once more, because a row with unknown values has got another key.
    #[serde(rename = "repeats")]
    pub needs_another_pass: bool,
}

/// How the collection relates to the table. All but `Current` need a copy. The order is that of growing trust.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RowSyncState {
    /// The first copy has not begun, and changes are not stored yet.
    #[serde(rename = "absent")]
    NotCopied,
    /// Changes are missing, so a previous revision is not a source for an unchanged value.
    AfterGap,
    /// The table can have other keys than the collection.
    #[serde(rename = "altered")]
    KeysMayDiffer,
    /// Only columns outside of the key have changed, so the collection has received all keys.
    #[serde(rename = "other_columns")]
    NonKeyColumnsChanged,
    Current,
}

/// Whether a column of the stream is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ColumnDecision {
    Stored,
    Excluded,
    /// It could be an excluded column under another name, or it had a reserved name for a while. It is skipped,
    /// and a copy adds it if it may be stored.
    PossiblyExcluded,
}

impl FollowedTable {
    pub fn new(table: Table, collection: String) -> FollowedTable {
        FollowedTable {
            table,
            collection,
            collection_id: String::new(),
            has_personal_keys: false,
            publication_entry_oid: None,
            sync_state: RowSyncState::NotCopied,
            excluded_names: BTreeSet::new(),
            excluded_attribute_numbers: BTreeSet::new(),
            excluded_since: Vec::new(),
            had_transient_excluded_column: false,
            former_names: BTreeSet::new(),
            renames: BTreeSet::new(),
            aliases: Vec::new(),
            previous_collections: BTreeSet::new(),
            former_keys: Vec::new(),
            has_rows_of_previous_table: false,
            new_partitions: BTreeSet::new(),
            retired_at: None,
            stale_columns: BTreeSet::new(),
            columns_to_backfill: BTreeSet::new(),
            excluded_patterns: BTreeSet::new(),
            is_resync_only: false,
            running_copy: None,
        }
    }

    /// All names that the table has had, the oldest first.
    pub fn all_names(&self) -> impl Iterator<Item = &TableName> {
        self.aliases.iter().chain([&self.table.name])
    }

    pub fn has_or_had_name(&self, name: &TableName) -> bool {
        self.all_names().any(|own| own == name)
    }

    /// Whether the follower has seen a column with this name.
    pub fn has_had_column(&self, name: &str) -> bool {
        self.former_names.contains(name)
            || self.table.columns.iter().any(|it| it.name == name)
            || self.renames.iter().any(|(old, new)| old == name || new == name)
    }

    /// Asks for a new copy, which replaces a running one.
    pub fn request_copy(&mut self, sync_state: RowSyncState) {
        (self.sync_state, self.running_copy, self.is_resync_only) =
            (self.sync_state.min(sync_state), None, false);
    }

    /// Asks for the copy of `--resync`.
    pub fn request_resync_copy(&mut self) {
        let is_resync_only = self.is_resync_only || self.sync_state == RowSyncState::Current;
        self.request_copy(RowSyncState::KeysMayDiffer);
        self.is_resync_only = is_resync_only;
    }

    pub fn awaits_copy(&self) -> bool {
        self.sync_state != RowSyncState::Current && self.running_copy.is_none()
    }

    /// The columns of `table` that become fields.
    pub fn stored_columns<'t>(&self, table: &'t Table) -> impl Iterator<Item = &'t Column> {
        table.streamed_columns().filter(|it| {
            !self.is_excluded(it) && reserved_name_problem(&table.name, &it.name).is_none()
        })
    }

    pub fn is_excluded(&self, column: &Column) -> bool {
        self.excluded_attribute_numbers.contains(&column.number)
            || self.excludes_column_name(&column.name)
    }

    /// Whether each column with this name is excluded.
    pub fn excludes_column_name(&self, name: &str) -> bool {
        self.excluded_names.contains(name)
            || self.excluded_patterns.iter().any(|pattern| matches_pattern(pattern, name))
    }

    /// Adds the exclusions of a table whose rows this one can have.
    pub fn inherit_exclusions(&mut self, other: &FollowedTable) {
        self.excluded_names.extend(other.excluded_names.iter().cloned());
        self.excluded_patterns.extend(other.excluded_patterns.iter().cloned());
    }

    /// Remembers both the names and the numbers of the excluded columns of `table`.
    pub fn record_excluded_columns(&mut self, table: &Table) {
        for column in &table.columns {
            if self.is_excluded(column) {
                self.excluded_names.insert(column.name.clone());
                self.excluded_attribute_numbers.insert(column.number);
            }
        }
    }

    /// Notes the excluded columns that the later definition `new`, which was read before `read_end_lsn`, has added.
    pub fn record_exclusion_lsns(&mut self, new: &Table, read_end_lsn: Lsn) {
        let mut added = self.excluded_attribute_numbers.clone();
        added.retain(|it| self.table.column(*it).is_none() && new.column(*it).is_some());
        added.retain(|number| self.excluded_since.iter().all(|it| it.0 != *number));
        self.excluded_since.extend(added.into_iter().map(|number| (number, read_end_lsn)));
    }

    /// A promoted server can give the numbers of columns from after its `fork_lsn` to other columns. The names stay excluded.
    pub fn forget_columns_after(&mut self, fork_lsn: Lsn) {
        for (number, _) in self.excluded_since.extract_if(.., |it| it.1 > fork_lsn) {
            self.excluded_attribute_numbers.remove(&number);
            self.table.columns.retain(|column| column.number != number);
        }
    }

    pub fn definition_change(&self, new: &Table) -> DefinitionChange {
        let has_lost_column =
            self.stored_columns(&self.table).any(|it| new.column(it.number).is_none());
        if has_lost_column || self.has_lost_partition(new) {
            DefinitionChange::AffectsRows
        } else {
            self.table.definition_change(new, &self.former_names)
        }
    }

    fn has_lost_partition(&self, new: &Table) -> bool {
        !self.new_partitions.iter().all(|oid| new.has_partition(*oid))
    }

    /// Continues with a later definition, which the stream has passed.
    pub fn adopt_definition(&mut self, new: &Table) {
        if self.definition_change(new) == DefinitionChange::AffectsRows {
            self.request_copy(
                if self.table.preserves_keys_in(new) && !self.has_lost_partition(new) {
                    RowSyncState::NonKeyColumnsChanged
                } else {
                    RowSyncState::KeysMayDiffer
                },
            );
            self.stale_columns.extend(self.outdated_columns(new));
            self.columns_to_backfill
                .extend(self.table.backfilled_columns(new).map(|it| it.name.clone()));
        }
        // Another collation changes the order in which the copy continues.
        let mut key_columns =
            self.table.columns.iter().filter(|it| self.table.key.contains(&it.name));
        if self.running_copy.is_some() && key_columns.any(|old| new.column(old.number) != Some(old))
        {
            self.request_copy(self.sync_state);
        }
        for old in &self.table.columns {
            let renamed = new.column(old.number).filter(|new| new.name != old.name);
            self.renames.extend(renamed.map(|new| (old.name.clone(), new.name.clone())));
        }
        let is_gone = |old: &&Column| new.column(old.number).is_none_or(|new| new.name != old.name);
        self.former_names
            .extend(self.table.columns.iter().filter(is_gone).map(|old| old.name.clone()));
        self.record_excluded_columns(new);
        self.had_transient_excluded_column = false;
        self.new_partitions.clear();
        self.table = new.clone();
    }

    /// The names under which stored rows may have other values than the later definition `new`.
    fn outdated_columns(&self, new: &Table) -> Vec<String> {
        let is_reused = |new: &&Column| {
            self.table.column(new.number).is_none_or(|old| old.name != new.name)
                && (self.former_names.contains(&new.name)
                    || self.table.columns.iter().any(|old| old.name == new.name))
        };
        let columns = self.table.converted_columns(new).chain(new.columns.iter().filter(is_reused));
        columns.map(|column| column.name.clone()).collect()
    }

    /// Notes the columns of a definition that only the stream has shown. One that has the place of a vanished column is
    /// taken for that column.
    pub fn record_stream_only_columns(&mut self, columns: Vec<String>) {
        for (known, name) in self.table.streamed_columns().zip(&columns) {
            if !columns.contains(&known.name)
                && self.table.streamed_columns().all(|it| it.name != *name)
            {
                self.renames.insert((known.name.clone(), name.clone()));
            }
        }
        self.former_names.extend(columns);
        self.request_copy(RowSyncState::NonKeyColumnsChanged);
    }

    /// Whether the stream has the columns of the known definition.
    pub fn matches_relation(&self, relation: &Relation) -> bool {
        let sent = relation.columns.iter().map(|column| (&column.name, column.type_oid));
        sent.eq(self.table.streamed_columns().map(|column| (&column.name, column.type_oid)))
    }

    /// The columns whose stored values may be outdated at this point of the stream.
    pub fn possibly_outdated_columns(
        &self,
        relation: &Relation,
        current: Option<&Table>,
    ) -> Vec<String> {
        let has_intermediate_type = |sent: &&RelationColumn| {
            let known = self.table.columns.iter().chain(current.iter().flat_map(|it| &it.columns));
            let mut types =
                known.filter(|it| it.name == sent.name).map(|it| it.type_oid).peekable();
            types.peek().is_some() && types.all(|type_oid| type_oid != sent.type_oid)
        };
        let intermediate_columns =
            relation.columns.iter().filter(has_intermediate_type).map(|it| it.name.clone());
        intermediate_columns
            .chain(current.iter().flat_map(|table| self.outdated_columns(table)))
            .collect()
    }

    /// Decides about each column of the stream. The stream has names but no numbers, and its definition lies between the
    /// known one and `current`. Columns keep their order, so an excluded column has moved by at most the number of earlier
    /// columns that have left or entered the stream since.
    pub fn decide_columns(
        &self,
        relation: &Relation,
        current: Option<&Table>,
    ) -> Vec<ColumnDecision> {
        let current_column =
            |column: &Column| current.and_then(|table| table.column(column.number));
        let mut decisions = vec![ColumnDecision::Stored; relation.columns.len()];
        let (mut min_position, mut max_position) = (0, 0);
        for column in &self.table.columns {
            // A dropped column that was not sent may have been sent for a while.
            let is_always_sent = column.is_in_stream && current_column(column).is_some();
            let is_ever_sent = column.is_in_stream
                || current_column(column).is_none_or(|current_column| current_column.is_in_stream);
            if self.is_excluded(column) && is_ever_sent {
                let candidate_positions = decisions
                    .iter_mut()
                    .zip(&relation.columns)
                    .take(max_position + 1)
                    .skip(min_position);
                for (decision, stream_column) in candidate_positions {
                    let is_another_column = self.table.key.contains(&stream_column.name)
                        || self.table.columns.iter().any(|known| {
                            known.name == stream_column.name
                                && current_column(known).is_some_and(|current_column| {
                                    current_column.name == stream_column.name
                                })
                        });
                    if is_always_sent && min_position == max_position {
                        *decision = ColumnDecision::Excluded;
                    } else if !is_another_column && *decision == ColumnDecision::Stored {
                        *decision = ColumnDecision::PossiblyExcluded;
                    }
                }
            }
            min_position += usize::from(is_always_sent);
            max_position += usize::from(is_ever_sent);
        }
        // A migration can move the values of an excluded column to a new one, which then gets its name.
        let is_new = |current_column: &Column| {
            self.is_excluded(current_column) && self.table.column(current_column.number).is_none()
        };
        let has_new_excluded_column = self.had_transient_excluded_column
            || current.is_some_and(|table| table.columns.iter().any(is_new));
        for (decision, stream_column) in decisions.iter_mut().zip(&relation.columns) {
            let lacks_column =
                |table: &Table| table.columns.iter().all(|it| it.name != stream_column.name);
            if has_new_excluded_column
                && lacks_column(&self.table)
                && current.is_none_or(lacks_column)
                && *decision == ColumnDecision::Stored
            {
                *decision = ColumnDecision::PossiblyExcluded;
            }
            let is_same_excluded_column = |current_column: &Column| {
                current_column.name == stream_column.name && self.is_excluded(current_column)
            };
            if self.excludes_column_name(&stream_column.name)
                || current.is_some_and(|t| t.columns.iter().any(is_same_excluded_column))
            {
                *decision = ColumnDecision::Excluded;
            } else if *decision == ColumnDecision::Stored
                && reserved_name_problem(&self.table.name, &stream_column.name).is_some()
            {
                let has_column = |table: &Table| {
                    table
                        .columns
                        .iter()
                        .any(|current_column| current_column.name == stream_column.name)
                };
                *decision = if current.is_none_or(has_column) {
                    ColumnDecision::Excluded
                } else {
                    ColumnDecision::PossiblyExcluded
                };
            }
        }
        decisions
    }
}

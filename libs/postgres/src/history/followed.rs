//! What the journal knows about one table, which of its columns are excluded, and whether it has to be copied.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::layout::name_problem;
use crate::exclusion::matches;
use crate::lsn::Lsn;
use crate::pgoutput::{Relation, SentColumn};
use crate::settings::TableName;
use crate::source::table::{Column, Drift, Table};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Followed {
    /// A definition that the stream has already passed.
    pub table: Table,
    pub collection: String,
    pub collection_id: String,
    /// Whether the collection forgets an erased key. Then no record may name the key of another one.
    #[serde(default)]
    pub has_personal_keys: bool,
    /// The OID of its entry in the publication. `None` if it is not followed any more. Changes from before are still stored.
    pub membership: Option<u32>,
    pub rows: Rows,
    /// An excluded column stays excluded under a new name, and so does a new column with its name.
    pub excluded_names: BTreeSet<String>,
    pub excluded_numbers: BTreeSet<i16>,
    /// The patterns of the exclusions that concern the table.
    #[serde(default)]
    pub excluded_patterns: BTreeSet<String>,
    /// The numbers of columns that were new and excluded at once, each with a position after its creation.
    #[serde(default)]
    pub excluded_since: Vec<(i16, Lsn)>,
    /// Whether the stream has shown a new column with an excluded name that the catalog does not have any more.
    #[serde(default)]
    pub has_passing_exclusion: bool,
    /// Names of earlier columns, which stored rows may still have.
    pub former_names: BTreeSet<String>,
    /// The old and the new name of each renamed column.
    #[serde(default)]
    pub renames: BTreeSet<(String, String)>,
    /// The earlier names of the table, the oldest first.
    #[serde(default)]
    pub aliases: Vec<TableName>,
    /// Other collections that have had this table. Their marks and erasures still apply.
    #[serde(default)]
    pub predecessors: BTreeSet<String>,
    /// Whether the records are still those of the table that had the collection before.
    #[serde(default)]
    pub has_other_rows: bool,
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
    #[serde(default)]
    pub filled_columns: BTreeSet<String>,
    /// Whether only `--resync` has caused the copy. Each difference that it finds then shows a gap.
    #[serde(default)]
    pub is_audited: bool,
    /// `None` if the rows are current, or if the stream has not yet passed the reason for a copy.
    #[serde(default)]
    pub copy: Option<TableCopy>,
}

/// A copy that runs next to the stream.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct TableCopy {
    /// The position of the stream at its beginning.
    pub lsn: Lsn,
    /// The size of the collection then. The stream keeps all later records current.
    pub size: u64,
    /// Whether the collection may have records whose rows are gone.
    pub sweeps: bool,
    /// Whether the table must be read once more, because a row with unknown values has got another key.
    pub repeats: bool,
}

/// How the collection relates to the table. All but `Current` need a copy. The order is that of growing trust.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Rows {
    /// The first copy has not begun, and changes are not stored yet.
    Absent,
    /// Changes are missing, so a previous revision is not a source for an unchanged value.
    AfterGap,
    /// The table can have other keys than the collection.
    Altered,
    /// Only columns outside of the key have changed, so the collection has received all keys.
    OtherColumns,
    Current,
}

/// Whether a column of the stream is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Stored,
    Excluded,
    /// It could be an excluded column under another name, or it had a reserved name for a while. It is left out, and a
    /// copy adds it if it may be stored.
    Doubtful,
}

impl Followed {
    pub fn new(table: Table, collection: String) -> Followed {
        Followed {
            table,
            collection,
            collection_id: String::new(),
            has_personal_keys: false,
            membership: None,
            rows: Rows::Absent,
            excluded_names: BTreeSet::new(),
            excluded_numbers: BTreeSet::new(),
            excluded_since: Vec::new(),
            has_passing_exclusion: false,
            former_names: BTreeSet::new(),
            renames: BTreeSet::new(),
            aliases: Vec::new(),
            predecessors: BTreeSet::new(),
            has_other_rows: false,
            new_partitions: BTreeSet::new(),
            retired_at: None,
            stale_columns: BTreeSet::new(),
            filled_columns: BTreeSet::new(),
            excluded_patterns: BTreeSet::new(),
            is_audited: false,
            copy: None,
        }
    }

    /// All names that the table has had, the oldest first.
    pub fn names(&self) -> impl Iterator<Item = &TableName> {
        self.aliases.iter().chain([&self.table.name])
    }

    pub fn has_name(&self, name: &TableName) -> bool {
        self.names().any(|own| own == name)
    }

    /// Whether the follower has seen a column with this name.
    pub fn has_had_column(&self, name: &str) -> bool {
        self.former_names.contains(name)
            || self.table.columns.iter().any(|it| it.name == name)
            || self.renames.iter().any(|(old, new)| old == name || new == name)
    }

    /// Asks for a new copy, which replaces a running one.
    pub fn read_again(&mut self, rows: Rows) {
        (self.rows, self.copy, self.is_audited) = (self.rows.min(rows), None, false);
    }

    /// Asks for the copy of `--resync`.
    pub fn audit(&mut self) {
        let is_audited = self.is_audited || self.rows == Rows::Current;
        self.read_again(Rows::Altered);
        self.is_audited = is_audited;
    }

    pub fn awaits_copy(&self) -> bool {
        self.rows != Rows::Current && self.copy.is_none()
    }

    /// The columns of `table` that become fields.
    pub fn stored<'t>(&self, table: &'t Table) -> impl Iterator<Item = &'t Column> {
        table
            .sent()
            .filter(|it| !self.is_excluded(it) && name_problem(&table.name, &it.name).is_none())
    }

    pub fn is_excluded(&self, column: &Column) -> bool {
        self.excluded_numbers.contains(&column.number) || self.excludes(&column.name)
    }

    /// Whether each column with this name is excluded.
    pub fn excludes(&self, name: &str) -> bool {
        self.excluded_names.contains(name)
            || self.excluded_patterns.iter().any(|pattern| matches(pattern, name))
    }

    /// Adds the exclusions of a table whose rows this one can have.
    pub fn inherit_exclusions(&mut self, other: &Followed) {
        self.excluded_names.extend(other.excluded_names.iter().cloned());
        self.excluded_patterns.extend(other.excluded_patterns.iter().cloned());
    }

    /// Remembers both the names and the numbers of the excluded columns of `table`.
    pub fn bind_exclusions(&mut self, table: &Table) {
        for column in &table.columns {
            if self.is_excluded(column) {
                self.excluded_names.insert(column.name.clone());
                self.excluded_numbers.insert(column.number);
            }
        }
    }

    /// Notes the excluded columns that the later definition `new`, which was read before `end`, has added.
    pub fn date_exclusions(&mut self, new: &Table, end: Lsn) {
        let mut added = self.excluded_numbers.clone();
        added.retain(|it| self.table.column(*it).is_none() && new.column(*it).is_some());
        added.retain(|number| self.excluded_since.iter().all(|it| it.0 != *number));
        self.excluded_since.extend(added.into_iter().map(|number| (number, end)));
    }

    /// A promoted server can give the numbers of columns from after its `fork` to other columns. The names stay excluded.
    pub fn forget_columns_after(&mut self, fork: Lsn) {
        for (number, _) in self.excluded_since.extract_if(.., |it| it.1 > fork) {
            self.excluded_numbers.remove(&number);
            self.table.columns.retain(|column| column.number != number);
        }
    }

    pub fn drift(&self, new: &Table) -> Drift {
        let has_lost_column = self.stored(&self.table).any(|it| new.column(it.number).is_none());
        if has_lost_column || self.has_lost_partition(new) {
            Drift::Rows
        } else {
            self.table.drift(new, &self.former_names)
        }
    }

    fn has_lost_partition(&self, new: &Table) -> bool {
        !self.new_partitions.iter().all(|oid| new.has_partition(*oid))
    }

    /// Continues with a later definition, which the stream has passed.
    pub fn adopt(&mut self, new: &Table) {
        if self.drift(new) == Drift::Rows {
            self.read_again(if self.table.has_keys_of(new) && !self.has_lost_partition(new) {
                Rows::OtherColumns
            } else {
                Rows::Altered
            });
            self.stale_columns.extend(self.outdated(new));
            self.filled_columns.extend(self.table.filled(new).map(|it| it.name.clone()));
        }
        // Another collation changes the order in which the copy continues.
        let mut key = self.table.columns.iter().filter(|it| self.table.key.contains(&it.name));
        if self.copy.is_some() && key.any(|old| new.column(old.number) != Some(old)) {
            self.read_again(self.rows);
        }
        for old in &self.table.columns {
            let renamed = new.column(old.number).filter(|new| new.name != old.name);
            self.renames.extend(renamed.map(|new| (old.name.clone(), new.name.clone())));
        }
        let is_gone = |old: &&Column| new.column(old.number).is_none_or(|new| new.name != old.name);
        self.former_names
            .extend(self.table.columns.iter().filter(is_gone).map(|old| old.name.clone()));
        self.bind_exclusions(new);
        self.has_passing_exclusion = false;
        self.new_partitions.clear();
        self.table = new.clone();
    }

    /// The names under which stored rows may have other values than the later definition `new`.
    fn outdated(&self, new: &Table) -> Vec<String> {
        let is_reused = |new: &&Column| {
            self.table.column(new.number).is_none_or(|old| old.name != new.name)
                && (self.former_names.contains(&new.name)
                    || self.table.columns.iter().any(|old| old.name == new.name))
        };
        let columns = self.table.converted(new).chain(new.columns.iter().filter(is_reused));
        columns.map(|column| column.name.clone()).collect()
    }

    /// Notes the columns of a definition that only the stream has shown. One that has the place of a vanished column is
    /// taken for that column.
    pub fn pass(&mut self, columns: Vec<String>) {
        for (known, name) in self.table.sent().zip(&columns) {
            if !columns.contains(&known.name) && self.table.sent().all(|it| it.name != *name) {
                self.renames.insert((known.name.clone(), name.clone()));
            }
        }
        self.former_names.extend(columns);
        self.read_again(Rows::OtherColumns);
    }

    /// Whether the stream has the columns of the known definition.
    pub fn matches(&self, relation: &Relation) -> bool {
        let sent = relation.columns.iter().map(|column| (&column.name, column.type_oid));
        sent.eq(self.table.sent().map(|column| (&column.name, column.type_oid)))
    }

    /// The columns whose stored values may be outdated at this point of the stream.
    pub fn replaced(&self, relation: &Relation, current: Option<&Table>) -> Vec<String> {
        let has_passing_type = |sent: &&SentColumn| {
            let known = self.table.columns.iter().chain(current.iter().flat_map(|it| &it.columns));
            let mut types =
                known.filter(|it| it.name == sent.name).map(|it| it.type_oid).peekable();
            types.peek().is_some() && types.all(|type_oid| type_oid != sent.type_oid)
        };
        let passing = relation.columns.iter().filter(has_passing_type).map(|it| it.name.clone());
        passing.chain(current.iter().flat_map(|table| self.outdated(table))).collect()
    }

    /// Decides about each column of the stream. The stream has names but no numbers, and its definition lies between the
    /// known one and `current`. Columns keep their order, so an excluded column has moved by at most the number of earlier
    /// columns that have left or entered the stream since.
    pub fn verdicts(&self, relation: &Relation, current: Option<&Table>) -> Vec<Verdict> {
        let now = |column: &Column| current.and_then(|table| table.column(column.number));
        let mut verdicts = vec![Verdict::Stored; relation.columns.len()];
        let (mut first, mut last) = (0, 0);
        for column in &self.table.columns {
            // A dropped column that was not sent may have been sent for a while.
            let is_always_sent = column.is_sent && now(column).is_some();
            let is_ever_sent = column.is_sent || now(column).is_none_or(|now| now.is_sent);
            if self.is_excluded(column) && is_ever_sent {
                let places = verdicts.iter_mut().zip(&relation.columns).take(last + 1).skip(first);
                for (verdict, sent) in places {
                    let is_other = self.table.key.contains(&sent.name)
                        || self.table.columns.iter().any(|known| {
                            known.name == sent.name
                                && now(known).is_some_and(|now| now.name == sent.name)
                        });
                    if is_always_sent && first == last {
                        *verdict = Verdict::Excluded;
                    } else if !is_other && *verdict == Verdict::Stored {
                        *verdict = Verdict::Doubtful;
                    }
                }
            }
            first += usize::from(is_always_sent);
            last += usize::from(is_ever_sent);
        }
        // A migration can move the values of an excluded column to a new one, which then gets its name.
        let is_new =
            |now: &Column| self.is_excluded(now) && self.table.column(now.number).is_none();
        let has_successor = self.has_passing_exclusion
            || current.is_some_and(|table| table.columns.iter().any(is_new));
        for (verdict, sent) in verdicts.iter_mut().zip(&relation.columns) {
            let lacks_it = |table: &Table| table.columns.iter().all(|it| it.name != sent.name);
            if has_successor
                && lacks_it(&self.table)
                && current.is_none_or(lacks_it)
                && *verdict == Verdict::Stored
            {
                *verdict = Verdict::Doubtful;
            }
            let is_same = |now: &Column| now.name == sent.name && self.is_excluded(now);
            if self.excludes(&sent.name) || current.is_some_and(|t| t.columns.iter().any(is_same)) {
                *verdict = Verdict::Excluded;
            } else if *verdict == Verdict::Stored
                && name_problem(&self.table.name, &sent.name).is_some()
            {
                let has_it = |table: &Table| table.columns.iter().any(|now| now.name == sent.name);
                *verdict =
                    if current.is_none_or(has_it) { Verdict::Excluded } else { Verdict::Doubtful };
            }
        }
        verdicts
    }
}

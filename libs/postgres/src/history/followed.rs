//! What the journal knows about one table, and which of its columns are excluded.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::layout::name_problem;
use crate::pgoutput::Relation;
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
    /// Names of earlier columns, which stored rows may still have.
    pub former_names: BTreeSet<String>,
}

/// How the collection relates to the table. All but `Current` need a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Rows {
    /// The first snapshot is not complete, and changes are not stored yet.
    Absent,
    /// Changes are missing, so a previous revision is not a source for an unchanged value.
    AfterGap,
    /// The table's definition has changed, so that it can have other keys.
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
    /// snapshot adds it if it may be stored.
    Doubtful,
}

impl Followed {
    pub fn is_excluded(&self, column: &Column) -> bool {
        self.excluded_numbers.contains(&column.number) || self.excluded_names.contains(&column.name)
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

    pub fn drift(&self, new: &Table) -> Drift {
        self.table.drift(new, &self.former_names)
    }

    /// Continues with a later definition, which the stream has passed.
    pub fn adopt(&mut self, new: &Table) {
        if self.drift(new) == Drift::Rows && matches!(self.rows, Rows::Current | Rows::OtherColumns)
        {
            self.rows =
                if self.table.has_keys_of(new) { Rows::OtherColumns } else { Rows::Altered };
        }
        let is_gone = |old: &&Column| new.column(old.number).is_none_or(|new| new.name != old.name);
        self.former_names
            .extend(self.table.columns.iter().filter(is_gone).map(|old| old.name.clone()));
        self.bind_exclusions(new);
        self.table = new.clone();
    }

    /// Whether the stream has the columns of the known definition.
    pub fn matches(&self, relation: &Relation) -> bool {
        let sent = relation.columns.iter().map(|column| (&column.name, column.type_oid));
        sent.eq(self.table.sent().map(|column| (&column.name, column.type_oid)))
    }

    /// The known columns that have another type in the stream, or whose name another column has now.
    pub fn replaced(&self, relation: &Relation, current: Option<&Table>) -> Vec<String> {
        let is_replaced = |known: &&Column| {
            let mut now = current.iter().flat_map(|table| &table.columns);
            relation
                .columns
                .iter()
                .any(|sent| sent.name == known.name && sent.type_oid != known.type_oid)
                || now.any(|now| now.name == known.name && now.number != known.number)
        };
        self.table.columns.iter().filter(is_replaced).map(|column| column.name.clone()).collect()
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
        for (verdict, sent) in verdicts.iter_mut().zip(&relation.columns) {
            let is_same = |now: &Column| now.name == sent.name && self.is_excluded(now);
            if self.excluded_names.contains(&sent.name)
                || current.is_some_and(|t| t.columns.iter().any(is_same))
            {
                *verdict = Verdict::Excluded;
            } else if *verdict == Verdict::Stored
                && name_problem(&self.table.name, &sent.name).is_some()
                && current.is_some_and(|t| t.columns.iter().all(|now| now.name != sent.name))
            {
                *verdict = Verdict::Doubtful;
            }
        }
        verdicts
    }
}

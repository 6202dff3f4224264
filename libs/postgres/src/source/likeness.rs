//! Whether a new table can hold the rows of another, as the shadow table of an online migration does. PostgreSQL does
//! not record this, so the answer is a guess. It may keep data out of a history, and never decides what is erased.

use super::table::{Column, Table};

/// Tables with unrelated names and other columns are alike only if they share this many distinctive columns.
const SHARED_COLUMNS_MIN: usize = 3;

impl Table {
    /// The names of the columns other than ids and times, which unrelated tables have in common.
    fn distinctive_columns(&self) -> impl Iterator<Item = &str> {
        let is_common = |column: &Column| {
            let name = &column.name;
            matches!(column.type_oid, 1114 | 1184)
                || name.eq_ignore_ascii_case("id")
                || name.ends_with("_id")
                || name.ends_with("Id")
        };
        self.columns.iter().filter(move |it| !is_common(it)).map(|column| column.name.as_str())
    }

    fn has_column_named(&self, name: &str) -> bool {
        self.columns.iter().any(|it| it.name == name)
    }

    /// Whether `other` has most of the columns of this table, not counting its key and times.
    pub fn shares_most_columns_with(&self, other: &Table) -> bool {
        let is_counted =
            |it: &&Column| !matches!(it.type_oid, 1114 | 1184) && !self.key.contains(&it.name);
        let columns = self.columns.iter().filter(is_counted);
        columns.clone().filter(|it| other.has_column_named(&it.name)).count() * 2 > columns.count()
    }

    /// Whether `other` has all columns of this table.
    fn has_all_columns_in(&self, other: &Table) -> bool {
        self.columns.iter().all(|it| other.has_column_named(&it.name))
    }

    /// Whether this table looks like a copy of `original`.
    pub fn may_be_copy_of(&self, original: &Table) -> bool {
        let distinctive = original.distinctive_columns().count();
        let shared = original.distinctive_columns().filter(|it| self.has_column_named(it)).count();
        let has_all_columns = original.has_all_columns_in(self);
        let has_same_columns = has_all_columns && self.has_all_columns_in(original);
        // Tools name their copies like `orders_new`, `_orders_new` and `lhmn_orders`.
        if self.name.table.contains(&original.name.table) {
            return has_same_columns
                || shared * 2 > distinctive
                || has_all_columns && original.columns.len() >= SHARED_COLUMNS_MIN;
        }
        has_same_columns && distinctive > 0
            || shared >= SHARED_COLUMNS_MIN
                && shared * 4 > distinctive * 3
                && shared * 2 >= self.distinctive_columns().count()
    }

    /// Whether this table, which has taken the name of `original`, has nearly all of its columns and few others.
    pub fn has_columns_of(&self, original: &Table) -> bool {
        let shared = original.columns.iter().filter(|it| self.has_column_named(&it.name)).count();
        original.shares_most_columns_with(self) && shared * 2 > self.columns.len()
            || original.has_all_columns_in(self) && self.has_all_columns_in(original)
    }
}

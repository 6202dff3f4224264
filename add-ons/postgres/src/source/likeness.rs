//! Whether a new table can hold the rows of another, as the shadow table of an online migration does. PostgreSQL does
//! not record this, so the answer is a guess. It may keep data out of a history, and never decides what is erased.

use super::table::{Column, Table};

impl Column {
    fn is_timestamp(&self) -> bool {
        matches!(self.type_oid, 1114 | 1184)
    }

    fn is_time(&self) -> bool {
        // The type 1082 is `date`. A date such as a birthday is specific to its table.
        self.is_timestamp() || self.type_oid == 1082 && self.name.ends_with("_at")
    }

    /// Whether it is neither a time nor `id`, which most tables have.
    fn is_specific(&self) -> bool {
        !self.is_time() && !self.name.eq_ignore_ascii_case("id")
    }

    /// Whether it is not a reference either, such as `user_id`, which unrelated tables often share.
    fn is_distinctive(&self) -> bool {
        self.is_specific() && !self.name.ends_with("_id") && !self.name.ends_with("Id")
    }

    fn is_integer(&self) -> bool {
        matches!(self.type_oid, 20 | 21 | 23)
    }

    /// Whether it is more than a time, or the number of a row. An `id` or a `session_id` of another type can be a secret.
    fn is_content(&self) -> bool {
        !self.is_time() && (self.is_distinctive() || !self.is_integer())
    }

    fn can_hold_text(&self) -> bool {
        // The type 16 is `boolean`.
        !self.is_time() && !self.is_integer() && self.type_oid != 16
    }
}

/// How many columns of one kind a table has, and how many of them another table has too.
struct Overlap {
    shared: usize,
    total: usize,
}

impl Overlap {
    fn of(table: &Table, other: &Table, is_counted: impl Fn(&Column) -> bool) -> Overlap {
        let columns = table.columns.iter().filter(|it| is_counted(it));
        let is_shared = |column: &&Column| other.columns.iter().any(|it| it.name == column.name);
        Overlap { shared: columns.clone().filter(is_shared).count(), total: columns.count() }
    }

    fn is_all(&self) -> bool {
        self.shared == self.total
    }

    fn is_nearly_all(&self) -> bool {
        self.shared * 4 > self.total * 3
    }

    fn is_most(&self) -> bool {
        self.shared * 2 > self.total
    }

    fn is_half_or_more(&self) -> bool {
        self.shared * 2 >= self.total
    }
}

impl Table {
    /// Whether `other` has most of the columns of this table, not counting its key and times.
    pub fn shares_most_columns_with(&self, other: &Table) -> bool {
        Overlap::of(self, other, |it| !it.is_time() && !self.key.contains(&it.name)).is_most()
            || self.overlap_outside_key(other).is_most()
    }

    /// Whether `other` has nearly all columns of this table, and at most as many more. A single column is enough, so this
    /// test is for tables with erased, personal or excluded data, where a missed copy does more harm than a false alarm.
    pub fn has_similar_columns(&self, other: &Table) -> bool {
        let kept = self.overlap_outside_key(other);
        let own = Overlap { shared: kept.shared, ..other.overlap_outside_key(self) };
        kept.is_nearly_all() && own.is_half_or_more()
    }

    /// Whether this table must be taken for a copy of `original`, which has erased, personal or excluded data. Unrelated
    /// tables share references such as `user_id`, so these alone do not count if the key and most other columns are missing.
    pub fn resembles(&self, original: &Table) -> bool {
        original.has_similar_columns(self)
            && (self.is_named_after(original)
                || Overlap::of(original, self, |it| original.key.contains(&it.name)).is_all()
                || Overlap::of(original, self, Column::is_distinctive).shared > 0
                || Overlap::of(original, self, |_| true).is_half_or_more())
    }

    /// Whether this table has columns of its own, and none that can hold the content of `original`, even under another name.
    pub fn lacks_content_of(&self, original: &Table) -> bool {
        let has =
            |table: &Table, column: &Column| table.columns.iter().any(|it| it.name == column.name);
        let own = Vec::from_iter(self.columns.iter().filter(|it| !has(original, it)));
        let is_missing = |column: &Column| {
            !has(self, column) && column.is_text() && !own.iter().any(|it| it.can_hold_text())
        };
        !self.is_named_after(original)
            && own.iter().any(|it| it.is_specific())
            && original.columns.iter().filter(|it| it.is_content()).all(is_missing)
    }

    /// Tools name their copies like `orders_new`, `_orders_new` and `lhmn_orders`.
    pub fn is_named_after(&self, original: &Table) -> bool {
        self.name.table.contains(&original.name.table)
    }

    /// Timestamps are not counted either.
    fn overlap_outside_key(&self, other: &Table) -> Overlap {
        Overlap::of(self, other, |it| !it.is_timestamp() && !self.key.contains(&it.name))
    }

    pub fn has_same_columns_as(&self, other: &Table) -> bool {
        self.columns.len() == other.columns.len() && Overlap::of(self, other, |_| true).is_all()
    }

    /// Whether this table looks like a copy of `original`.
    pub fn may_be_copy_of(&self, original: &Table) -> bool {
        let specific = Overlap::of(original, self, Column::is_specific);
        let distinctive = Overlap::of(original, self, Column::is_distinctive);
        let has_same_columns = self.has_same_columns_as(original);
        if self.is_named_after(original) {
            return has_same_columns
                || distinctive.is_most()
                || specific.shared > 1 && specific.is_most();
        }
        has_same_columns && (distinctive.shared > 0 || specific.shared > 1)
            || specific.shared > 1
                && distinctive.shared > 0
                && specific.is_nearly_all()
                && Overlap::of(self, original, Column::is_specific).is_half_or_more()
    }

    /// Whether this table has most of the columns of `original`, and these are more than one.
    pub fn has_several_columns_of(&self, original: &Table) -> bool {
        let overlap = Overlap::of(original, self, Column::is_specific);
        overlap.shared > 1 && (overlap.is_most() || original.shares_most_columns_with(self))
    }

    /// Whether this table, which has taken the name of `original`, looks like a new form of it.
    pub fn has_columns_of(&self, original: &Table) -> bool {
        let kept = Overlap::of(original, self, Column::is_specific);
        let own = Overlap::of(self, original, Column::is_specific);
        self.has_same_columns_as(original)
            || kept.shared > 1 && kept.is_all()
            || original.shares_most_columns_with(self) && own.is_half_or_more()
    }
}

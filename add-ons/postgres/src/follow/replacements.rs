//! Decides whether a table that takes the name of another one continues its history. It does no I/O. An entry of the
//! journal has a `membership` in the publication while its table is followed.

use std::collections::BTreeSet;

use crate::history::followed_table::FollowedTable;
use crate::history::journal::SourceState;
use crate::settings::{TableList, TableName};
use crate::source::catalog::TableDescription;

pub(super) struct Replacements<'a> {
    pub table_list: &'a TableList,
    pub known: &'a SourceState,
    /// Whether the OIDs in `known` are those of this server.
    pub has_same_oids: bool,
    pub found: &'a [TableDescription],
    /// The collections with erased rows, personal data or excluded columns. A new table with the name of such a
    /// collection's table continues its history, or waits for the operator.
    pub protected_collections: &'a BTreeSet<String>,
}

impl<'a> Replacements<'a> {
    /// For each table, the entry whose collection it continues. A collection belongs to its table. It passes to another
    /// one with its name only in a swap, or if its table has no use for it.
    pub fn match_previous_entries(
        &self,
        listed: &[&TableDescription],
    ) -> Vec<Option<&'a FollowedTable>> {
        let has_its_name =
            |entry: &FollowedTable, it: &TableDescription| it.table.name == entry.table.name;
        let is_replaced_by = |entry: &FollowedTable, new: &TableDescription| {
            has_its_name(entry, new) && !self.is_its_table(entry, new) && self.is_swap(entry, new)
        };
        // The follower has seen the rename before the new table. The list says that the history belongs to the name.
        let is_replaced_later_by = |entry: &FollowedTable, new: &TableDescription| {
            self.table_list.names.contains(&new.table.name)
                && self.takes_former_name(entry, new)
                && self.is_swap(entry, new)
        };
        let mut unclaimed_entries = self.known.newest_table_per_collection();
        let mut previous_entries = vec![None; listed.len()];
        for continues in [
            &is_replaced_by as &dyn Fn(&FollowedTable, &TableDescription) -> bool,
            &is_replaced_later_by,
            &|entry, it| self.is_its_table(entry, it),
            &has_its_name,
            &|entry, it| self.takes_former_name(entry, it),
        ] {
            unclaimed_entries.retain(|entry| {
                let claimant = (0..listed.len()).find(|index| {
                    previous_entries[*index].is_none() && continues(entry, listed[*index])
                });
                claimant.map(|index| previous_entries[index] = Some(*entry)).is_none()
            });
        }
        previous_entries
    }

    /// Why the new table `name`, which replaces no other, may not begin a history of its own. The operator allows this by
    /// adding the name to the list of tables.
    pub fn reason_to_wait(&self, name: &TableName) -> Option<String> {
        let namesake = self
            .known
            .active_tables()
            .find(|it| self.is_protected(it) && it.has_or_had_name(name))?;
        let renamed = self.found.iter().find(|it| self.is_its_table(namesake, it));
        let renamed = renamed.map_or(&namesake.table.name, |it| &it.table.name);
        let is_named = self.table_list.names.contains(name);
        if is_named && !self.known.listed_names().contains(&name.to_string()) {
            return None;
        }
        let steps = match is_named {
            true => format!(
                "run follow once with {renamed} instead of {name} in the list of tables, and then with both"
            ),
            false => format!("name {name} in the list of tables"),
        };
        Some(format!(
            "it has the former name of {renamed}, which has erased, personal or excluded data. If it replaces {renamed}, \
             drop {renamed}, and it continues the history. If it has none of these rows, {steps}"
        ))
    }

    fn is_protected(&self, entry: &FollowedTable) -> bool {
        self.protected_collections.contains(&entry.collection)
    }

    fn is_its_table(&self, entry: &FollowedTable, described: &TableDescription) -> bool {
        self.has_same_oids && described.table.oid == entry.table.oid
    }

    /// Whether `new` has an earlier name of a protected table, and has no history under this name yet.
    fn takes_former_name(&self, entry: &FollowedTable, new: &TableDescription) -> bool {
        let name = &new.table.name;
        self.is_protected(entry)
            && entry.aliases.contains(name)
            && self.known.newest_table_per_collection().iter().all(|it| it.table.name != *name)
    }

    /// In a swap, one transaction gives both tables their names. A table that this transaction has also created, with other
    /// columns, counts as unrelated, but only if a mistake can bring no protected data back. Savepoints give the statements
    /// of a swap other transaction ids, so a table with nearly the same columns counts too.
    fn is_swap(&self, entry: &FollowedTable, new: &TableDescription) -> bool {
        let is_protected = self.is_protected(entry);
        let is_swapped = |old: &TableDescription| {
            let is_unrelated = !is_protected
                && new.created_by_xid == new.named_by_xid
                && !new.table.has_several_columns_of(&old.table);
            old.named_by_xid == new.named_by_xid && !is_unrelated
                || new.table.has_columns_of(&old.table)
                || is_protected && old.table.has_similar_columns(&new.table)
        };
        entry.publication_entry_oid.is_some()
            && self.found.iter().find(|it| self.is_its_table(entry, it)).is_none_or(is_swapped)
    }
}

//! Notices that the producer of a table, such as a bank, has added, removed or renamed a column since the
//! earlier files of a collection. The `Profile` is what the collection remembers of these files. Its
//! `compared` has the columns of each kind of table, by which rows are compared.

use std::collections::BTreeMap;

use blockdb::{Error, Result};

use crate::ambiguity::{AmbiguityChoice, ImportSetting};
use crate::event_time::date_words::is_date_name;
use crate::import::identity::common_columns;
use crate::import::run::ImportRequest;
use crate::import_profile::Profile;
use crate::input::{ColumnType, TableStructure, number};
use crate::option_names::{COLUMNS_OPTION, EXPAND_DOTS_OPTION, HEADER_OPTION, ON_EXISTING_OPTION};
use crate::suggestions::quoted_list;

fn names_missing_from<'n>(names: &'n [String], others: &[String]) -> Vec<&'n str> {
    names.iter().filter(|it| !others.contains(it)).map(String::as_str).collect()
}

impl ImportRequest {
    /// The columns of an earlier table that has at least half of its names in common with this one.
    fn similar_table(&self, columns: &[String]) -> Option<&Vec<String>> {
        self.stored_import_profile
            .profile
            .compared_columns
            .iter()
            .rev()
            .find(|it| names_missing_from(it, columns).len() * 2 <= it.len())
    }

    /// Raises an ambiguity if amounts or times seem to have a new name, because sums and periods would lack these
    /// rows.
    pub(super) fn check_no_renamed_columns(
        &self,
        table: &TableStructure,
        time_field: Option<&str>,
    ) -> Result<()> {
        let Profile { was_collection_empty, field_order, decimals_by_column, read_options, .. } =
            &self.stored_import_profile.profile;
        let columns = table.column_names();
        let added_columns = names_missing_from(&columns, field_order);
        let is_amount = |name: &str| {
            decimals_by_column.contains_key(name)
                || (read_options.inferred_types.get(name) == Some(&ColumnType::Number)
                    && number::is_amount_field_name(name))
        };
        let removed_columns = self
            .similar_table(&columns)
            .map(|it| names_missing_from(it, &columns))
            .unwrap_or_default();
        let may_ask = self.can_reread_inputs
            && self.options.columns.is_empty()
            && self.options.time_field.is_none()
            && !self.options.as_is;
        let missing_time_field = time_field.filter(|field| {
            *was_collection_empty
                && field_order.iter().any(|it| it == field)
                && !columns.iter().any(|it| it == field)
        });
        let mut renamed = BTreeMap::new();
        if removed_columns.len() == added_columns.len()
            && removed_columns.iter().any(|it| is_amount(it) || Some(*it) == time_field)
        {
            renamed.extend(added_columns.iter().copied().zip(removed_columns));
        } else if let Some((date, field)) =
            added_columns.iter().find(|it| is_date_name(it)).zip(missing_time_field)
        {
            // The bank has a new format.
            let is_money_column = |name: &&str| number::is_money_field_name(name) && name != date;
            renamed.insert(*date, field);
            renamed.extend(
                added_columns.iter().copied().find(is_money_column).zip(
                    names_missing_from(field_order, &columns).into_iter().find(is_money_column),
                ),
            );
        }
        if let Some(line) = table.header_line.filter(|_| may_ask && !renamed.is_empty()) {
            let current_names: Vec<&str> =
                table.columns.iter().map(|it| it.name.as_deref().unwrap_or_default()).collect();
            let earlier_names: Vec<&str> =
                current_names.iter().map(|name| *renamed.get(name).unwrap_or(name)).collect();
            let choice = |meaning: &str, names: &[&str]| {
                let mut settings = Vec::from_iter(
                    self.options.header.is_none().then_some(ImportSetting::Header(line)),
                );
                settings.push(ImportSetting::Columns(
                    names.iter().map(|it| (*it).to_owned()).collect(),
                ));
                AmbiguityChoice::new(meaning, settings)
            };
            // The command cannot name a column that has a comma.
            if !current_names.iter().chain(&earlier_names).any(|it| it.contains(',')) {
                let cause = format!(
                    "the table has {} instead of {}",
                    quoted_list(renamed.keys().copied()),
                    quoted_list(renamed.values().copied())
                );
                return Err(self.table_options.doubts.record_and_make_error(
                    cause,
                    [
                        choice("use the earlier names", &earlier_names),
                        choice("these are other columns", &current_names),
                    ],
                ));
            }
        }
        if let Some((added_column, removed_column)) = added_columns
            .first()
            .zip(names_missing_from(field_order, &columns).into_iter().find(|it| is_amount(it)))
        {
            self.messages.note(&format!("the column {added_column:?} is new and {removed_column:?} is missing, so sums of {removed_column:?} leave these rows out"));
        }
        Ok(())
    }

    /// Refuses to compare whole rows that lack a column, because none of them would be found.
    pub(super) fn check_has_compared_columns(&self, columns: &[String]) -> Result<()> {
        if let Some(common) =
            common_columns(&self.stored_import_profile.profile.compared_columns, columns)
        {
            if common.len() < columns.len() && self.options.expand_dots {
                return Err(Error::invalid(format!(
                    "rows with a new column cannot be compared with {EXPAND_DOTS_OPTION}; remove the column from the file"
                )));
            }
            if common.len() < columns.len() {
                self.messages.note(&format!(
                    "rows are compared without {}, which earlier files lack",
                    quoted_list(names_missing_from(columns, common).into_iter())
                ));
            }
            return Ok(());
        }
        let Some(earlier) = self.similar_table(columns) else { return Ok(()) };
        Err(Error::invalid(format!(
            "the table lacks {}, so its rows cannot be compared with stored ones; give the columns their earlier names with {COLUMNS_OPTION} and {HEADER_OPTION}, \
             or remove the stored rows from the file and use {}",
            quoted_list(names_missing_from(earlier, columns).into_iter()),
            ON_EXISTING_OPTION.with_value("reject")
        )))
    }
}

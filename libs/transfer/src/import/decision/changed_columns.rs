//! Notices that a bank has added, removed or renamed a column since the earlier files of a collection.

use std::collections::BTreeMap;

use blockdb::{Error, Result};

use crate::advice::{COLUMNS, EXPAND_DOTS, HEADER, ON_EXISTING};
use crate::doubt::{Choice, Setting};
use crate::event_time::words::names_date;
use crate::import::identity::common_columns;
use crate::import::run::Request;
use crate::input::{Structure, Type, number};
use crate::profile::Profile;
use crate::similar::listed;

fn absent<'n>(names: &'n [String], others: &[String]) -> Vec<&'n str> {
    names.iter().filter(|it| !others.contains(it)).map(String::as_str).collect()
}

impl Request {
    /// The columns of an earlier table that has at least half of its names in common with this one.
    fn similar_table(&self, columns: &[String]) -> Option<&Vec<String>> {
        self.stored
            .profile
            .compared
            .iter()
            .rev()
            .find(|it| absent(it, columns).len() * 2 <= it.len())
    }

    /// Returns a doubt if amounts or times seem to have a new name, because sums and periods would lack these rows.
    pub(super) fn check_renamed(&self, table: &Structure, time_field: Option<&str>) -> Result<()> {
        let Profile { is_original, order, decimals, reading, .. } = &self.stored.profile;
        let columns = table.names();
        let new = absent(&columns, order);
        let is_amount = |name: &str| {
            decimals.contains_key(name)
                || (reading.inferred.get(name) == Some(&Type::Number) && number::names_amount(name))
        };
        let old = self.similar_table(&columns).map(|it| absent(it, &columns)).unwrap_or_default();
        let may_ask = self.is_on_disk
            && self.options.columns.is_empty()
            && self.options.time_field.is_none()
            && !self.options.as_is;
        let lost_time = time_field.filter(|field| {
            *is_original
                && order.iter().any(|it| it == field)
                && !columns.iter().any(|it| it == field)
        });
        let mut renamed = BTreeMap::new();
        if old.len() == new.len() && old.iter().any(|it| is_amount(it) || Some(*it) == time_field) {
            renamed.extend(new.iter().copied().zip(old));
        } else if let Some((date, field)) = new.iter().find(|it| names_date(it)).zip(lost_time) {
            // The bank has a new format.
            let money = |name: &&str| number::names_money(name) && name != date;
            renamed.insert(*date, field);
            renamed.extend(
                new.iter()
                    .copied()
                    .find(money)
                    .zip(absent(order, &columns).into_iter().find(money)),
            );
        }
        if let Some(line) = table.header.filter(|_| may_ask && !renamed.is_empty()) {
            let own: Vec<&str> =
                table.columns.iter().map(|it| it.name.as_deref().unwrap_or_default()).collect();
            let earlier: Vec<&str> =
                own.iter().map(|name| *renamed.get(name).unwrap_or(name)).collect();
            let choice = |meaning: &str, names: &[&str]| {
                let mut settings =
                    Vec::from_iter(self.options.header.is_none().then_some(Setting::Header(line)));
                settings.push(Setting::Columns(names.iter().map(|it| (*it).to_owned()).collect()));
                Choice::new(meaning, settings)
            };
            // The command cannot name a column that has a comma.
            if !own.iter().chain(&earlier).any(|it| it.contains(',')) {
                let cause = format!(
                    "the table has {} instead of {}",
                    listed(renamed.keys().copied()),
                    listed(renamed.values().copied())
                );
                return Err(self.tables.doubts.raise(
                    cause,
                    [
                        choice("use the earlier names", &earlier),
                        choice("these are other columns", &own),
                    ],
                ));
            }
        }
        if let Some((new, old)) =
            new.first().zip(absent(order, &columns).into_iter().find(|it| is_amount(it)))
        {
            self.messages.note(&format!("the column {new:?} is new and {old:?} is missing, so sums of {old:?} leave these rows out"));
        }
        Ok(())
    }

    /// Refuses to compare whole rows that lack a column, because none of them would be found.
    pub(super) fn check_comparable(&self, columns: &[String]) -> Result<()> {
        if let Some(common) = common_columns(&self.stored.profile.compared, columns) {
            if common.len() < columns.len() && self.options.expand_dots {
                return Err(Error::invalid(format!(
                    "rows with a new column cannot be compared with {EXPAND_DOTS}; remove the column from the file"
                )));
            }
            if common.len() < columns.len() {
                self.messages.note(&format!(
                    "rows are compared without {}, which earlier files lack",
                    listed(absent(columns, common).into_iter())
                ));
            }
            return Ok(());
        }
        let Some(earlier) = self.similar_table(columns) else { return Ok(()) };
        Err(Error::invalid(format!(
            "the table lacks {}, so its rows cannot be compared with stored ones; give the columns their earlier names with {COLUMNS} and {HEADER}, \
             or remove the stored rows from the file and use {}",
            listed(absent(earlier, columns).into_iter()),
            ON_EXISTING.with("reject")
        )))
    }
}

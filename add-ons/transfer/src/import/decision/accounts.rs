//! Notices that the lines above the header of a table name another account than those of earlier files. These lines are not
//! stored, so the records would not show their account, and equal rows of two accounts would count as one. That only
//! happens in an import that leaves out or revises stored rows, so other imports get a note.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use blockdb::{Error, Result};
use serde::{Deserialize, Serialize};

use super::FileLookahead;
use super::time::InputSample;
use crate::OnExisting;
use crate::ambiguity::{AmbiguityChoice, ImportSetting};
use crate::import::identity::{ContentKeyGenerator, KeyedHasher};
use crate::import::parse::ImportItem;
use crate::import::run::ImportRequest;
use crate::import_profile::StoredProfile;
use crate::input::TableStructure;
use crate::option_names::{ADD_FIELDS_OPTION, added_field_option};
use crate::spreadsheet::value_to_text;

/// Number of accounts that a profile keeps.
const ACCOUNTS_MAX: usize = 100;
/// Number of rows that show whether a table has its account in a column.
const SAMPLE_ROWS: usize = 20;
/// Names for the field with the account. The first one that the table lacks is offered.
const FIELD_NAMES: [&str; 2] = ["Account", "Statement_account"];

/// An account of earlier files, or all accounts of one import. Both parts are keyed hashes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KnownAccount {
    account: String,
    /// The constant fields with which its rows were stored. Accounts with the same ones cannot be distinguished.
    added_fields: String,
}

/// A file, and the account above its header.
pub(super) type AccountFile<'p> = (&'p Path, String);

fn without_spaces(text: &str) -> String {
    text.split_whitespace().collect()
}

fn has_account(row: &ImportItem, account: &str) -> bool {
    let account = without_spaces(account);
    let fields = row.document.to_object();
    fields.iter().any(|(_, value)| without_spaces(&value_to_text(value)) == account)
}

fn several_accounts_error(cause: &str) -> Error {
    Error::invalid(format!(
        "{cause}; import each account separately with {}, or if they are the same account, add {}",
        added_field_option(FIELD_NAMES[0], "NAME"),
        added_field_option(FIELD_NAMES[0], "")
    ))
}

impl ImportRequest {
    /// Whether the user has confirmed that the rows need no further field, by adding one without a value.
    fn is_account_confirmed(&self) -> bool {
        self.options.add_fields.iter().any(|(_, value)| value.is_empty())
    }

    /// Asks if a row could be taken for one of another account. Returns the accounts for the profile, if they change.
    pub(super) fn check_accounts(
        &self,
        input: &InputSample<'_>,
        other_files: &[AccountFile<'_>],
    ) -> Result<Option<Vec<KnownAccount>>> {
        let first_account = input.table.and_then(|it| it.account.as_ref());
        let mut accounts = BTreeSet::from_iter(first_account.map(|it| without_spaces(it)));
        accounts.extend(other_files.iter().map(|(_, account)| without_spaces(account)));
        if accounts.is_empty() || rows_have_accounts(input, other_files) {
            return Ok(None);
        }
        let names = Vec::from_iter(accounts.iter().map(String::as_str)).join(", ");
        let StoredProfile { profile, secret, .. } = &self.stored_import_profile;
        let hasher = KeyedHasher::new(secret);
        let added_fields = BTreeSet::from_iter(
            self.options.add_fields.iter().filter(|(_, value)| !value.is_empty()),
        );
        let current = KnownAccount {
            account: hasher.short_hash(names.as_bytes()),
            added_fields: hasher.short_hash(serde_json::json!(added_fields).to_string().as_bytes()),
        };
        let is_known = profile.accounts.contains(&current);
        let follows_other_account =
            !is_known && profile.accounts.iter().any(|it| it.added_fields == current.added_fields);
        if !self.is_account_confirmed() && (follows_other_account || accounts.len() > 1) {
            let may_lose_rows =
                self.options.on_existing != OnExisting::Reject || self.options.mark_missing;
            if may_lose_rows && follows_other_account {
                return Err(match input.table.zip(first_account).filter(|_| accounts.len() == 1) {
                    Some((table, account)) => self.other_account_error(table, account),
                    None => several_accounts_error(&format!(
                        "the files are from {names}, and earlier files were from other accounts"
                    )),
                });
            }
            if let Some(lookahead) = input.lookahead.filter(|_| may_lose_rows) {
                let first_file = lookahead.paths.first().zip(first_account);
                let first_file = first_file.map(|(path, it)| (path.as_path(), it.clone()));
                self.check_no_shared_row(lookahead, first_file.iter().chain(other_files))?;
            }
            self.messages.note(&format!(
                "the collection gets rows of several accounts, and the records do not show which; {} stores the account",
                added_field_option(FIELD_NAMES[0], "NAME")
            ));
            // The account stays unknown, so that a later import that can lose rows still asks.
            if follows_other_account {
                return Ok(None);
            }
        }
        let kept = &profile.accounts[profile.accounts.len().saturating_sub(ACCOUNTS_MAX - 1)..];
        Ok((!is_known).then(|| [kept, &[current]].concat()))
    }

    /// Refuses files of different accounts that have an equal row or key.
    fn check_no_shared_row<'f>(
        &self,
        lookahead: &FileLookahead,
        files: impl Iterator<Item = &'f AccountFile<'f>>,
    ) -> Result<()> {
        let mut first_files = HashMap::new();
        for file @ (path, account) in files {
            let hasher = KeyedHasher::new(&self.stored_import_profile.secret);
            let mut keys =
                ContentKeyGenerator::new(hasher, lookahead.parse_options.key_field.as_deref());
            for row in lookahead.items(path) {
                self.check_not_cancelled()?;
                let Some(key) = keys.next_hash(&row.document, row.comparison.columns())? else {
                    continue;
                };
                let (other_path, other_account) = *first_files.entry(key.hash).or_insert(file);
                if without_spaces(other_account) != without_spaces(account) {
                    return Err(several_accounts_error(&format!(
                        "{} is from the account {account:?} and {} from {other_account:?}, but a row of both would be stored only once",
                        path.display(),
                        other_path.display()
                    )));
                }
            }
        }
        Ok(())
    }

    fn other_account_error(&self, table: &TableStructure, account: &str) -> Error {
        let mut used_names = table.column_names();
        used_names.extend(self.options.add_fields.iter().map(|(name, _)| name.clone()));
        let earlier_names =
            self.stored_import_profile.profile.added_fields.iter().map(String::as_str);
        let name = earlier_names
            .chain(FIELD_NAMES)
            .find(|name| !used_names.iter().any(|it| it == name))
            .unwrap_or(FIELD_NAMES[0]);
        let choice = |meaning: &str, value: &str| {
            AmbiguityChoice::new(
                meaning,
                [ImportSetting::AddField(name.to_owned(), value.to_owned())],
            )
        };
        let choices = [
            choice("store the account in each record", account),
            choice("it is the same account", ""),
        ];
        let cause = match self.options.adds_fields() {
            true => format!(
                "the file is from the account {account:?}, but {ADD_FIELDS_OPTION} is the same as for another account"
            ),
            false => format!(
                "the file is from the account {account:?}, and earlier files were from another one"
            ),
        };
        self.table_options.doubts.record_and_make_error(cause, choices)
    }
}

/// Whether the first rows of each file have its account in a column.
fn rows_have_accounts(input: &InputSample<'_>, other_files: &[AccountFile<'_>]) -> bool {
    let first_rows = input.items.iter().take(SAMPLE_ROWS);
    let mut first_rows =
        first_rows.filter(|it| it.line.file_index == input.items[0].line.file_index);
    let first_account = input.table.and_then(|it| it.account.as_ref());
    first_account.is_none_or(|account| first_rows.all(|it| has_account(it, account)))
        && other_files.iter().all(|(path, account)| {
            let rows = input.lookahead.iter().flat_map(|it| it.items(path));
            rows.take(SAMPLE_ROWS).all(|it| has_account(&it, account))
        })
}

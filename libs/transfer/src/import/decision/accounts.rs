//! Notices that the lines above the header of a table name another account than those of earlier files. These lines are not
//! stored, so the records would not show their account, and equal rows of two accounts would count as one.

use std::collections::BTreeSet;

use blockdb::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::ambiguity::{AmbiguityChoice, ImportSetting};
use crate::import::identity::KeyedHasher;
use crate::import::run::ImportRequest;
use crate::import_profile::StoredProfile;
use crate::input::TableStructure;
use crate::option_names::ADD_FIELDS_OPTION;

/// Number of accounts that a profile keeps.
const ACCOUNTS_MAX: usize = 100;
/// Names for the field with the account. The first one that the table lacks is offered.
const FIELD_NAMES: [&str; 2] = ["Account", "Statement_account"];

/// An account of earlier files. Both parts are keyed hashes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KnownAccount {
    account: String,
    /// The constant fields with which its rows were stored. Accounts with the same ones cannot be distinguished.
    added_fields: String,
}

impl ImportRequest {
    /// Whether the user has confirmed that the rows need no further field, by adding one without a value.
    pub(super) fn is_account_confirmed(&self) -> bool {
        self.options.add_fields.iter().any(|(_, value)| value.is_empty())
    }

    /// Asks about a table of another account. Returns the accounts for the profile, if they change.
    pub(super) fn check_account(
        &self,
        table: Option<&TableStructure>,
    ) -> Result<Option<Vec<KnownAccount>>> {
        let Some((table, account)) = table.and_then(|it| Some((it, it.account.as_ref()?))) else {
            return Ok(None);
        };
        let StoredProfile { profile, secret, .. } = &self.stored_import_profile;
        let hasher = KeyedHasher::new(secret);
        let added_fields = BTreeSet::from_iter(
            self.options.add_fields.iter().filter(|(_, value)| !value.is_empty()),
        );
        let current = KnownAccount {
            account: hasher.short_hash(account.as_bytes()),
            added_fields: hasher.short_hash(serde_json::json!(added_fields).to_string().as_bytes()),
        };
        if profile.accounts.contains(&current) {
            return Ok(None);
        }
        if !self.is_account_confirmed()
            && profile.accounts.iter().any(|it| it.added_fields == current.added_fields)
        {
            return Err(self.other_account_error(table, account));
        }
        let kept = &profile.accounts[profile.accounts.len().saturating_sub(ACCOUNTS_MAX - 1)..];
        Ok(Some([kept, &[current]].concat()))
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

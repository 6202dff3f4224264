//! Notices that the lines above the header of a table name another account than those of earlier files. These lines are not
//! stored, so the records would not show their account, and equal rows of two accounts would count as one.

use blockdb::Result;
use serde::{Deserialize, Serialize};

use crate::ambiguity::{AmbiguityChoice, ImportSetting};
use crate::import::identity::KeyedHasher;
use crate::import::run::ImportRequest;
use crate::import_profile::StoredProfile;
use crate::input::TableStructure;

/// Number of accounts that a profile keeps.
const ACCOUNTS_MAX: usize = 100;
/// Names for the field with the account. The first one that the table lacks is offered.
const FIELD_NAMES: [&str; 2] = ["Account", "Statement_account"];

/// An account whose rows were stored without a field that names it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KnownAccount(String);

impl ImportRequest {
    /// Asks about a table of another account. Returns the accounts for the profile, if they change.
    pub(super) fn check_account(
        &self,
        table: Option<&TableStructure>,
    ) -> Result<Option<Vec<KnownAccount>>> {
        let Some((table, account)) = table.and_then(|it| Some((it, it.account.as_ref()?))) else {
            return Ok(None);
        };
        let StoredProfile { profile, secret, .. } = &self.stored_import_profile;
        let hash = KnownAccount(KeyedHasher::new(secret).short_hash(account.as_bytes()));
        if self.options.adds_fields() || profile.accounts.contains(&hash) {
            return Ok(None);
        }
        if !profile.accounts.is_empty() && self.options.add_fields.is_empty() {
            let columns = table.column_names();
            let mut names = profile.added_fields.iter().map(String::as_str).chain(FIELD_NAMES);
            let name =
                names.find(|name| !columns.iter().any(|it| it == name)).unwrap_or(FIELD_NAMES[0]);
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
            let cause = format!(
                "the file is from the account {account:?}, and earlier files were from another one"
            );
            return Err(self.table_options.doubts.record_and_make_error(cause, choices));
        }
        let kept = &profile.accounts[profile.accounts.len().saturating_sub(ACCOUNTS_MAX - 1)..];
        Ok(Some([kept, &[hash]].concat()))
    }
}

//! Notices that the lines above the header of a table name another account than those of earlier files. These lines are not
//! stored, so the records would not show their account, and equal rows of two accounts would count as one.

use blockdb::Result;
use serde::{Deserialize, Serialize};

use crate::ambiguity::{AmbiguityChoice, ImportSetting};
use crate::import::identity::KeyedHasher;
use crate::import::run::ImportRequest;
use crate::input::TableStructure;

/// Number of accounts that a profile keeps.
const ACCOUNTS_MAX: usize = 100;

/// An account whose rows were stored without a field that names it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KnownAccount(String);

impl ImportRequest {
    /// Asks about a table of another account. Returns the accounts for the profile, if they change.
    pub(super) fn check_account(
        &self,
        table: Option<&TableStructure>,
    ) -> Result<Option<Vec<KnownAccount>>> {
        let Some((account, header_line)) = table.and_then(|it| it.account.as_ref().zip(it.header))
        else {
            return Ok(None);
        };
        let known = &self.stored_import_profile.profile.accounts;
        let hash = KnownAccount(
            KeyedHasher::new(&self.stored_import_profile.secret).short_hash(account.as_bytes()),
        );
        if known.contains(&hash) {
            return Ok(None);
        }
        if !known.is_empty() && self.options.header.is_none() {
            let cause = format!(
                "the file is from the account {account:?}, and earlier files were from another one"
            );
            let choices = [AmbiguityChoice::new(
                "it is the same account",
                [ImportSetting::Header(header_line)],
            )];
            return Err(self.table_options.doubts.record_and_make_error(cause, choices));
        }
        let kept = &known[known.len().saturating_sub(ACCOUNTS_MAX - 1)..];
        Ok(Some([kept, &[hash]].concat()))
    }
}

//! The records of the system collection that stay in force although they are later than the restored state. A token or
//! a signing key is revoked because others may have it, and a restore does not change that.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::database::Database;
use crate::database::proofs::keyring::{KEY_PAIR_RECORD_PREFIX, KeyPair, key_pair_record_key};
use crate::document::{Document, Timestamp};
use crate::error::Result;
use crate::ledger::{Ledger, LedgerBodySlot};
use crate::shard::commit::admin_op::AdminOp;

/// The key of the record in which a server stores the protections that the database requires.
pub const PROTECTIONS_RECORD_KEY: &str = "protections";
/// The keys of the records of tokens begin with this.
pub const TOKEN_RECORD_PREFIX: &str = "token/";

/// The fields of a token's record that a restore compares.
#[derive(Debug, Deserialize)]
struct TokenRights {
    name: String,
    id: String,
    roles: Vec<String>,
    /// The collections on which the roles apply.
    on: Vec<String>,
    tenant: Option<String>,
    revoked_at: Option<Timestamp>,
}

/// The newest revisions of records, by their keys.
type SystemRecords = BTreeMap<String, Document>;

/// The revocations after a state, with the tokens and keys that have replaced the revoked ones.
#[derive(Debug, Default)]
pub(super) struct LaterRevocations {
    /// The records to repeat in the restored database, in this order.
    records: Vec<(String, Document)>,
    /// Sentences for the report.
    pub report_lines: Vec<String>,
    /// Whether a signing key is among them.
    pub has_revoked_key: bool,
}

impl LaterRevocations {
    /// Reads the revocations that follow the first `end_seq` leaves of the system collection.
    pub fn read_after(system_ledger: &Ledger, end_seq: u64) -> Result<LaterRevocations> {
        let mut revocations = LaterRevocations::default();
        if end_seq >= system_ledger.position().end_seq {
            return Ok(revocations);
        }
        let mut restored_records = SystemRecords::new();
        let mut later_records = SystemRecords::new();
        let mut revoked_tokens = Vec::new();
        // The flag asks for the bodies of the leaves.
        for leaf in system_ledger.iter(0) {
            let leaf = leaf?;
            let (Some(key), LedgerBodySlot::Live { body, .. }) = (&leaf.key, leaf.body_slot) else {
                continue;
            };
            let key = String::from_utf8_lossy(key).into_owned();
            if ![TOKEN_RECORD_PREFIX, KEY_PAIR_RECORD_PREFIX, PROTECTIONS_RECORD_KEY]
                .iter()
                .any(|prefix| key.starts_with(prefix))
            {
                continue;
            }
            let document = Document::from_canonical(body)?;
            if leaf.seq < end_seq {
                restored_records.insert(key, document);
                continue;
            }
            if key.starts_with(TOKEN_RECORD_PREFIX)
                && let Some(restored) = restored_records.get(&key)
            {
                let token: TokenRights = document.deserialize()?;
                if token.revoked_at.is_none()
                    && token.id == restored.deserialize::<TokenRights>()?.id
                {
                    // The token has lost a role that was removed. The restored state has this role.
                    continue;
                }
                revoked_tokens.extend(token.revoked_at.is_some().then_some(token));
            }
            later_records.insert(key, document);
        }
        revocations.add_tokens(&revoked_tokens, &later_records)?;
        revocations.add_keys(&restored_records, &later_records)?;
        // Witnesses and destinations are outside of the database, so their newest addresses apply.
        revocations.records.extend(later_records.remove_entry(PROTECTIONS_RECORD_KEY));
        Ok(revocations)
    }

    /// A later token replaces a revoked one if it has its name, or exactly its rights. Other later tokens are
    /// left out, because they may belong to the accident that the restore undoes.
    fn add_tokens(
        &mut self,
        revoked_tokens: &[TokenRights],
        later_records: &SystemRecords,
    ) -> Result<()> {
        for (key, document) in
            later_records.iter().filter(|(key, _)| key.starts_with(TOKEN_RECORD_PREFIX))
        {
            let token: TokenRights = document.deserialize()?;
            let name = &token.name;
            let was_revoked = revoked_tokens.iter().any(|other| other.name == *name);
            let replaced_token = revoked_tokens.iter().find(|other| {
                other.roles == token.roles && other.on == token.on && other.tenant == token.tenant
            });
            let outcome = match (token.revoked_at, was_revoked, replaced_token) {
                (Some(_), false, _) => continue,
                (Some(_), true, _) => "was revoked since, and stays revoked".to_owned(),
                (None, true, _) => {
                    "was revoked and created again since; only the new one is valid".to_owned()
                }
                (None, false, Some(other)) => format!(
                    "was created since with the rights of the revoked token {:?}, and stays valid",
                    other.name
                ),
                (None, false, None) => "was created since, and is not valid here".to_owned(),
            };
            self.report_lines.push(format!("the token {name:?} {outcome}"));
            if was_revoked || replaced_token.is_some() {
                self.records.push((key.clone(), document.clone()));
            }
        }
        Ok(())
    }

    /// A revocation is signed by a later key, and each key by the one before it. So all later keys come with it.
    fn add_keys(
        &mut self,
        restored_records: &SystemRecords,
        later_records: &SystemRecords,
    ) -> Result<()> {
        // A state from before the first key gets keys of its own.
        if !restored_records.contains_key(&key_pair_record_key(1)) {
            return Ok(());
        }
        let mut pairs = BTreeMap::new();
        for (_, document) in
            later_records.iter().filter(|(key, _)| key.starts_with(KEY_PAIR_RECORD_PREFIX))
        {
            let pair = KeyPair::from_document(document)?;
            pairs.insert(pair.number, (pair, document));
        }
        self.has_revoked_key = pairs.values().any(|(pair, _)| pair.revocation.is_some());
        for (number, (pair, document)) in pairs {
            let outcome = match (&pair.revocation, self.has_revoked_key) {
                (Some(_), _) => "was revoked since, and stays revoked",
                (None, true) => "was created since, and replaces the revoked one here too",
                (None, false) => "was created since, and is not used here",
            };
            self.report_lines.push(format!("the signing key {:08x} {outcome}", pair.log.id()));
            if self.has_revoked_key {
                self.records.push((key_pair_record_key(number), document.clone()));
            }
        }
        Ok(())
    }

    /// Logs them in the restored `database`.
    pub fn reapply(&self, database: &Database) -> Result<()> {
        for (key, document) in &self.records {
            AdminOp::begin(&database.shard)?.commit_system_record(key, document)?;
        }
        Ok(())
    }
}

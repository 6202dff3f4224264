//! Checks receipts offline. It uses no database and no network, only the keys that the caller trusts.

use std::collections::HashMap;

use blockdb::proof::assessment::require_collection;
use blockdb::proof::{CheckOptions, VerifierKeys};
use blockdb::unstable::system::Host;
use blockdb::{Trust, check_with};

use crate::database::to_json;
use crate::error::Result;
use crate::page::non_negative;
use crate::record::NativeRecord;

/// Requirements of the caller for a receipt, or for the checkpoint of an answer.
#[derive(Clone, Debug, uniffi::Record)]
pub struct ReceiptOptions {
    /// Trusted verifier keys: one key, or a file with one key per line.
    pub verifier_key: Option<String>,
    /// A checkpoint stored by the caller. The receipt must prove that the log only grew since then.
    pub since: Option<String>,
    /// Required origin of the log.
    pub origin: Option<String>,
    /// Required key of the record.
    pub key: Option<String>,
    /// Minimum number of configured witnesses that must have cosigned.
    pub witnesses: i64,
    /// Required collection.
    pub collection: Option<String>,
}

impl ReceiptOptions {
    /// The trusted keys. By default, they are those of the environment.
    pub fn trusted_keys(&self) -> Result<VerifierKeys> {
        let from_env =
            || std::env::var("BLOCKDB_VERIFIER_KEY").ok().filter(|text| !text.is_empty());
        let key = self.verifier_key.clone().or_else(from_env);
        Ok(key.as_deref().map(load_verifier_keys).transpose()?.unwrap_or_default())
    }

    /// Converts the other options to the engine's type.
    pub fn to_check_options(&self) -> Result<CheckOptions<'_>> {
        Ok(CheckOptions {
            since: self.since.as_deref(),
            origin: self.origin.as_deref(),
            key: self.key.as_deref(),
            witnesses_min: non_negative("witnesses", self.witnesses)? as usize,
            known: None,
        })
    }
}

/// The verified content of a receipt.
#[derive(Clone, Debug, uniffi::Record)]
pub struct NativeChecked {
    /// The origin of the log.
    pub origin: String,
    /// The collection. Compare it with the requested one.
    pub collection: String,
    /// The record. Compare it with the requested one.
    pub record: NativeRecord,
    /// Size of the signed checkpoint in leaves.
    pub size: i64,
    /// Number of witnesses that cosigned the checkpoint.
    pub witnesses: i64,
    /// Whether the receipt contains the document, and it matches the leaf.
    pub body_matches: bool,
    /// Result for the COSE receipt: `absent`, `path_holds` or `signed`.
    pub cose: String,
    /// Id of the block, if the receipt proves it.
    pub block: Option<i64>,
    /// Position relative to the caller's checkpoint: `same`, `ahead` or `behind`.
    pub since: Option<String>,
    /// Which earlier log of this name the log replaces, and whether it continues it, in words.
    pub replaces: Option<String>,
    /// What is proven and what is not, as the JSON of a report.
    pub assessment: String,
}

/// Checks a receipt.
#[uniffi::export]
pub fn check_receipt(receipt: Vec<u8>, options: ReceiptOptions) -> Result<NativeChecked> {
    let checked = check_with(&receipt, &options.trusted_keys()?, options.to_check_options()?)?;
    require_collection(options.collection.as_deref(), &checked.collection)?;
    Ok(NativeChecked {
        assessment: to_json(&checked.assessment)?,
        origin: checked.origin,
        collection: checked.collection,
        record: checked.record.into(),
        size: checked.size as i64,
        witnesses: checked.witnesses as i64,
        body_matches: checked.body_matches,
        cose: checked.cose.to_owned(),
        block: checked.block.map(|id| id as i64),
        since: checked.since.map(str::to_owned),
        replaces: checked.replaces.map(|predecessor| predecessor.to_string()),
    })
}

/// Splits a receipt into files for third-party tools. Returns their contents by file name.
#[uniffi::export]
pub fn unpack_receipt(receipt: Vec<u8>) -> Result<HashMap<String, Vec<u8>>> {
    let files = blockdb::unpack(&receipt)?;
    Ok(files.into_iter().map(|(name, bytes)| (name.to_owned(), bytes)).collect())
}

/// Parses verifier keys from a single key or a file.
pub fn load_verifier_keys(text: &str) -> Result<VerifierKeys> {
    Ok(Trust::from_config(&Host::real().vfs, Some(text), None)?.keys().clone())
}

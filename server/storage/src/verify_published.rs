//! Compares a database with published checkpoints in one call, for the packages of other languages.

use std::path::PathBuf;

use blockdb::unstable::system::Host;
use blockdb::{Db, Result, Trust};

use crate::runtime::on_own_thread;
use crate::{ObjectStoreOptions, PublishedCheckpoints, PublishedReport};

/// Options of [`verify_published`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublishedOptions {
    /// The collection to compare. All if `None`.
    pub collection: Option<String>,
    /// Trusted verifier keys: one key, or a file with one key per line. Otherwise those stored in the database.
    pub verifier_key: Option<String>,
    /// The URL of an S3-compatible service. Otherwise the variables of AWS name it.
    pub endpoint: Option<String>,
    /// The beginning of the paths of files with evidence. Otherwise `published`, in the current folder.
    pub evidence: Option<PathBuf>,
}

/// Checks that the logs of `db` contain the checkpoints that were published at `address`. It blocks until the
/// comparison has ended. The errors are those of [`PublishedCheckpoints::list`] and [`PublishedCheckpoints::check`].
pub fn verify_published(
    db: &Db,
    address: &str,
    options: &PublishedOptions,
) -> Result<PublishedReport> {
    on_own_thread(|| compare(db, address, options))
}

fn compare(db: &Db, address: &str, options: &PublishedOptions) -> Result<PublishedReport> {
    let trust = match options.verifier_key.as_deref() {
        Some(key) => Some(Trust::from_config(&Host::real().vfs, Some(key), None)?),
        None => None,
    };
    let storage_options =
        ObjectStoreOptions { endpoint: options.endpoint.clone(), ..ObjectStoreOptions::default() };
    let published = PublishedCheckpoints::list(address, &storage_options)?;
    let evidence_path_prefix =
        options.evidence.clone().unwrap_or_else(|| PathBuf::from("published"));
    published.check(
        db,
        options.collection.as_deref(),
        trust.as_ref().map(Trust::keys),
        evidence_path_prefix,
    )
}

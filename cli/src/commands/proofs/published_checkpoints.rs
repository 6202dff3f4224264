//! Compares a database with the checkpoints that a server has published (`verify --against LOCATION`).

use std::path::Path;

use blockdb::{Db, Error, Result, VerifyOptions};

use crate::output::{Output, escape_control_chars};

/// Whether `--against` names a bucket or a folder of checkpoints, and not a file with one checkpoint.
pub fn is_object_store(against: &Path) -> bool {
    let text = against.to_string_lossy();
    text.contains("://") || text.starts_with("file:") || against.is_dir()
}

/// The result of the comparison.
#[cfg(feature = "server")]
pub type PublishedReport = blockdb_storage::PublishedReport;

/// The checkpoints that a server has published in an object store.
#[cfg(feature = "server")]
pub struct PublishedCheckpoints(blockdb_storage::PublishedCheckpoints);

/// The prefix of the files that are written if a log contradicts a published checkpoint.
#[cfg(feature = "server")]
const EVIDENCE_FILE_PREFIX: &str = "published";

#[cfg(feature = "server")]
impl PublishedCheckpoints {
    pub fn list(location: &Path) -> Result<Self> {
        let address = location.to_str().ok_or_else(|| {
            Error::invalid(format!("the name of the folder {} is not Unicode", location.display()))
        })?;
        blockdb_storage::PublishedCheckpoints::list(address, &Default::default())
            .map(PublishedCheckpoints)
    }

    pub fn check(&self, db: &Db, options: &VerifyOptions) -> Result<PublishedReport> {
        let name = options.collection.as_deref();
        let keys = options.verifier_keys.as_ref();
        self.0.check(db, name, keys, EVIDENCE_FILE_PREFIX)
    }
}

/// Prints the result below the report of `verify`.
pub fn print_comparison(output: &mut Output, report: &PublishedReport) -> std::io::Result<()> {
    for item in &report.not_checked {
        output.write_line(&format!("not checked: {}", escape_control_chars(item)))?;
    }
    output.write_line(&format!(
        "published checkpoints: {}, all of them in the logs",
        report.checkpoints
    ))
}

/// A stub for builds without the server, which have no client for object stores.
#[cfg(not(feature = "server"))]
#[derive(serde::Serialize)]
#[allow(dead_code, reason = "only a client for places creates it")]
pub struct PublishedReport {
    pub checkpoints: u64,
    pub not_checked: Vec<String>,
}

#[cfg(not(feature = "server"))]
pub enum PublishedCheckpoints {}

#[cfg(not(feature = "server"))]
impl PublishedCheckpoints {
    pub fn list(place: &Path) -> Result<Self> {
        let detail = format!("this build cannot read {}; use one with the server", place.display());
        Err(Error::new(blockdb::Code::Unsupported, detail))
    }

    pub fn check(&self, _: &Db, _: &VerifyOptions) -> Result<PublishedReport> {
        match *self {}
    }
}

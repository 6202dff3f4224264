//! Compares a checkpoint with the folder of a killed process. Its newest leaves are only in the write-ahead
//! log, so it cannot make consistency proofs until it is opened for writing. A missing proof then shows
//! nothing, so `verify` hashes these leaves.

use blockdb::proof::VerifierKeys;
use blockdb::{Code, Db, Error, NotCompared, Reason, Result, VerifyOptions};

/// Whether `db` is a folder without a writer whose collection `name` contains the checkpoint `note`.
///
/// Errors: `unverified` if the folder is that of a node, which must run to know all its records.
pub fn contains_checkpoint(db: &Db, name: &str, note: &str, keys: &VerifierKeys) -> Result<bool> {
    if db.recovery().is_none() || db.is_beside_writer() {
        return Ok(false);
    }
    let options = VerifyOptions {
        collection: Some(name.to_owned()),
        verifier_keys: Some(keys.clone()),
        against: Some(note.to_owned()),
        from_block: db.collection(name).describe()?.blocks.checked_sub(1),
        threads: 1,
        ..VerifyOptions::default()
    };
    let report = match db.verify(&options, &|_, _| {}) {
        // The checkpoint belongs to a log that this collection has never had.
        Err(error) if error.code() == Code::InvalidArgument => return Ok(false),
        report => report?,
    };
    if !report.faults.is_empty() {
        return Ok(false);
    }
    match report.not_compared {
        None => Ok(true),
        Some(NotCompared { what, .. }) => Err(Error::because(
            Reason::NotCompared,
            format!("{name}: {what}; the process was killed, so start it again, and verify then"),
        )),
    }
}

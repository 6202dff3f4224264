//! Revocations of keys: the notes that a later key signs, and the list of verifier keys for auditors, which
//! names the revoked ones. A pair consists of the key for checkpoints and the key for COSE receipts.

use super::pair::KeyPair;
use crate::error::{Code, Error, Result};
use crate::limits::NOTE_BYTES_MAX;
use crate::proof::keys::sign_statement;
use crate::proof::{Note, Signer, VerifierKey};

pub(crate) const REVOCATION_HEADER: &str = "blockdb/revocation@1";
/// Maximum length of a revocation's text. The rest of the note is for its signature.
const REVOCATION_BYTES_MAX: usize = NOTE_BYTES_MAX - 1024;

/// Signs the revocation of `revoked_key`, with the last size of each log for which it is trusted. Returns
/// several notes if the list is too long for one.
pub(super) fn sign_revocations(
    revoked_key: &VerifierKey,
    trusted_sizes: &[(String, u64)],
    signer: &dyn Signer,
) -> Result<Vec<String>> {
    let header = format!("{REVOCATION_HEADER}\n{}\n{revoked_key}\n", revoked_key.name());
    let mut texts = vec![header.clone()];
    for (origin, size) in trusted_sizes {
        let line = format!("{origin} {size}\n");
        match texts.last_mut() {
            Some(text) if text.len() + line.len() <= REVOCATION_BYTES_MAX => text.push_str(&line),
            _ => texts.push(format!("{header}{line}")),
        }
    }
    texts.iter().map(|text| Ok(sign_statement(text, &[signer])?.to_string())).collect()
}

/// The lines for auditors, newest pair first. Lines of a revoked pair include the sizes up to which
/// it is trusted, for each collection that `is_visible` accepts.
pub fn verifier_key_lines(
    pairs: &[KeyPair],
    is_visible: &dyn Fn(&str) -> bool,
) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for pair in pairs.iter().rev() {
        let keys = std::iter::once(&pair.log).chain(&pair.cose);
        if pair.revocation.is_none() {
            lines.extend(keys.map(VerifierKey::to_string));
            continue;
        }
        let mut sizes =
            pair.revocations().map(parse_trusted_sizes).collect::<Result<Vec<_>>>()?.concat();
        sizes.retain(|(origin, _)| collection_in_origin(origin).is_none_or(is_visible));
        for key in keys {
            lines.push(format!("{key} until 0"));
            for (origin, size) in &sizes {
                lines.push(format!("{} until {size}", key.for_origin(origin)?));
            }
        }
    }
    Ok(lines)
}

/// The name of the collection in the origin of its log: `<name>/<database>/<collection>`, with `~` and a number if
/// earlier logs had the same name.
fn collection_in_origin(origin: &str) -> Option<&str> {
    origin.rsplit('/').next()?.split('~').next()
}

/// The origins in a revocation, each with the last size for which the key is trusted.
fn parse_trusted_sizes(note: &str) -> Result<Vec<(String, u64)>> {
    let note = Note::parse(note)?;
    let lines = note.text().lines().skip(3).map(|line| {
        let (origin, size) = line.rsplit_once(' ')?;
        Some((origin.to_owned(), size.parse().ok()?))
    });
    let malformed_error = || {
        Error::new(Code::Corrupt, "malformed revocation: expected lines with an origin and a size")
    };
    lines.map(|line| line.ok_or_else(malformed_error)).collect()
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Db;
    use crate::database::proofs::keyring::{KeySource, Keyring};

    #[test]
    fn a_revocation_can_name_thousands_of_logs() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        let database = db.database();
        let shard = &db.database().shard;
        database.keys().rotate(&KeySource::Folder, Duration::ZERO).unwrap();
        let keyring = database.keyring.get().unwrap();
        let id = keyring.pairs()[0].log.id();
        let origin_and_size = |n: u64| (format!("{}/{n:0>100}", keyring.name()), n);
        let sizes: Vec<(String, u64)> = (0..8000).map(origin_and_size).collect();
        let admin_op = || crate::shard::commit::admin_op::AdminOp::begin(shard).unwrap();
        let revoked_keyring = keyring.revoke(&admin_op(), id, &sizes).unwrap();
        // A second revocation changes nothing.
        revoked_keyring.revoke(&admin_op(), id, &[origin_and_size(9000)]).unwrap();

        let pairs = Keyring::read_pairs(shard).unwrap();
        assert_eq!(pairs[0].more_revocations.len(), 2);
        // Both keys of the new pair, and for each of the old ones a line for itself and one per log.
        assert_eq!(verifier_key_lines(&pairs, &|_| true).unwrap().len(), 2 + 2 * 8001);
        let report = db.verify(&Default::default(), &|_, _| {}).unwrap();
        let mut faults = report.faults.iter();
        assert!(faults.all(|fault| !fault.what.contains("record of signing key")));
    }
}

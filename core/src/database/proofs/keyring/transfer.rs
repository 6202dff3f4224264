//! Moves the secret signing keys to a restored database, for programs whose users cannot copy the key folder.

use std::path::Path;

use zeroize::Zeroizing;

use super::files::{create_key_folder, key_paths, read_key, write_key};
use super::{KeyManager, Keyring, verifier_key_lines};
use crate::database::Options;
use crate::error::{Code, Error, Result};
use crate::proof::{KeyKind, SigningKey};

impl KeyManager<'_> {
    /// The secret keys in the key folder, one per line. Errors: `not_found` if the folder has none.
    pub fn export(&self) -> Result<String> {
        self.handle.check_open()?;
        let env = &self.shard.env;
        let mut lines = String::new();
        for pair in Keyring::read_pairs(self.shard)?.iter().filter(|it| it.revocation.is_none()) {
            let paths = key_paths(&env.dir, pair.number);
            for (path, kind) in paths.iter().zip([KeyKind::Log, KeyKind::Cose]) {
                if let Some(key) = read_key(&*env.host.vfs, path, pair.log.name(), kind)? {
                    lines.extend([key.to_text().as_str(), "\n"]);
                }
            }
        }
        if lines.is_empty() {
            Err(Error::new(Code::NotFound, "the folder of the database has no signing keys"))
        } else {
            Ok(lines)
        }
    }
}

impl Options {
    /// Stores the keys of [`KeyManager::export`] in the closed database in `dir`. Errors: `invalid_argument` if its
    /// newest key is not among them. Nothing is stored then.
    #[doc(hidden)]
    pub fn store_signing_keys(&self, dir: &Path, lines: &str) -> Result<()> {
        let parse = |line: &str| SigningKey::parse(&Zeroizing::new(line.to_owned()));
        let keys: Vec<SigningKey> = lines.split_whitespace().map(parse).collect::<Result<_>>()?;
        let pairs = Keyring::read_pairs(&self.clone().read_only(true).open_database(dir)?.shard)?;
        let secret_of =
            |public_key| keys.iter().find(|key| Some(key.verifier()).as_ref() == public_key);
        if pairs.last().is_none_or(|newest| secret_of(Some(&newest.log)).is_none()) {
            let database_keys = verifier_key_lines(&pairs, &|_| true)?.join(", ");
            return Err(Error::invalid(format!(
                "the signing keys do not belong to the database in {}, which has the keys {database_keys}",
                dir.display()
            )));
        }
        create_key_folder(&*self.host.vfs, dir)?;
        for pair in &pairs {
            let paths = key_paths(dir, pair.number);
            for (path, public_key) in paths.iter().zip([Some(&pair.log), pair.cose.as_ref()]) {
                if let Some(key) = secret_of(public_key) {
                    write_key(&*self.host.vfs, path, key)?;
                }
            }
        }
        Ok(())
    }
}

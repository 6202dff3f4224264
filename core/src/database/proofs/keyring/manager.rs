//! The calls that read and change the signing keys of an open database.

use std::sync::Arc;
use std::time::Duration;

use super::{KeyPair, KeySource, Keyring, verifier_lines};
use crate::database::proofs::replacement::LogHistory;
use crate::database::scope::Scope;
use crate::database::{Database, Options};
use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::proof::VerifierKey;
use crate::shard::Shard;
use crate::shard::commit::acts::Act;
use crate::shard::environment::Durability;
use crate::shard::signing::CheckpointSigner;
use crate::shard::state::View;
use crate::sorting::ColdSort;

/// The keyring of all handles and groups of a database. It is empty if the database was opened read-only.
#[derive(Clone, Debug, Default)]
pub(in crate::database) struct SharedKeyring(Arc<Mutex<Option<Arc<Keyring>>>>);

impl SharedKeyring {
    pub fn get(&self) -> Option<Arc<Keyring>> {
        self.0.lock().clone()
    }
}

/// Loads, lists, rotates and revokes the signing keys of a database.
#[derive(Debug)]
pub struct KeyManager<'a> {
    pub(super) scope: Scope<'a>,
    pub(super) shard: &'a Shard,
    pub(in crate::database) keyring: &'a SharedKeyring,
}

impl Database {
    /// The signing keys.
    pub fn keys(&self) -> KeyManager<'_> {
        KeyManager { scope: self.scope(), shard: &self.shard, keyring: &self.keyring }
    }
}

impl KeyManager<'_> {
    /// Loads or creates the keys, and lets the shard sign with them. Another group takes those of group 0.
    pub(in crate::database) fn open(&self, options: &Options) -> Result<()> {
        // A database that never signs gets no keys, because keys would promise signatures that never come.
        let signs = options.durability != Durability::None;
        if self.scope.parent.is_some() {
            if let Some(keyring) = self.keyring.get().filter(|keyring| keyring.can_sign()) {
                self.shard.signing.set(keyring);
            }
        } else if signs || !Keyring::recorded(self.shard)?.is_empty() {
            self.adopt(Keyring::open(self.shard, options.log_name.as_deref(), &options.keys)?);
        }
        Ok(())
    }

    /// The origin of a collection's log.
    pub fn origin(&self, view: &View) -> Result<String> {
        let log_name = view.descriptor.log_name();
        if let Some(keyring) = &*self.keyring.0.lock() {
            return Ok(keyring.origin(&log_name));
        }
        match self.pairs()?.first() {
            Some(pair) => Ok(format!("{}/{log_name}", pair.log.name())),
            None => Err(no_keys()),
        }
    }

    /// The keys recorded in the system collection, oldest first.
    pub fn pairs(&self) -> Result<Vec<KeyPair>> {
        self.scope.check_open()?;
        Keyring::recorded(self.scope.key_shard())
    }

    /// The lines to give to auditors, newest key first.
    pub fn verifier_key(&self) -> Result<Vec<String>> {
        self.verifier_key_of(&|_| true)
    }

    /// [`KeyManager::verifier_key`] for a user who sees only some collections. The lines of a revoked
    /// key name the collections for which it is still trusted in part.
    pub fn verifier_key_of(&self, sees: &dyn Fn(&str) -> bool) -> Result<Vec<String>> {
        let pairs = self.pairs()?;
        if pairs.is_empty() {
            return Err(no_keys());
        }
        verifier_lines(&pairs, sees)
    }

    /// Creates a new pair of keys. The old pair continues to sign for `overlap`.
    pub fn rotate(&self, source: &KeySource, overlap: Duration) -> Result<VerifierKey> {
        self.add_pair(&|keyring, act| keyring.rotate(self.shard, act, source, overlap))
    }

    /// Creates a new pair of keys after the newest one was lost. An earlier key that is not revoked signs the
    /// rotation.
    pub fn replace_lost(&self, source: &KeySource) -> Result<VerifierKey> {
        self.add_pair(&|keyring, act| keyring.replace_lost(self.shard, act, source))
    }

    /// If the newest key is missing, looks for it in the key folder again. Returns its id while it stays missing.
    pub fn load_missing(&self) -> Result<Option<u32>> {
        let Some(keyring) = self.keyring.get().filter(|keyring| !keyring.can_sign()) else {
            return Ok(None);
        };
        self.scope.check_open()?;
        let newest = keyring.newest();
        let found = Keyring::open(self.shard, None, &KeySource::Folder)?;
        // The two files of a pair appear one after the other.
        if !found.can_sign() || found.cose_signer().is_some() != newest.cose.is_some() {
            return Ok(Some(newest.log.id()));
        }
        self.adopt(found);
        Ok(None)
    }

    fn add_pair(&self, add: &dyn Fn(&Keyring, &Act<'_>) -> Result<Keyring>) -> Result<VerifierKey> {
        self.scope.check_writable()?;
        if self.shard.is_replica() {
            // The new secret would exist only on this node, so the next leader could not sign.
            let detail = "the signing keys of a cluster cannot be rotated yet";
            return Err(Error::new(Code::Unsupported, detail));
        }
        self.scope.check_has_keys()?;
        let act = Act::begin(self.shard)?;
        let keyring = self.own_keyring()?;
        let next = self.adopt(add(&keyring, &act)?);
        let newest = next.pairs().last().expect("a pair was added");
        Ok(newest.log.clone())
    }

    /// Revokes the older key with this id. Its signatures stay valid up to the current signed size
    /// of each log, but not beyond.
    pub fn revoke(&self, id: u32) -> Result<()> {
        self.scope.check_writable()?;
        self.scope.check_has_keys()?;
        let act = Act::begin(self.shard)?;
        let keyring = self.own_keyring()?;
        let mut sizes: Vec<(String, u64)> = Vec::new();
        for shard in self.scope.shards() {
            for view in shard.snapshot().collections.values() {
                let earlier = LogHistory::new(self.scope, view).earlier_logs()?.into_iter();
                sizes.extend(earlier.map(|(log, size)| (keyring.origin(&log), size)));
                let Some(signed) = view.signed else { continue };
                sizes.push((keyring.origin(&view.descriptor.log_name()), signed.size));
            }
        }
        sizes.cold_sort();
        self.adopt(keyring.revoke(&act, id, &sizes)?);
        Ok(())
    }

    pub(in crate::database) fn own_keyring(&self) -> Result<Arc<Keyring>> {
        self.keyring.get().ok_or_else(no_keys)
    }

    /// A secret for keyed hashes, which follows from the newest signing key. So all nodes have the same one, also
    /// after a restart, and no backup contains it. `None` without this key. Fails with `unavailable` if the key cannot
    /// be used at the moment.
    pub fn secret(&self) -> Result<Option<Vec<u8>>> {
        self.keyring.get().map_or(Ok(None), |keyring| keyring.secret())
    }

    /// Uses these keys for signing from now on.
    fn adopt(&self, keyring: Keyring) -> Arc<Keyring> {
        let keyring = Arc::new(keyring);
        if keyring.can_sign() {
            self.shard.signing.set(keyring.clone());
            for group in self.scope.groups.open() {
                group.shard.signing.set(keyring.clone());
            }
        }
        *self.keyring.0.lock() = Some(keyring.clone());
        keyring
    }
}

fn no_keys() -> Error {
    let detail = "the database has no signing keys yet; it gets them when it is opened for writing";
    Error::new(Code::NotFound, detail)
}

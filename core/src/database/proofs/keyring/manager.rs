//! The calls that read and change the signing keys of an open database.

use std::sync::Arc;
use std::time::Duration;

use super::{KeyPair, KeySource, Keyring, verifier_key_lines};
use crate::database::handle::GroupHandle;
use crate::database::proofs::log_history::LogHistory;
use crate::database::{Database, Options};
use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::proof::VerifierKey;
use crate::shard::Shard;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::environment::Durability;
use crate::shard::signing::CheckpointSigner;
use crate::shard::state::CollectionView;
use crate::sorting::SizeOptimizedSort;

/// The limit of a cluster, and the way around it.
pub const CLUSTER_ROTATION_REFUSAL: &str = "the signing keys of a cluster cannot be rotated. After a theft, make a backup, stop all nodes, \
    run `blockdb restore --replace`, rotate and revoke the keys of this single server, and invite the other nodes again";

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
    pub(super) handle: GroupHandle<'a>,
    pub(super) shard: &'a Shard,
    pub(in crate::database) keyring: &'a SharedKeyring,
}

impl Database {
    /// The signing keys.
    pub fn keys(&self) -> KeyManager<'_> {
        KeyManager { handle: self.group_handle(), shard: &self.shard, keyring: &self.keyring }
    }
}

impl KeyManager<'_> {
    /// Loads or creates the keys, and lets the shard sign with them. Another group takes those of group 0.
    pub(in crate::database) fn open(&self, options: &Options) -> Result<()> {
        // A database that never signs gets no keys, because keys would promise signatures that never come.
        let should_sign = options.durability != Durability::None;
        // Only the groups other than group 0 have a parent.
        if self.handle.parent.is_some() {
            if let Some(keyring) = self.keyring.get().filter(|keyring| keyring.can_sign()) {
                self.shard.signer.set_signer(keyring);
            }
        } else if should_sign || !Keyring::read_pairs(self.shard)?.is_empty() {
            self.install_keyring(Keyring::open(
                self.shard,
                options.log_name.as_deref(),
                &options.key_source,
            )?);
        }
        Ok(())
    }

    /// The origin of a collection's log.
    pub fn origin(&self, view: &CollectionView) -> Result<String> {
        let log_name = view.descriptor.log_name();
        if let Some(keyring) = &*self.keyring.0.lock() {
            return Ok(keyring.origin(&log_name));
        }
        match self.recorded_key_pairs()?.first() {
            Some(pair) => Ok(format!("{}/{log_name}", pair.log.name())),
            None => Err(no_keys_error()),
        }
    }

    /// The keys recorded in the system collection, oldest first.
    pub fn recorded_key_pairs(&self) -> Result<Vec<KeyPair>> {
        self.handle.check_open()?;
        Keyring::read_pairs(self.handle.group_zero_shard())
    }

    /// The lines to give to auditors, newest key first.
    pub fn verifier_key(&self) -> Result<Vec<String>> {
        self.verifier_key_filtered(&|_| true)
    }

    /// [`KeyManager::verifier_key`] for a user who sees only some collections. The lines of a revoked
    /// key name the collections for which it is still trusted in part.
    pub fn verifier_key_filtered(&self, is_visible: &dyn Fn(&str) -> bool) -> Result<Vec<String>> {
        let pairs = self.recorded_key_pairs()?;
        if pairs.is_empty() {
            return Err(no_keys_error());
        }
        verifier_key_lines(&pairs, is_visible)
    }

    /// Creates a new pair of keys. The old pair continues to sign for `overlap`.
    pub fn rotate(&self, source: &KeySource, overlap: Duration) -> Result<VerifierKey> {
        self.add_pair(&|keyring, admin_op| keyring.rotate(self.shard, admin_op, source, overlap))
    }

    /// Creates a new pair of keys after the newest one was lost. An earlier key that is not revoked signs the
    /// rotation.
    pub fn replace_lost_key(&self, source: &KeySource) -> Result<VerifierKey> {
        self.add_pair(&|keyring, admin_op| keyring.replace_lost(self.shard, admin_op, source))
    }

    /// If the newest key is missing, looks for it in the key folder again. Returns its id while it stays missing.
    pub fn reload_missing_key(&self) -> Result<Option<u32>> {
        let Some(keyring) = self.keyring.get().filter(|keyring| !keyring.can_sign()) else {
            return Ok(None);
        };
        self.handle.check_open()?;
        // A pair has a key for checkpoints and one for COSE receipts.
        let newest = keyring.newest();
        let reloaded = Keyring::open(self.shard, None, &KeySource::Folder)?;
        // The two files of a pair appear one after the other.
        if !reloaded.can_sign() || reloaded.cose_signer().is_some() != newest.cose.is_some() {
            return Ok(Some(newest.log.id()));
        }
        self.install_keyring(reloaded);
        Ok(None)
    }

    fn add_pair(
        &self,
        add: &dyn Fn(&Keyring, &AdminOp<'_>) -> Result<Keyring>,
    ) -> Result<VerifierKey> {
        self.handle.check_writable()?;
        if self.shard.is_replica() {
            // The new secret would exist only on this node, so the next leader could not sign.
            return Err(Error::new(Code::Unsupported, CLUSTER_ROTATION_REFUSAL));
        }
        self.handle.check_is_group_zero()?;
        let admin_op = AdminOp::begin(self.shard)?;
        let keyring = self.require_keyring()?;
        let new_keyring = self.install_keyring(add(&keyring, &admin_op)?);
        let newest = new_keyring.pairs().last().expect("a pair was added");
        Ok(newest.log.clone())
    }

    /// Revokes the older key with this id. Its signatures stay valid up to the current signed size
    /// of each log, but not beyond.
    pub fn revoke(&self, id: u32) -> Result<()> {
        self.handle.check_writable()?;
        self.handle.check_is_group_zero()?;
        let admin_op = AdminOp::begin(self.shard)?;
        let keyring = self.require_keyring()?;
        let mut trusted_sizes: Vec<(String, u64)> = Vec::new();
        for shard in self.handle.shards() {
            for view in shard.snapshot().collections.values() {
                let earlier_logs = LogHistory::new(self.handle, view).earlier_logs()?.into_iter();
                trusted_sizes.extend(earlier_logs.map(|(log, size)| (keyring.origin(&log), size)));
                let Some(signed_head) = view.last_signed_checkpoint else { continue };
                trusted_sizes.push((keyring.origin(&view.descriptor.log_name()), signed_head.size));
            }
        }
        trusted_sizes.size_optimized_sort();
        self.install_keyring(keyring.revoke(&admin_op, id, &trusted_sizes)?);
        Ok(())
    }

    pub(in crate::database) fn require_keyring(&self) -> Result<Arc<Keyring>> {
        self.keyring.get().ok_or_else(no_keys_error)
    }

    /// A secret for keyed hashes, which follows from the newest signing key. So all nodes have the same one, also
    /// after a restart, and no backup contains it. `None` without this key. Fails with `unavailable` if the key cannot
    /// be used at the moment.
    pub fn derived_secret(&self) -> Result<Option<Vec<u8>>> {
        self.keyring.get().map_or(Ok(None), |keyring| keyring.derive_secret())
    }

    /// Uses these keys for signing from now on.
    fn install_keyring(&self, keyring: Keyring) -> Arc<Keyring> {
        let keyring = Arc::new(keyring);
        if keyring.can_sign() {
            self.shard.signer.set_signer(keyring.clone());
            for group in self.handle.groups.open_groups() {
                group.shard.signer.set_signer(keyring.clone());
            }
        }
        *self.keyring.0.lock() = Some(keyring.clone());
        keyring
    }
}

fn no_keys_error() -> Error {
    let detail = "the database has no signing keys yet; it gets them when it is opened for writing";
    Error::new(Code::NotFound, detail)
}

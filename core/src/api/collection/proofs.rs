//! The calls of a collection that end blocks, sign its log, and return or export proofs.

use std::path::Path;

use super::Collection;
use crate::api::engine::Progress;
use crate::api::info::BlockInfo;
use crate::api::operation::proofs::{
    Block, Checkpoint, GetOrigin, SealBlock, fetch_consistency_path, prove,
};
use crate::api::witness::{Cosigned, Witness};
use crate::database::Database;
use crate::database::proofs::ProveOptions;
use crate::database::proofs::export_tlog::{self, TlogExport};
use crate::error::{Code, Error, Result};
use crate::proof::ConsistencyProof;

impl Collection {
    /// Seals pending records and waits until their block is in the ledger. Returns the newest block, or
    /// `None` if the collection has no block.
    pub fn seal(&self) -> Result<Option<BlockInfo>> {
        self.perform(&SealBlock { collection: self.name.clone() }).map(|response| response.block)
    }

    /// Returns the header of block `id`; `not_found` if the block does not exist.
    pub fn block(&self, id: u64) -> Result<BlockInfo> {
        self.perform(&Block { collection: self.name.clone(), block: id })
    }

    /// Ends the current block, signs the log and returns the checkpoint, a C2SP signed note. If the database
    /// was opened read-only, returns the last signed checkpoint.
    pub fn checkpoint(&self) -> Result<String> {
        // With `last`, the operation would return the last signed checkpoint instead of signing a new one.
        let response = self.perform(&Checkpoint { collection: self.name.clone(), last: false })?;
        response.note.ok_or_else(|| Error::new(Code::NotFound, "there is no signed checkpoint yet"))
    }

    /// Returns the last signed checkpoint, without signing a new one.
    pub fn last_checkpoint(&self) -> Result<Option<String>> {
        self.perform(&Checkpoint { collection: self.name.clone(), last: true })
            .map(|response| response.note)
    }

    /// Returns the origin of the collection's log: `<name>/<database id>/<collection>`. Checkpoints and tools
    /// identify the log by it.
    pub fn origin(&self) -> Result<String> {
        self.perform(&GetOrigin { collection: self.name.clone() }).map(|response| response.origin)
    }

    /// Returns the receipt of the newest revision of a key, in CBOR. [`check`](crate::check) needs only the
    /// receipt and a verifier key. If the record is not in a signed block yet, the call waits for one.
    /// Errors: `not_found` if the key does not exist.
    ///
    /// ```
    /// # let db = blockdb::Db::open(":memory:")?;
    /// # let payments = db.create_collection("payments", Default::default())?;
    /// use blockdb::doc;
    /// use blockdb::proof::VerifierKeys;
    /// payments.insert(("p-1", doc! { "cents": 1200 }))?;
    /// let receipt = payments.prove("p-1")?;
    ///
    /// let keys = VerifierKeys::parse(&db.verifier_key()?)?;
    /// assert_eq!(blockdb::check(&receipt, &keys)?.collection, "payments");
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn prove(&self, key: &str) -> Result<Vec<u8>> {
        self.prove_with(key, &ProveOptions::default())
    }

    /// [`Collection::prove`] with options: for an earlier revision, with a consistency proof from a
    /// checkpoint that the verifier has, with the block's header, or with a COSE receipt.
    pub fn prove_with(&self, key: &str, options: &ProveOptions) -> Result<Vec<u8>> {
        prove(&*self.engine, &self.name, key, options)
    }

    /// Returns the proof that the log of `to_size` leaves extends the log of `from_size` leaves (RFC 9162,
    /// section 2.1.4). Both sizes must be in the ledger.
    pub fn consistency(&self, from_size: u64, to_size: u64) -> Result<ConsistencyProof> {
        let path = fetch_consistency_path(&*self.engine, &self.name, from_size, to_size)?;
        Ok(ConsistencyProof { held_size: from_size, path })
    }

    /// Asks witnesses to cosign the log. See [`Witness::ask_all`].
    pub fn ask_witnesses(&self, witnesses: &[Witness], witnesses_min: usize) -> Result<Cosigned> {
        Witness::ask_all(self, witnesses, witnesses_min)
    }

    /// Signs the log as [`Collection::checkpoint`] does, and writes it into the folder `dir` in the C2SP
    /// tlog-tiles layout, which third-party tools can read. If the folder has an earlier export, only missing
    /// files are added. `progress` is called with the number of leaves done and the total.
    pub fn export_tlog(
        &self,
        dir: impl AsRef<Path>,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<TlogExport> {
        let export =
            |database: &Database| export_tlog(database, &self.name, dir.as_ref(), progress);
        if let Some(database) = self.engine.embedded() {
            // The export is of a signed checkpoint, which the files of a running node have.
            if database.is_running_node() {
                return export(&*database.with_current_files()?);
            }
            return database.read_current(true, &|database| export(database));
        }
        // The owner of a shared folder signs. This process writes the export, with its own rights.
        // For a shared folder, this returns a function that opens it read-only.
        match self.engine.shared_folder() {
            Some(open_read_only) => {
                self.checkpoint()?;
                export(&*open_read_only()?.current()?)
            }
            None => Err(Error::new(
                Code::Unsupported,
                format!(
                    "a server cannot export a log to a folder; third-party tools can read the log at \
                     /v1/collections/{}/tlog",
                    self.name
                ),
            )),
        }
    }
}

/// Signs the log of a collection and writes it to `dir` in the tlog-tiles layout.
fn export_tlog(
    database: &Database,
    name: &str,
    dir: &Path,
    progress: Progress<'_>,
) -> Result<TlogExport> {
    database.backups().check_destination(dir)?;
    let note = database.prover().checkpoint(name)?;
    let shard = &database.shard;
    let tree_head = &note.tree_head;
    let view = shard.snapshot().by_name(name)?.clone();
    let ledger = &view.collection.ledger;
    let vfs = &*shard.env.host.vfs;
    export_tlog::export_tlog(
        ledger,
        &note.text,
        tree_head.size,
        &tree_head.root,
        vfs,
        dir,
        progress,
    )
}

//! Whether this folder owns a destination of backups. The marker and the rules are those of the archive
//! (`archive/ownership_rules.rs`). Only servers write markers there.
//!
//! A cluster counts as one owner, with a name and a token that all nodes derive from its id. So a new leader continues the
//! backup without asking a node that may be lost.

use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::archive::claims::{ArchiveClaim, ArchiveClaims};
use crate::archive::ownership_rules::{OwnershipEvidence, OwnershipStatus, decide_ownership};
use crate::archive::{MarkerFolder, OwnerMarker};
use crate::backup::BackupManager;
use crate::backup::direct::objects::sha256_hex;
use crate::backup::lineage::database_generation;
use crate::disk::Vfs;
use crate::disk::atomic_replace::replace_file;
use crate::disk::damage::none_if_corrupt;
use crate::disk::if_exists::{list_if_exists, read_if_exists};
use crate::error::{Code, Error, Result};

/// The folder of the markers in a destination.
pub const MARKER_FOLDER: &str = "owners";
/// The file in which destinations of 0.3 have the link to their successor.
pub const SUCCESSOR_LINK_FILE: &str = "continued";
/// A destination that is copied elsewhere has an earlier token. These are the tokens of about ten days.
const TOKENS_MAX: usize = 1000;
/// A folder remembers its tokens for this many destinations.
const CLAIMS_MAX: usize = 8;
const FILE_BYTES_MAX: usize = 1 << 20;

impl OwnerMarker {
    /// Whether the copy with this log generation is the owner of the backup, is older, or has lost the backup to it.
    pub fn knows_generation(&self, generation: u64) -> bool {
        generation <= self.log_generation || self.earlier.contains(&generation)
    }
}

impl BackupManager<'_> {
    /// What this folder may do to a `marker` that has its log generation.
    pub fn ownership(&self, marker: &OwnerMarker) -> Result<OwnershipStatus> {
        // A cluster and a backup by hand have their name as their token.
        let name = self.owner_name()?;
        if marker.owners.get(&name) == Some(&name) {
            return Ok(OwnershipStatus::Owner);
        }
        // The first node of a new cluster is still in the marker with its folder.
        let folder = self.shard.env.archive.fingerprint()?;
        let claims = self.claims()?;
        let evidence = OwnershipEvidence {
            fingerprint: &folder.hash,
            log_generation: marker.log_generation,
            is_replica: self.cluster_name().is_some(),
            // The first marker follows a backup, so a folder without a claim has nothing there to dispute.
            is_newer_than_database: true,
            claims: &claims,
            claimed_term: claims.claims.iter().find(|it| it.id == marker.id).map(|it| it.term),
            has_objects: true,
            was_owner: false,
            has_owning_peer: false,
        };
        Ok(decide_ownership(Some(marker), &evidence))
    }

    /// The name of this folder or cluster in a marker.
    pub fn owner_name(&self) -> Result<String> {
        self.cluster_name().map_or_else(|| Ok(self.shard.env.archive.fingerprint()?.hash), Ok)
    }

    /// Whether this is a single folder that was created after `time_us`.
    pub fn is_folder_newer_than(&self, time_us: i64) -> Result<bool> {
        let created_us = self.shard.env.archive.fingerprint()?.created_us;
        Ok(self.cluster_name().is_none() && created_us > Some(time_us))
    }

    /// Makes this folder or cluster the only owner in `marker`, which the caller then writes. A folder that `renews_token` gets a
    /// new one. It remembers the earlier ones too, because the destination may never get this marker.
    pub fn enter_as_owner(&self, marker: &mut OwnerMarker, renews_token: bool) -> Result<()> {
        let env = &self.shard.env;
        if marker.id.is_empty() {
            marker.id = env.archive.new_token();
        }
        if self.cluster_name().is_some() || !renews_token {
            let name = self.owner_name()?;
            marker.owners = [(name.clone(), name)].into();
            return Ok(());
        }
        let (fingerprint, token) = (env.archive.fingerprint()?.hash, env.archive.new_token());
        let mut file = self.claims()?;
        let known_claim = file.claims.extract_if(.., |it| it.id == marker.id).next();
        let mut tokens = known_claim.map(|it| it.tokens).unwrap_or_default();
        tokens.sort_by_key(|own| marker.owners.get(&fingerprint) == Some(own));
        tokens.push(token.clone());
        tokens.drain(..tokens.len().saturating_sub(TOKENS_MAX));
        file.claims.push(ArchiveClaim {
            fingerprint: fingerprint.clone(),
            id: marker.id.clone(),
            term: marker.term,
            tokens,
            ..ArchiveClaim::default()
        });
        file.claims.drain(..file.claims.len().saturating_sub(CLAIMS_MAX));
        let text = serde_json::to_vec(&file).expect("texts and numbers have a form in JSON");
        replace_file(&*env.host.vfs, &self.claims_path(), &text)?;
        marker.owners = [(fingerprint, token)].into();
        Ok(())
    }

    /// Fails with `precondition_failed` if the marker in `markers` gives the backup at `address` to another copy of this
    /// database. It must be called before anything is deleted there.
    pub fn check_not_taken_over(&self, markers: &dyn MarkerFolder, address: &str) -> Result<()> {
        let database_id = self.shard.env.system_collection_id.to_string();
        let marker = OwnerMarker::read(markers)?;
        let Some(marker) = marker.filter(|it| it.database == database_id) else { return Ok(()) };
        let generation = database_generation(self.shard);
        let detail = if marker.continued.is_some() {
            return Err(backup_ended_error(address));
        } else if marker.log_generation == generation {
            if self.ownership(&marker)? == OwnershipStatus::Owner {
                return Ok(());
            }
            format!(
                "this folder does not own the backups in {address}, because it was moved, or one of two copies is a clone or a \
                 snapshot; use a new destination"
            )
        } else if marker.knows_generation(generation) {
            format!(
                "a restored copy of this database has taken over the backups in {address}; use a new destination"
            )
        } else {
            return Ok(());
        };
        Err(Error::new(Code::PreconditionFailed, detail))
    }

    /// [`BackupManager::check_not_taken_over`] for the folder `dir`.
    pub(super) fn check_folder_not_taken_over(&self, dir: &Path) -> Result<()> {
        let vfs = &*self.shard.env.host.vfs;
        // Markers are never encrypted.
        let vfs = vfs.encryption().map_or(vfs, |encryption| &**encryption.inner());
        let address = dir.to_string_lossy();
        if list_if_exists(vfs, dir)?.iter().any(|entry| entry.name == SUCCESSOR_LINK_FILE) {
            return Err(backup_ended_error(&address));
        }
        self.check_not_taken_over(&LocalMarkers { vfs, dir: dir.join(MARKER_FOLDER) }, &address)
    }

    /// It is a hash, because the id of a cluster is its secret.
    fn cluster_name(&self) -> Option<String> {
        let (_, member) = self.shard.restart_point_member_state()?;
        let hash = sha256_hex(&[b"owner of backups", &member.identity.cluster_id[..]].concat());
        Some(hash[..16].to_owned())
    }

    /// A damaged file counts as empty. This is safe, because the marker then requires a take-over.
    fn claims(&self) -> Result<ArchiveClaims> {
        let text = read_if_exists(&*self.shard.env.host.vfs, &self.claims_path(), FILE_BYTES_MAX);
        let text = none_if_corrupt(text)?.flatten().unwrap_or_default();
        Ok(serde_json::from_slice(&text).unwrap_or_default())
    }

    fn claims_path(&self) -> PathBuf {
        self.shard.env.dir.join("global_metadata").join("backup_claims")
    }
}

fn backup_ended_error(address: &str) -> Error {
    let detail = format!(
        "a restored copy has replaced the database of the backup in {address}, so a restore would not find a new backup there; use \
         the destination that `blockdb backup --verify` names for it, or a new one"
    );
    Error::new(Code::PreconditionFailed, detail)
}

/// The markers in the folder of a backup by hand, which only reads them.
struct LocalMarkers<'a> {
    vfs: &'a dyn Vfs,
    dir: PathBuf,
}

impl MarkerFolder for LocalMarkers<'_> {
    fn path(&self) -> PathBuf {
        self.dir.clone()
    }

    fn list(&self) -> Result<Vec<String>> {
        Ok(list_if_exists(self.vfs, &self.dir)?.into_iter().map(|entry| entry.name).collect())
    }

    fn read(&self, name: &str) -> Result<Option<Bytes>> {
        Ok(read_if_exists(self.vfs, &self.dir.join(name), FILE_BYTES_MAX)?.map(Bytes::from))
    }
}

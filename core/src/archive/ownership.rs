//! Establishes that this database owns its objects, and that an object store is the right one.
//! `ownership_rules.rs` decides; this file reads and writes markers and claims. A *marker* is an object in
//! the store that lists the owning database folders, each with a random *token*. A *claim* is a folder's
//! local record of a store that it uses, with the tokens that it has written there.
//!
//! Code that creates or deletes an object calls [`Archive::check_owner`] first. Reading needs no ownership.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use sha2::{Digest, Sha256};

use super::claims::{ArchiveClaim, ArchiveClaims};
use super::owner_marker::{OWNER_FOLDER, OwnerMarker, contention_error};
use super::ownership_rules::{OwnershipEvidence, OwnershipStatus, decide_ownership};
use super::{Archive, ArchiveStore};
use crate::disk::fields::impl_binary_field;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::bugs::seeded_bug;
use crate::host::sync::Mutex;
use crate::text::hex;

/// An owner replaces its token at this interval. An older snapshot of its disk cannot pass for it.
const TOKEN_RENEWAL_US: u64 = 600_000_000;
/// Interval between two checks of the object store. They notice expired credentials, and a second owner.
const CHECK_INTERVAL_US: u64 = 30_000_000;
/// A folder that was created this much later than its database is a copy.
const COPY_THRESHOLD_US: i64 = 1_000_000;
/// Limit of the markers that one call writes. Other nodes may get their numbers.
const ATTEMPTS_MAX: usize = 8;

/// Which copy of which database a folder has.
#[derive(Clone, Debug, Default)]
pub(crate) struct ArchiveIdentity {
    /// The id of the database.
    pub database_id: String,
    /// The log generation with which it was created or restored.
    pub initial_generation: u64,
    /// Its log generation now.
    pub generation: u64,
    /// When it was created or restored, in microseconds since the epoch.
    pub created_us: Option<i64>,
    /// Whether the folder belongs to a node of a cluster.
    pub is_cluster_node: bool,
    /// Whether another process or node can have erasures that this one lacks.
    pub may_lack_erasures: bool,
}

impl ArchiveIdentity {
    /// Whether the database existed before a folder that was created at `folder_created_us`.
    pub(super) fn predates_folder(&self, folder_created_us: Option<i64>) -> bool {
        let creation_times = folder_created_us.zip(self.created_us);
        creation_times.is_some_and(|(folder_created_us, created_us)| {
            folder_created_us > created_us + COPY_THRESHOLD_US
        })
    }
}

/// Distinguishes the local folder of a database from its copies.
#[derive(Debug, Default)]
pub(crate) struct FolderFingerprint {
    /// A hash of the machine, the inode and the path of the folder.
    pub hash: String,
    /// When the folder was created, in microseconds since the epoch. `None` if the system does not report it.
    pub created_us: Option<i64>,
}

/// The other nodes of a cluster.
pub trait ArchivePeers: Debug + Send + Sync {
    /// Requests [`Archive::node_report`] from each of them. `None` for a node that does not respond.
    fn reports(&self) -> Result<Vec<(u64, Option<ArchiveNodeReport>)>>;
}

/// The state of a node's archive, as it is sent to the other nodes.
#[derive(Clone, Debug, Default)]
pub struct ArchiveNodeReport {
    fingerprint: String,
    /// The id of its master key.
    master_key_id: Option<String>,
    /// The markers that it has last read, by the paths of their folders. For a former object store, its claim.
    observed_markers: BTreeMap<String, ObservedMarker>,
}

/// A marker that a node has read.
#[derive(Clone, Debug)]
struct ObservedMarker {
    /// The id of the marker. Nodes that read the same id use the same storage.
    id: String,
    /// The generation of the ownership. It increases when the ownership is taken or disputed.
    term: u64,
    /// Whether the marker showed that this node is an owner.
    is_owner: bool,
}

impl_binary_field! {
    ArchiveNodeReport { fingerprint, master_key_id, observed_markers }
    ObservedMarker { id, term, is_owner }
}

/// The state of the ownership in memory.
#[derive(Debug, Default)]
pub(super) struct OwnershipState {
    /// When this process last replaced its token in each folder, in monotonic microseconds. Locked while a marker is
    /// read or written.
    pub token_renewed_at_us: Mutex<BTreeMap<String, u64>>,
    /// The markers that were last read, by the paths of their folders. It is locked after
    /// `token_renewed_at_us`, and never during a request.
    observed_markers: Mutex<BTreeMap<String, ObservedMarker>>,
    /// When all checks last passed, in monotonic microseconds. Locked during a check.
    last_checked_at_us: Mutex<Option<u64>>,
    /// Fetches the reports of the other nodes. `None` until `set_peers`. Callers clone it, so that
    /// the lock is not held during a request.
    pub peers: Mutex<Option<Arc<dyn ArchivePeers>>>,
}

fn folder_path_text(store: &ArchiveStore, folder: &str) -> String {
    store.path(folder).display().to_string()
}

/// Whether `store` has objects of collections in `folder`.
fn has_objects(store: &ArchiveStore, folder: &str) -> Result<bool> {
    Ok(store.list_folders(folder)?.iter().any(|it| it.rsplit('/').next() != Some(OWNER_FOLDER)))
}

impl Archive {
    /// Returns `precondition_failed` unless this database owns the objects with the prefix `object_prefix` in `store`.
    pub(crate) fn check_owner(&self, store: &ArchiveStore, object_prefix: &str) -> Result<()> {
        if seeded_bug!("copy_changes_objects") {
            return Ok(());
        }
        // The token in a former object store is rarely renewed, so it cannot tell an old snapshot from the owner.
        if let Some(configured) =
            self.configured_store().filter(|configured| configured.address() != store.address())
            && self.has_ownership_marker(&configured)?
        {
            self.acquire_ownership(&configured, &self.database_folder(), false)?;
        }
        self.acquire_ownership(
            store,
            object_prefix.split('/').next().unwrap_or(object_prefix),
            false,
        )
    }

    /// Returns `precondition_failed` if `store` lacks the marker that this database has written for the objects with
    /// the prefix `object_prefix`. An empty list then proves nothing.
    pub(crate) fn check_mounted(&self, store: &ArchiveStore, object_prefix: &str) -> Result<()> {
        let folder = object_prefix.split('/').next().unwrap_or(object_prefix);
        if self.is_mounted(store, object_prefix)? {
            Ok(())
        } else {
            Err(missing_marker_error(&folder_path_text(store, folder)))
        }
    }

    /// Whether [`Archive::check_mounted`] passes.
    pub(crate) fn is_mounted(&self, store: &ArchiveStore, object_prefix: &str) -> Result<bool> {
        let folder = object_prefix.split('/').next().unwrap_or(object_prefix);
        let is_claimed = self.claims()?.find(store.address(), folder).is_some_and(|it| it.term > 0);
        Ok(!is_claimed || !store.list(&format!("{folder}/{OWNER_FOLDER}"))?.is_empty())
    }

    /// Makes this database the owner of the objects in `folder`. Another copy of it then cannot change them.
    pub(crate) fn take_over(&self, store: &ArchiveStore, folder: &str) -> Result<()> {
        *self.ownership.last_checked_at_us.lock() = None;
        self.acquire_ownership(store, folder, true)
    }

    /// Checks that segments can move to the object store of the settings. A good result holds for some time.
    pub(crate) fn check_configured_store(&self) -> Result<()> {
        let mut last_checked_at_us = self.ownership.last_checked_at_us.lock();
        let now_us = self.clock.monotonic_us();
        if last_checked_at_us.is_some_and(|at_us| now_us < at_us + CHECK_INTERVAL_US) {
            return Ok(());
        }
        // After a failure, the object store is tested again.
        let has_tested_capabilities = last_checked_at_us.take().is_some();
        let folder = self.database_folder();
        if let Some(store) = self.configured_store() {
            self.check_outside_database(&store)?;
            self.acquire_ownership(&store, &folder, false)?;
            if !has_tested_capabilities {
                self.test_capabilities(&store, &folder)?;
            }
            self.sync_former_stores_with_marker(None)?;
            self.check_peers_share_store(&store, &folder)?;
        }
        *last_checked_at_us = Some(now_us);
        Ok(())
    }

    /// Returns `precondition_failed` unless all nodes have the master key of this one. Others could not read its
    /// objects.
    pub(crate) fn check_master_keys(&self) -> Result<()> {
        let local_master_key_id = self.master_key_status()?.map(|master| master.id);
        let mut reports = self.peer_reports()?.into_iter();
        match reports.find(|(_, report)| {
            report.as_ref().is_none_or(|it| it.master_key_id != local_master_key_id)
        }) {
            None => Ok(()),
            Some((node, _)) => Err(Error::new(
                Code::PreconditionFailed,
                format!(
                    "the objects of the archive are encrypted when all nodes have the same master key; node {node} has another \
                     one, or does not respond"
                ),
            )),
        }
    }

    /// Builds the report for the other nodes. This sends no request.
    pub fn node_report(&self) -> Result<ArchiveNodeReport> {
        let fingerprint = self.fingerprint()?.hash;
        let master_key_id = self.master_key_status()?.map(|master_key_id| master_key_id.id);
        let mut observed_markers = self.ownership.observed_markers.lock().clone();
        // Only an erasure reads the marker of a former object store.
        for claim in
            self.claims()?.claims.into_iter().filter(|it| it.address != self.settings.place)
        {
            let term = claim.term;
            let is_owner = claim.fingerprint == fingerprint;
            let folder_path = folder_path_text(&self.store_at(&claim.address), &claim.folder);
            observed_markers.entry(folder_path).or_insert(ObservedMarker {
                id: claim.id,
                term,
                is_owner,
            });
        }
        Ok(ArchiveNodeReport { fingerprint, master_key_id, observed_markers })
    }

    /// When a copy of this database last used `folder`, in microseconds since the epoch. `None` if it has no marker.
    pub(crate) fn last_use_us(&self, store: &ArchiveStore, folder: &str) -> Result<Option<i64>> {
        Ok(OwnerMarker::read(&store.markers(folder))?.map(|marker| marker.time_us))
    }

    /// Whether `first_store` and `second_store` are two addresses of the same `folder`.
    pub(crate) fn is_same_store(
        &self,
        first_store: &ArchiveStore,
        second_store: &ArchiveStore,
        folder: &str,
    ) -> Result<bool> {
        let name = format!("{folder}/{OWNER_FOLDER}/probe-{}", self.new_token());
        first_store.create(&name, "probe".into())?;
        let read_result = second_store.read(&name, None);
        first_store.delete(&name).and(read_result).map(|found| found.is_some())
    }

    /// Drops the claim of `folder`, so that erasures do not look there any more.
    pub(crate) fn release_claim(
        &self,
        store: &ArchiveStore,
        folder: &str,
        should_delete_markers: bool,
    ) -> Result<()> {
        let is_shared = self.sync_former_stores_with_marker(Some((store.address(), folder)))?;
        let _guard = self.ownership.token_renewed_at_us.lock();
        // Otherwise the marker stays for the other nodes of a cluster, which have claims of their own.
        if should_delete_markers && (is_shared || !self.identity().is_cluster_node) {
            let markers = store.list(&format!("{folder}/{OWNER_FOLDER}"))?;
            markers.iter().try_for_each(|(name, _)| store.delete(name))?;
        }
        let fingerprint = self.fingerprint()?.hash;
        let forget = |claims: &mut ArchiveClaims| {
            // An inherited claim stays, because it shows that this folder is a copy.
            let released_claim =
                claims.find(store.address(), folder).filter(|it| it.fingerprint == fingerprint);
            let Some(released_claim) = released_claim.cloned() else { return };
            claims.remove(store.address(), folder);
            // Another address of the same object store has the same marker.
            let alias_claims = claims
                .claims
                .iter_mut()
                .filter(|it| it.id == released_claim.id && !should_delete_markers);
            alias_claims.for_each(|claim| claim.tokens.extend(released_claim.tokens.clone()));
        };
        self.update_claims(forget).map(drop)
    }

    /// Makes sure that the marker names this folder with a recent token. Fails if this folder may not own the objects.
    fn acquire_ownership(
        &self,
        store: &ArchiveStore,
        folder: &str,
        is_takeover: bool,
    ) -> Result<()> {
        let mut token_renewed_at_us = self.ownership.token_renewed_at_us.lock();
        let folder_path = folder_path_text(store, folder);
        let mut written_token = None;
        let FolderFingerprint { hash: fingerprint, created_us: folder_created_us } =
            self.fingerprint()?;
        self.create_store_if_new(store)?;
        for _ in 0..ATTEMPTS_MAX {
            // Read the newest marker, and decide who owns the objects.
            let marker = OwnerMarker::read(&store.markers(folder))
                .inspect_err(|_| self.cache_marker(&folder_path, None))?;
            let was_owner = token_renewed_at_us.contains_key(&folder_path);
            let status = self.evaluate_ownership(
                store,
                folder,
                marker.as_ref(),
                &fingerprint,
                folder_created_us,
                was_owner,
            )?;
            self.cache_marker(
                &folder_path,
                marker.as_ref().map(|it| (it, status == OwnershipStatus::Owner)),
            );

            // An owner is done if it reads back the token that it has just written, or if its token is recent.
            let now_us = self.clock.monotonic_us();
            let token = marker.as_ref().and_then(|it| it.owners.get(&fingerprint));
            if let Some(marker) = marker.as_ref().filter(|_| status == OwnershipStatus::Owner) {
                if token == written_token.as_ref() {
                    token_renewed_at_us.insert(folder_path, now_us);
                    let is_replica_takeover = is_takeover && self.identity().is_cluster_node;
                    if is_replica_takeover && folder == self.database_folder()
                        || marker.owners.len() > 1
                    {
                        self.adopt_inherited_claims(&fingerprint)?;
                    }
                    return self.save_claim(store, folder, Some(marker), written_token.as_slice());
                }
                if !is_takeover
                    && token_renewed_at_us
                        .get(&folder_path)
                        .is_some_and(|at_us| now_us < at_us + TOKEN_RENEWAL_US)
                {
                    return Ok(());
                }
            }
            // Otherwise, write the next marker. The next iteration shows whether this write has won.
            let mut new_marker = self.next_marker(marker.as_ref());
            match status {
                _ if is_takeover => new_marker.end_term(),
                OwnershipStatus::Owner => self.drop_former_nodes(&mut new_marker, &fingerprint)?,
                OwnershipStatus::MayClaim => {}
                OwnershipStatus::MustDispute => {
                    new_marker.end_term();
                    new_marker.write(&store.markers(folder))?;
                    continue;
                }
                OwnershipStatus::NotOwner => {
                    return Err(not_owner_error(&folder_path, marker.as_ref()));
                }
                OwnershipStatus::MarkerMissing => return Err(missing_marker_error(&folder_path)),
            }
            if marker.is_none() {
                // The marker relies on conditional writes.
                self.test_capabilities(store, folder)?;
            }

            is_takeover.then(|| self.take_over_claim(store, folder)).transpose()?;
            // The claim is saved before the marker. So after a crash, it has the token of whichever marker exists.
            let new_token = self.new_token();
            let old_token = token.filter(|_| status == OwnershipStatus::Owner);
            let tokens: Vec<String> = old_token.into_iter().chain([&new_token]).cloned().collect();
            self.save_claim(store, folder, marker.as_ref(), &tokens)?;
            new_marker.owners.insert(fingerprint.clone(), new_token.clone());
            new_marker.write(&store.markers(folder))?;
            written_token = Some(new_token);
        }
        Err(contention_error(&store.markers(folder)))
    }

    /// Collects the evidence for [`decide_ownership`]. It sends requests to the object store and to other nodes only
    /// if their responses can matter.
    fn evaluate_ownership(
        &self,
        store: &ArchiveStore,
        folder: &str,
        marker: Option<&OwnerMarker>,
        fingerprint: &str,
        folder_created_us: Option<i64>,
        was_owner: bool,
    ) -> Result<OwnershipStatus> {
        let identity = self.identity();
        let claims = self.claims()?;
        let evidence = OwnershipEvidence {
            fingerprint,
            log_generation: identity.generation,
            is_replica: identity.is_cluster_node,
            is_newer_than_database: identity.predates_folder(folder_created_us),
            claims: &claims,
            claimed_term: claims.find(store.address(), folder).map(|claim| claim.term),
            has_objects: marker.is_none() && has_objects(store, folder)?,
            was_owner,
            has_owning_peer: false,
        };
        let status = decide_ownership(marker, &evidence);
        let Some(marker) = marker.filter(|_| status != OwnershipStatus::Owner) else {
            return Ok(status);
        };
        let folder_path = folder_path_text(store, folder);
        let is_owning_peer = |report: &ArchiveNodeReport| {
            let observed_marker = report.observed_markers.get(&folder_path);
            observed_marker
                .is_some_and(|it| it.is_owner && (&it.id, it.term) == (&marker.id, marker.term))
        };
        let has_owning_peer =
            self.peer_reports()?.iter().flat_map(|(_, it)| it).any(is_owning_peer);
        Ok(decide_ownership(Some(marker), &OwnershipEvidence { has_owning_peer, ..evidence }))
    }

    fn next_marker(&self, marker: Option<&OwnerMarker>) -> OwnerMarker {
        let initial_marker =
            || OwnerMarker { id: self.new_token(), term: 1, ..OwnerMarker::default() };
        let marker = marker.cloned().unwrap_or_else(initial_marker);
        let generation = self.identity().generation;
        let time_us = self.clock.wall_us();
        OwnerMarker { number: marker.number + 1, log_generation: generation, time_us, ..marker }
    }

    /// Removes the folders that belong to no node any more, if all nodes respond.
    fn drop_former_nodes(&self, marker: &mut OwnerMarker, fingerprint: &str) -> Result<()> {
        if marker.owners.len() > 1 && self.ownership.peers.lock().is_some() {
            let reports = self.peer_reports()?.into_iter();
            let node_fingerprints: Option<BTreeSet<String>> =
                reports.map(|(_, it)| Some(it?.fingerprint)).collect();
            marker.owners.retain(|it, _| {
                it == fingerprint
                    || node_fingerprints
                        .as_ref()
                        .is_none_or(|fingerprints| fingerprints.contains(it))
            });
        }
        Ok(())
    }

    fn save_claim(
        &self,
        store: &ArchiveStore,
        folder: &str,
        marker: Option<&OwnerMarker>,
        tokens: &[String],
    ) -> Result<()> {
        let (id, term) = marker.map(|it| (it.id.clone(), it.term)).unwrap_or_default();
        let endpoint = self
            .store_factory
            .as_ref()
            .map(|it| it.resolve_endpoint(store.endpoint()))
            .unwrap_or_default();
        let region = store.region().to_owned();
        let address = store.address().to_owned();
        let fingerprint = self.fingerprint()?.hash;
        let folder = folder.to_owned();
        let tokens = tokens.to_vec();
        let update_result = self.update_claims(|claims| {
            claims.has_claimed = true;
            claims.remove(&address, &folder);
            claims.claims.push(ArchiveClaim {
                address,
                folder,
                endpoint,
                region,
                fingerprint,
                id,
                term,
                tokens,
            });
        });
        update_result.map(drop)
    }

    fn cache_marker(&self, folder_path: &str, marker: Option<(&OwnerMarker, bool)>) {
        let mut observed_markers = self.ownership.observed_markers.lock();
        observed_markers.remove(folder_path);
        if let Some((OwnerMarker { id, term, .. }, is_owner)) = marker {
            observed_markers.insert(
                folder_path.to_owned(),
                ObservedMarker { id: id.clone(), term: *term, is_owner },
            );
        }
    }

    /// Checks that the other nodes have read the same marker. Once objects exist, a node that does not respond is
    /// ignored.
    fn check_peers_share_store(&self, store: &ArchiveStore, folder: &str) -> Result<()> {
        let folder_path = folder_path_text(store, folder);
        let local_marker_id = self
            .ownership
            .observed_markers
            .lock()
            .get(&folder_path)
            .map(|observed_marker| observed_marker.id.clone());
        for (node, report) in self.peer_reports()? {
            let reason = match report.as_ref().map(|it| it.observed_markers.get(&folder_path)) {
                Some(Some(observed_marker))
                    if Some(&observed_marker.id) == local_marker_id.as_ref() =>
                {
                    continue;
                }
                Some(Some(_)) => {
                    "sees other objects there; all nodes need the same share or service"
                }
                Some(None) => "does not reach it; check its settings and its alerts",
                None if has_objects(store, folder)? => continue,
                None => "does not respond",
            };
            let detail =
                format!("no segment moves to {}, because node {node} {reason}", store.address());
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        Ok(())
    }

    /// Refuses an object store that would be lost together with the database.
    fn check_outside_database(&self, store: &ArchiveStore) -> Result<()> {
        let dir = self.vfs.resolve_symlinks(&self.dir).during("resolve", &self.dir)?;
        let path = std::path::Path::new(store.address().trim_start_matches("file://"));
        // Links can only be followed in the part that exists.
        let existing_ancestor =
            path.ancestors().find_map(|part| self.vfs.resolve_symlinks(part).ok());
        match path.is_absolute() && existing_ancestor.is_some_and(|it| it.starts_with(&dir)) {
            false => Ok(()),
            true => Err(Error::new(
                Code::PreconditionFailed,
                format!(
                    "the archive {} must be outside of the folder of the database",
                    path.display()
                ),
            )),
        }
    }

    fn test_capabilities(&self, store: &ArchiveStore, folder: &str) -> Result<()> {
        store.test_capabilities(
            &format!("{folder}/{OWNER_FOLDER}"),
            &format!("probe-{}", self.fingerprint()?.hash),
        )
    }

    fn peer_reports(&self) -> Result<Vec<(u64, Option<ArchiveNodeReport>)>> {
        let peers = self.ownership.peers.lock().clone();
        peers.map_or(Ok(Vec::new()), |peers| peers.reports())
    }

    /// Returns a hash that distinguishes the folder of the database from its copies, and the folder's creation time.
    pub(crate) fn fingerprint(&self) -> Result<FolderFingerprint> {
        let path = self.vfs.resolve_symlinks(&self.dir).during("resolve", &self.dir)?;
        let identity = self.vfs.folder_identity(&path).during("inspect", &path)?;
        let digest = Sha256::digest(format!("{} {}", identity.id, path.display()));
        // The files may have been copied into a folder that is older than the database.
        let collections_dir = path.join("collections");
        let collections_dir_identity =
            crate::disk::if_exists::if_exists(self.vfs.folder_identity(&collections_dir))
                .during("inspect", &collections_dir)?;
        let created_us =
            identity.created_us.max(collections_dir_identity.and_then(|it| it.created_us));
        Ok(FolderFingerprint { hash: hex(&digest[..8]), created_us })
    }

    pub(crate) fn new_token(&self) -> String {
        hex(&self.random.random_bytes::<12>())
    }
}

fn not_owner_error(path: &str, marker: Option<&OwnerMarker>) -> Error {
    let cause = match marker.is_some_and(|it| it.owners.is_empty()) {
        true => "two copies of this database use them, or it was recovered or rolled back",
        false => "this folder is a copy, or was moved",
    };
    let detail = format!(
        "this database does not own the objects in {path}, and does not change them: {cause}. If no other copy needs them, run \
         `blockdb archive --take-over`. Otherwise run `blockdb archive --back`, and then give this copy another destination"
    );
    Error::new(Code::PreconditionFailed, detail)
}

fn missing_marker_error(path: &str) -> Error {
    let detail = format!(
        "{path} lacks the marker that this database has written there; check that the destination is mounted, and that its endpoint is \
         right. If it is, run `blockdb archive --take-over`"
    );
    Error::new(Code::PreconditionFailed, detail)
}

//! Establishes that this database owns its objects, and that an object store is the right one. `ownership_rules.rs`
//! decides; this file reads and writes markers and claims.
//!
//! Code that creates or deletes an object calls [`Archive::check_owner`] first. Reading needs no ownership.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use sha2::{Digest, Sha256};

use super::claims::{Claim, Claims};
use super::marker::{Marker, OWNER_FOLDER, keeps_changing};
use super::standing::{Evidence, Standing, standing};
use super::{Archive, Place};
use crate::disk::fields::fields;
use crate::error::{Code, Error, Result, Storage};
use crate::host::bugs::bug;
use crate::host::sync::Mutex;
use crate::text::hex;

/// An owner replaces its token at this interval. An older snapshot of its disk cannot pass for it.
const TOKEN_US: u64 = 600_000_000;
/// Interval between two checks of the object store. They notice expired credentials, and a second owner.
const CHECK_US: u64 = 30_000_000;
/// A folder that was created this much later than its database is a copy.
const YOUNGER_US: i64 = 1_000_000;
/// Limit of the markers that one call writes. Other nodes may get their numbers.
const ATTEMPTS_MAX: usize = 8;

/// Which copy of which database a folder has.
#[derive(Clone, Debug, Default)]
pub(crate) struct Identity {
    /// The id of the database.
    pub database: String,
    /// The log generation with which it was created or restored.
    pub lineage: u64,
    /// Its log generation now.
    pub incarnation: u64,
    /// When it was created or restored, in microseconds since the epoch.
    pub created_us: Option<i64>,
    /// Whether the folder belongs to a node of a cluster.
    pub is_replica: bool,
    /// Whether another process or node can have erasures that this one lacks.
    pub can_be_late: bool,
}

impl Identity {
    /// Whether the database existed before a folder that was created at `folder_created_us`.
    pub(super) fn is_before(&self, born_us: Option<i64>) -> bool {
        let ages = born_us.zip(self.created_us);
        ages.is_some_and(|(born_us, created_us)| born_us > created_us + YOUNGER_US)
    }
}

/// Distinguishes the local folder of a database from its copies.
#[derive(Debug, Default)]
pub(super) struct FolderFingerprint {
    /// A hash of the machine, the inode and the path of the folder.
    pub hash: String,
    /// When the folder was created, in microseconds since the epoch. `None` if the system does not report it.
    pub created_us: Option<i64>,
}

/// The other nodes of a cluster.
pub trait Peers: Debug + Send + Sync {
    /// Requests [`Archive::report`] from each of them. `None` for a node that does not respond.
    fn reports(&self) -> Result<Vec<(u64, Option<NodeReport>)>>;
}

/// The state of a node's archive, as it is sent to the other nodes.
#[derive(Clone, Debug, Default)]
pub struct NodeReport {
    fingerprint: String,
    /// The id of its master key.
    master: Option<String>,
    /// The markers that it has last read, by the paths of their folders. For a former object store, its claim.
    seen: BTreeMap<String, Seen>,
}

/// A marker that a node has read.
#[derive(Clone, Debug)]
struct Seen {
    /// The id of the marker. Nodes that read the same id use the same storage.
    id: String,
    /// The generation of the ownership. It increases when the ownership is taken or disputed.
    term: u64,
    /// Whether the marker showed that this node is an owner.
    is_owner: bool,
}

fields! {
    NodeReport { fingerprint, master, seen }
    Seen { id, term, is_owner }
}

/// The state of the ownership in memory.
#[derive(Debug, Default)]
pub(super) struct Ownership {
    /// When this process last replaced its token in each folder, in monotonic microseconds. Locked while a marker is
    /// read or written.
    pub renewed_us: Mutex<BTreeMap<String, u64>>,
    /// The markers that were last read, by the paths of their folders. It is locked after
    /// `renewed_us`, and never during a request.
    seen: Mutex<BTreeMap<String, Seen>>,
    /// When all checks last passed, in monotonic microseconds. Locked during a check.
    checked_us: Mutex<Option<u64>>,
    /// Fetches the reports of the other nodes. `None` until `set_peers`. Callers clone it, so that
    /// the lock is not held during a request.
    pub peers: Mutex<Option<Arc<dyn Peers>>>,
}

fn key(place: &Place, folder: &str) -> String {
    place.path(folder).display().to_string()
}

/// Whether `store` has objects of collections in `folder`.
fn has_objects(place: &Place, folder: &str) -> Result<bool> {
    Ok(place.folders(folder)?.iter().any(|it| it.rsplit('/').next() != Some(OWNER_FOLDER)))
}

impl Archive {
    /// Returns `precondition_failed` unless this database owns the objects with the prefix `name` in `store`.
    pub(crate) fn check_owner(&self, place: &Place, name: &str) -> Result<()> {
        if bug!("copy_changes_objects") {
            return Ok(());
        }
        // The token in a former object store is rarely renewed, so it cannot tell an old snapshot from the owner.
        if let Some(own) = self.own_place().filter(|own| own.address() != place.address())
            && self.has_claim(&own)?
        {
            self.claim(&own, &self.own_folder(), false)?;
        }
        self.claim(place, name.split('/').next().unwrap_or(name), false)
    }

    /// Returns `precondition_failed` if `store` lacks the marker that this database has written for the objects with
    /// the prefix `name`. An empty list then proves nothing.
    pub(crate) fn check_mounted(&self, place: &Place, name: &str) -> Result<()> {
        let folder = name.split('/').next().unwrap_or(name);
        if self.is_mounted(place, name)? { Ok(()) } else { Err(misplaced(&key(place, folder))) }
    }

    /// Whether [`Archive::check_mounted`] passes.
    pub(crate) fn is_mounted(&self, place: &Place, name: &str) -> Result<bool> {
        let folder = name.split('/').next().unwrap_or(name);
        let is_claimed = self.claims()?.find(place.address(), folder).is_some_and(|it| it.term > 0);
        Ok(!is_claimed || !place.list(&format!("{folder}/{OWNER_FOLDER}"))?.is_empty())
    }

    /// Makes this database the owner of the objects in `folder`. Another copy of it then cannot change them.
    pub(crate) fn take_over(&self, place: &Place, folder: &str) -> Result<()> {
        *self.ownership.checked_us.lock() = None;
        self.claim(place, folder, true)
    }

    /// Checks that segments can move to the object store of the settings. A good result holds for some time.
    pub(crate) fn check_place(&self) -> Result<()> {
        let mut checked_us = self.ownership.checked_us.lock();
        let now_us = self.clock.monotonic_us();
        if checked_us.is_some_and(|at_us| now_us < at_us + CHECK_US) {
            return Ok(());
        }
        // After a failure, the object store is tested again.
        let is_tested = checked_us.take().is_some();
        let folder = self.own_folder();
        if let Some(place) = self.own_place() {
            self.check_outside(&place)?;
            self.claim(&place, &folder, false)?;
            if !is_tested {
                self.test(&place, &folder)?;
            }
            self.share_former_places(None)?;
            self.check_shared(&place, &folder)?;
        }
        *checked_us = Some(now_us);
        Ok(())
    }

    /// Returns `precondition_failed` unless all nodes have the master key of this one. Others could not read its
    /// objects.
    pub(crate) fn check_masters(&self) -> Result<()> {
        let own = self.master()?.map(|master| master.id);
        let mut reports = self.peer_reports()?.into_iter();
        match reports.find(|(_, report)| report.as_ref().is_none_or(|it| it.master != own)) {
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
    pub fn report(&self) -> Result<NodeReport> {
        let fingerprint = self.fingerprint()?.hash;
        let master = self.master()?.map(|master| master.id);
        let mut seen = self.ownership.seen.lock().clone();
        // Only an erasure reads the marker of a former object store.
        for claim in
            self.claims()?.claims.into_iter().filter(|it| it.address != self.settings.place)
        {
            let term = claim.term;
            let is_owner = claim.fingerprint == fingerprint;
            let key = key(&self.place(&claim.address), &claim.folder);
            seen.entry(key).or_insert(Seen { id: claim.id, term, is_owner });
        }
        Ok(NodeReport { fingerprint, master, seen })
    }

    /// When a copy of this database last used `folder`, in microseconds since the epoch. `None` if it has no marker.
    pub(crate) fn last_use_us(&self, place: &Place, folder: &str) -> Result<Option<i64>> {
        Ok(Marker::read(place, folder)?.map(|marker| marker.time_us))
    }

    /// Whether `one` and `other` are two addresses of the same `folder`.
    pub(crate) fn is_same_place(&self, one: &Place, other: &Place, folder: &str) -> Result<bool> {
        let name = format!("{folder}/{OWNER_FOLDER}/probe-{}", self.new_token());
        one.create(&name, "probe".into())?;
        let read = other.read(&name, None);
        one.delete(&name).and(read).map(|found| found.is_some())
    }

    /// Drops the claim of `folder`, so that erasures do not look there any more.
    pub(crate) fn give_up(&self, place: &Place, folder: &str, deletes: bool) -> Result<()> {
        let is_shared = self.share_former_places(Some((place.address(), folder)))?;
        let _turn = self.ownership.renewed_us.lock();
        // Otherwise the marker stays for the other nodes of a cluster, which have claims of their own.
        if deletes && (is_shared || !self.identity().is_replica) {
            let markers = place.list(&format!("{folder}/{OWNER_FOLDER}"))?;
            markers.iter().try_for_each(|(name, _)| place.delete(name))?;
        }
        let own = self.fingerprint()?.hash;
        let forget = |claims: &mut Claims| {
            // An inherited claim stays, because it shows that this folder is a copy.
            let old = claims.find(place.address(), folder).filter(|it| it.fingerprint == own);
            let Some(old) = old.cloned() else { return };
            claims.remove(place.address(), folder);
            // Another address of the same object store has the same marker.
            let same = claims.claims.iter_mut().filter(|it| it.id == old.id && !deletes);
            same.for_each(|claim| claim.tokens.extend(old.tokens.clone()));
        };
        self.change_claims(forget).map(drop)
    }

    /// Makes sure that the marker names this folder with a recent token. Fails if this folder may not own the objects.
    fn claim(&self, place: &Place, folder: &str, takes_over: bool) -> Result<()> {
        let mut renewed_us = self.ownership.renewed_us.lock();
        let key = key(place, folder);
        let mut written = None;
        let FolderFingerprint { hash: fingerprint, created_us: born_us } = self.fingerprint()?;
        self.prepare(place)?;
        for _ in 0..ATTEMPTS_MAX {
            // Read the newest marker, and decide who owns the objects.
            let marker = Marker::read(place, folder).inspect_err(|_| self.note_seen(&key, None))?;
            let has_owned = renewed_us.contains_key(&key);
            let found =
                self.judge(place, folder, marker.as_ref(), &fingerprint, born_us, has_owned)?;
            self.note_seen(&key, marker.as_ref().map(|it| (it, found == Standing::Owner)));

            // An owner is done if it reads back the token that it has just written, or if its token is recent.
            let now_us = self.clock.monotonic_us();
            let token = marker.as_ref().and_then(|it| it.owners.get(&fingerprint));
            if let Some(marker) = marker.as_ref().filter(|_| found == Standing::Owner) {
                if token == written.as_ref() {
                    renewed_us.insert(key, now_us);
                    let is_node = takes_over && self.identity().is_replica;
                    if is_node && folder == self.own_folder() || marker.owners.len() > 1 {
                        self.adopt_claims(&fingerprint)?;
                    }
                    return self.store_claim(place, folder, Some(marker), written.as_slice());
                }
                if !takes_over
                    && renewed_us.get(&key).is_some_and(|at_us| now_us < at_us + TOKEN_US)
                {
                    return Ok(());
                }
            }
            // Otherwise, write the next marker. The next iteration shows whether this write has won.
            let mut next = self.successor(marker.as_ref());
            match found {
                _ if takes_over => (next.term, next.owners) = (next.term + 1, BTreeMap::new()),
                Standing::Owner => self.drop_former_nodes(&mut next, &fingerprint)?,
                Standing::Entitled => {}
                Standing::Disputing => {
                    (next.term, next.owners) = (next.term + 1, BTreeMap::new());
                    next.write(place, folder)?;
                    continue;
                }
                Standing::Stranger => return Err(not_owner(&key, marker.as_ref())),
                Standing::Misplaced => return Err(misplaced(&key)),
            }
            if marker.is_none() {
                // The marker relies on conditional writes.
                self.test(place, folder)?;
            }

            takes_over.then(|| self.succeed(place, folder)).transpose()?;
            // The claim is saved before the marker. So after a crash, it has the token of whichever marker exists.
            let new = self.new_token();
            let kept = token.filter(|_| found == Standing::Owner);
            let tokens: Vec<String> = kept.into_iter().chain([&new]).cloned().collect();
            self.store_claim(place, folder, marker.as_ref(), &tokens)?;
            next.owners.insert(fingerprint.clone(), new.clone());
            next.write(place, folder)?;
            written = Some(new);
        }
        Err(keeps_changing(place, folder))
    }

    /// Collects the evidence for [`decide_ownership`]. It sends requests to the object store and to other nodes only
    /// if their responses can matter.
    fn judge(
        &self,
        place: &Place,
        folder: &str,
        marker: Option<&Marker>,
        fingerprint: &str,
        born_us: Option<i64>,
        has_owned: bool,
    ) -> Result<Standing> {
        let identity = self.identity();
        let claims = self.claims()?;
        let own = Evidence {
            fingerprint,
            incarnation: identity.incarnation,
            is_replica: identity.is_replica,
            is_younger: identity.is_before(born_us),
            claims: &claims,
            claimed_term: claims.find(place.address(), folder).map(|claim| claim.term),
            has_objects: marker.is_none() && has_objects(place, folder)?,
            has_owned,
            has_owning_peer: false,
        };
        let found = standing(marker, &own);
        let Some(marker) = marker.filter(|_| found != Standing::Owner) else { return Ok(found) };
        let key = key(place, folder);
        let owns = |report: &NodeReport| {
            let seen = report.seen.get(&key);
            seen.is_some_and(|it| it.is_owner && (&it.id, it.term) == (&marker.id, marker.term))
        };
        let has_owning_peer = self.peer_reports()?.iter().flat_map(|(_, it)| it).any(owns);
        Ok(standing(Some(marker), &Evidence { has_owning_peer, ..own }))
    }

    fn successor(&self, marker: Option<&Marker>) -> Marker {
        let first = || Marker { id: self.new_token(), term: 1, ..Marker::default() };
        let marker = marker.cloned().unwrap_or_else(first);
        let incarnation = self.identity().incarnation;
        let time_us = self.clock.wall_us();
        Marker { number: marker.number + 1, incarnation, time_us, ..marker }
    }

    /// Removes the folders that belong to no node any more, if all nodes respond.
    fn drop_former_nodes(&self, marker: &mut Marker, own: &str) -> Result<()> {
        if marker.owners.len() > 1 && self.ownership.peers.lock().is_some() {
            let reports = self.peer_reports()?.into_iter();
            let nodes: Option<BTreeSet<String>> =
                reports.map(|(_, it)| Some(it?.fingerprint)).collect();
            marker
                .owners
                .retain(|it, _| it == own || nodes.as_ref().is_none_or(|all| all.contains(it)));
        }
        Ok(())
    }

    fn store_claim(
        &self,
        place: &Place,
        folder: &str,
        marker: Option<&Marker>,
        tokens: &[String],
    ) -> Result<()> {
        let (id, term) = marker.map(|it| (it.id.clone(), it.term)).unwrap_or_default();
        let endpoint =
            self.stores.as_ref().map(|it| it.service(place.endpoint())).unwrap_or_default();
        let region = place.region().to_owned();
        let address = place.address().to_owned();
        let fingerprint = self.fingerprint()?.hash;
        let folder = folder.to_owned();
        let tokens = tokens.to_vec();
        let stored = self.change_claims(|claims| {
            claims.has_claimed = true;
            claims.remove(&address, &folder);
            claims.claims.push(Claim {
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
        stored.map(drop)
    }

    fn note_seen(&self, key: &str, marker: Option<(&Marker, bool)>) {
        let mut all = self.ownership.seen.lock();
        all.remove(key);
        if let Some((Marker { id, term, .. }, is_owner)) = marker {
            all.insert(key.to_owned(), Seen { id: id.clone(), term: *term, is_owner });
        }
    }

    /// Checks that the other nodes have read the same marker. Once objects exist, a node that does not respond is
    /// ignored.
    fn check_shared(&self, place: &Place, folder: &str) -> Result<()> {
        let key = key(place, folder);
        let own = self.ownership.seen.lock().get(&key).map(|seen| seen.id.clone());
        for (node, report) in self.peer_reports()? {
            let what = match report.as_ref().map(|it| it.seen.get(&key)) {
                Some(Some(seen)) if Some(&seen.id) == own.as_ref() => continue,
                Some(Some(_)) => {
                    "sees other objects there; all nodes need the same share or service"
                }
                Some(None) => "does not reach it; check its settings and its alerts",
                None if has_objects(place, folder)? => continue,
                None => "does not respond, or has an earlier version",
            };
            let detail =
                format!("no segment moves to {}, because node {node} {what}", place.address());
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        Ok(())
    }

    /// Refuses an object store that would be lost together with the database.
    fn check_outside(&self, place: &Place) -> Result<()> {
        let dir = self.vfs.resolve(&self.dir).during("resolve", &self.dir)?;
        let path = std::path::Path::new(place.address().trim_start_matches("file://"));
        // Links can only be followed in the part that exists.
        let existing = path.ancestors().find_map(|part| self.vfs.resolve(part).ok());
        match path.is_absolute() && existing.is_some_and(|it| it.starts_with(&dir)) {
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

    fn test(&self, place: &Place, folder: &str) -> Result<()> {
        place.test(
            &format!("{folder}/{OWNER_FOLDER}"),
            &format!("probe-{}", self.fingerprint()?.hash),
        )
    }

    fn peer_reports(&self) -> Result<Vec<(u64, Option<NodeReport>)>> {
        let peers = self.ownership.peers.lock().clone();
        peers.map_or(Ok(Vec::new()), |peers| peers.reports())
    }

    /// Returns a hash that distinguishes the folder of the database from its copies, and the folder's creation time.
    pub(super) fn fingerprint(&self) -> Result<FolderFingerprint> {
        let path = self.vfs.resolve(&self.dir).during("resolve", &self.dir)?;
        let birth = self.vfs.birth(&path).during("inspect", &path)?;
        let digest = Sha256::digest(format!("{} {}", birth.id, path.display()));
        // The files may have been copied into a folder that is older than the database.
        let inner = path.join("collections");
        let inner = crate::disk::found::found(self.vfs.birth(&inner)).during("inspect", &inner)?;
        let created_us = birth.time_us.max(inner.and_then(|it| it.time_us));
        Ok(FolderFingerprint { hash: hex(&digest[..8]), created_us })
    }

    fn new_token(&self) -> String {
        hex(&self.random.array::<12>())
    }
}

fn not_owner(path: &str, marker: Option<&Marker>) -> Error {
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

fn misplaced(path: &str) -> Error {
    let detail = format!(
        "{path} lacks the marker that this database has written there; check that the destination is mounted, and that its endpoint is \
         right. If it is, run `blockdb archive --take-over`"
    );
    Error::new(Code::PreconditionFailed, detail)
}

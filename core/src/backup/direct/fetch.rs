//! Restores a direct backup. The pieces of the needed logs become a backup folder, which hashes each block again. The
//! ordinary restore continues from there.
//!
//! If the bucket fails for some time, or if the next backup deletes a piece, the fetch continues with the newest
//! catalog. Logs only grow, so it keeps its state and all blocks that it has.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;

use super::Bucket;
use super::catalog::{Catalog, Piece, SentState, digest_of};
use super::objects::Unpacker;
use super::outdated::leaves_of;
use crate::backup::mirror::Mirror;
use crate::backup::original::{Original, Originals};
use crate::backup::restore::{RestoreReport, Scope, StoredState, load_backup};
use crate::backup::states::none_until;
use crate::collection::CollectionId;
use crate::database::Options;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::Host;
use crate::host::cancel::Cancel;
use crate::ledger::LedgerPosition;
use crate::shard::restart_point::RestartPoint;
use crate::shard::state::directory::Awaited;

/// A fetch fails if it has received nothing for this time.
const PATIENCE_US: u64 = 120 * 1_000_000;
/// Pause before the next attempt. Requests have longer ones of their own.
const PAUSE: Duration = Duration::from_millis(200);
/// Pieces that are received at the same time. Each is in memory.
const PIECES_AT_ONCE: usize = 4;

/// A backup folder that is being filled.
struct Fetch<'a> {
    options: &'a Options,
    bucket: &'a dyn Bucket,
    folder: &'a Path,
    /// Only this group is restored. The system collection is always fetched.
    group: Option<u32>,
    /// Returns the time of the state to restore.
    choose: &'a dyn Fn(&Catalog) -> Result<i64>,
    /// Accepts or refuses this state.
    check: &'a dyn Fn(&Catalog, &Originals) -> Result<()>,
    /// Ends the fetch with an error.
    cancel: &'a dyn Cancel,
}

/// What a fetch has received so far.
#[derive(Default)]
struct Received {
    /// The chosen state, and the folder that receives its logs. `None` until a catalog has been read.
    begun: Option<(SentState, Mirror)>,
    /// When the last piece or the first head was received, in monotonic microseconds.
    last_us: Option<u64>,
    /// The logs that end before a lost piece, with its error. The tree cannot continue without its leaves.
    shortened: BTreeMap<CollectionId, Error>,
}

impl Options {
    /// [`Options::restore_given`] for the direct backup in `bucket`. It is fetched into the new folder `folder`, which
    /// the caller removes.
    #[doc(hidden)]
    pub fn restore_direct(
        &self,
        bucket: &dyn Bucket,
        folder: &Path,
        dir: &Path,
        blocks: &[(&str, u64)],
        time: Option<Timestamp>,
    ) -> Result<RestoreReport> {
        self.check_restore(dir, blocks, time)?;
        let address = bucket.address();
        if let Some(time) = time.filter(|_| self.restored_nodes.is_none())
            && let Some(source) = self.fetch_moment(bucket, folder, dir, time)?
        {
            return self.restore_source(source, dir, blocks, &Scope::Whole);
        }
        let choose = |catalog: &Catalog| {
            let at = time.unwrap_or(Timestamp::from_micros(i64::MAX));
            let chosen = catalog.states.range(..=at.micros()).next_back();
            chosen.map(|(time_us, _)| *time_us).ok_or_else(|| match catalog.states.keys().next() {
                Some(first_us) => none_until(Path::new(address), at, *first_us),
                None => Error::corrupt(Path::new(address), 0, "the catalog has no state"),
            })
        };
        let check = |catalog: &Catalog, state: &Originals| {
            let complete_us = catalog.complete_until(state.time_us);
            self.check_partial(state.partial.as_ref(), state.time_us, complete_us)?;
            match self.restored_nodes.is_some() && state.described().is_empty() {
                true => Err(Error::invalid(format!(
                    "the backup in {address} has no collections in shards; restore it without --nodes"
                ))),
                false => Ok(()),
            }
        };
        let group = self.restored_nodes.map(|_| 0);
        let cancel = || Ok(());
        let choose = &choose;
        let check = &check;
        let cancel = &cancel;
        let fetch = Fetch { options: self, bucket, folder, group, choose, check, cancel };
        let (source, state) = fetch.complete()?;
        let scope = self.restored_nodes.map_or(Scope::Whole, |nodes| {
            Scope::Root(Awaited {
                backup: address.to_owned(),
                group: 0,
                time_us: state.time_us,
                sha256: digest_of(&state),
                nodes,
                has_erasures: self.erasures.is_some(),
            })
        });
        Ok(self.restore_source(source, dir, blocks, &scope)?.with_gap(state.time_us, time))
    }

    /// Fetches the logs of the first state after `time`, and returns their state at this time. Returns `None` if a
    /// stored state has to be restored instead. A later fetch into `folder` continues this one.
    fn fetch_moment<'a>(
        &self,
        bucket: &dyn Bucket,
        folder: &'a Path,
        dir: &Path,
        time: Timestamp,
    ) -> Result<Option<StoredState<'a>>> {
        let needs_stored_state = Cell::new(false);
        let give_up = || {
            needs_stored_state.set(true);
            Error::new(Code::NotFound, "no later state has this moment")
        };
        let choose = |catalog: &Catalog| match catalog.states.range(time.micros()..).next() {
            Some((time_us, state)) if *time_us > time.micros() && !state.is_partial => Ok(*time_us),
            _ => Err(give_up()),
        };
        let fetch = Fetch {
            options: self,
            bucket,
            folder,
            group: None,
            choose: &choose,
            check: &|_, _| Ok(()),
            cancel: &|| Ok(()),
        };
        let source = match fetch.complete() {
            Err(_) if needs_stored_state.get() => return Ok(None),
            fetched => fetched?.0,
        };
        let moment = source.at_moment(self, dir, time)?;
        let StoredState { database_id, whole, elsewhere, shortened, .. } = source;
        Ok(moment.map(|promised| StoredState {
            dir: folder,
            database_id,
            whole,
            promised,
            elsewhere,
            shortened,
        }))
    }

    /// Restores the group of these options, which is not group 0, into `dir`. Its logs get `generation`. The backup is
    /// fetched into the new folder `folder`, which the caller removes.
    #[cfg(all(feature = "cluster", feature = "client"))]
    pub(crate) fn restore_group(
        &self,
        bucket: &dyn Bucket,
        (folder, dir): (&Path, &Path),
        awaited: &Awaited,
        incarnation: u64,
        cancel: &dyn Cancel,
    ) -> Result<RestoreReport> {
        let replaced = || {
            let detail = format!(
                "the backup in {} no longer has the state of {}, from which group 0 was restored; restore the cluster again",
                awaited.backup,
                Timestamp::from_micros(awaited.time_us)
            );
            Error::new(Code::NotFound, detail)
        };
        let choose = |catalog: &Catalog| {
            let is_kept = catalog.states.contains_key(&awaited.time_us);
            is_kept.then_some(awaited.time_us).ok_or_else(replaced)
        };
        let check = |_: &Catalog, state: &Originals| {
            (digest_of(state) == awaited.sha256).then_some(()).ok_or_else(replaced)
        };
        let group = Some(awaited.group);
        let choose = &choose;
        let check = &check;
        let fetch = Fetch { options: self, bucket, folder, group, choose, check, cancel };
        let (source, _) = fetch.complete()?;
        self.restore_source(source, dir, &[], &Scope::Group { incarnation })
    }
}

impl<'a> Fetch<'a> {
    /// Fills the folder. Returns what to restore from it, and the whole state.
    fn complete(&self) -> Result<(StoredState<'a>, Originals)> {
        let mut received = Received::default();
        let clock = &self.options.host.clock;
        let catalog = loop {
            let error = match self.update(&mut received) {
                Ok(catalog) => break catalog,
                Err(error) => error,
            };
            // Before the first head, the address or the network may be wrong.
            let is_recent = |last_us: u64| clock.monotonic_us() < last_us + PATIENCE_US;
            if error.code() != Code::Unavailable || !received.last_us.is_some_and(is_recent) {
                return Err(error);
            }
            self.cancel.check()?;
            self.bucket.pause(PAUSE);
        };
        let (state, mirror) = received.begun.expect("a successful update has chosen the state");
        let SentState { originals, clock } = state;
        let database_id = catalog.database_id;

        // The folder gets the newest ends and descriptors. They decide which documents are erased.
        let needed: Vec<&(u32, Original)> = self.needed(&originals, database_id).collect();
        let shortened = received.shortened;
        let whole = needed.iter().filter(|(_, it)| !shortened.contains_key(&it.descriptor.id));
        let newest = whole.map(|(_, it)| &catalog.logs[&it.descriptor.id].original);
        let others = catalog.logs.iter().filter(|(id, _)| **id != database_id);
        let described = others.map(|(_, log)| log.original.descriptor.clone()).collect();
        mirror.finish_copy(newest, described)?;
        let (_, whole) = load_backup(&*self.options.host.vfs, self.folder)?;

        // The restore ends each log where the chosen state ends it.
        let mut promised = RestartPoint {
            last_time_us: originals.time_us,
            clock,
            partial: originals.partial.clone(),
            ..RestartPoint::default()
        };
        for (group, Original { descriptor, end_seq, last_note, .. }) in needed {
            let end = LedgerPosition { end_seq: *end_seq, ..LedgerPosition::default() };
            promised.collections.insert(descriptor.id, end);
            let last_note = last_note.as_ref().filter(|_| !shortened.contains_key(&descriptor.id));
            promised.signed.extend(last_note.map(|(signed, _)| (descriptor.id, *signed)));
            promised.described.extend((*group != 0).then(|| descriptor.clone()));
        }
        let all = originals.collections.iter().map(|(_, original)| original);
        let elsewhere = all.filter(|it| !promised.collections.contains_key(&it.descriptor.id));
        let elsewhere = elsewhere.cloned().collect();
        Ok((
            StoredState { dir: self.folder, database_id, whole, promised, elsewhere, shortened },
            originals,
        ))
    }

    /// The collections of `state` that this fetch needs.
    fn needed<'s>(
        &self,
        state: &'s Originals,
        database_id: CollectionId,
    ) -> impl Iterator<Item = &'s (u32, Original)> + use<'s> {
        let wanted = self.group;
        state.collections.iter().filter(move |(group, original)| {
            wanted.is_none_or(|wanted| wanted == *group) || original.descriptor.id == database_id
        })
    }

    /// Receives what the folder lacks of the newest catalog. Returns this catalog.
    fn update(&self, received: &mut Received) -> Result<Catalog> {
        let host = &self.options.host;
        let head = self.bucket.head()?;
        received.last_us.get_or_insert_with(|| host.clock.monotonic_us());
        let unpacker = Unpacker::new(host, self.bucket, &head, true)?;
        let catalog: Catalog = unpacker.read(&head.catalog)?;
        let (state, mirror) = match &mut received.begun {
            Some(begun) => begun,
            empty => {
                let listed = &catalog.states[&(self.choose)(&catalog)?];
                let state: SentState = unpacker.read(&listed.object)?;
                (self.check)(&catalog, &state.originals)?;
                empty.insert((state, Mirror::open(self.options, self.folder, catalog.database_id)?))
            }
        };

        let mut due: Vec<(CollectionId, &Piece)> = Vec::new();
        received.shortened.clear();
        for (_, Original { descriptor, .. }) in self.needed(&state.originals, catalog.database_id) {
            let log = catalog.logs.get(&descriptor.id).filter(|log| log.gaps().is_empty());
            let log = log.ok_or_else(|| {
                let what = format!("the catalog lacks blocks of collection {:?}", descriptor.name);
                Error::corrupt(&unpacker.path(&head.catalog), 0, what)
            })?;
            let size = mirror.size(descriptor.id);
            let pieces = log.pieces.values().filter(|piece| piece.end_seq > size);
            due.extend(pieces.map(|piece| (descriptor.id, piece)));
        }
        for pieces in due.chunks(PIECES_AT_ONCE) {
            self.cancel.check()?;
            let names: Vec<&str> =
                pieces.iter().map(|(_, piece)| piece.object.name.as_str()).collect();
            for ((id, piece), content) in pieces.iter().zip(self.bucket.get(&names)?) {
                if received.shortened.contains_key(id) {
                    continue;
                }
                match add_piece(host, mirror, &unpacker, *id, piece, content) {
                    // A group that a cluster restores is tried again instead.
                    Err(error)
                        if error.code() == Code::Corrupt
                            && self.group.is_none()
                            && *id != catalog.database_id =>
                    {
                        received.shortened.insert(*id, error);
                    }
                    added => added?,
                }
                received.last_us = Some(host.clock.monotonic_us());
            }
        }
        Ok(catalog)
    }
}

/// Adds a piece of the log `id`, whose `content` was received.
fn add_piece(
    host: &Host,
    mirror: &mut Mirror,
    unpacker: &Unpacker<'_>,
    id: CollectionId,
    piece: &Piece,
    content: Option<Bytes>,
) -> Result<()> {
    let object = &piece.object;
    let path = unpacker.path(&piece.object);
    let add = || {
        if piece.is_reference() {
            let is_added = mirror.put_reference(id, &unpacker.unpack(object, content)?)?;
            return is_added.then_some(()).ok_or_else(archived_meanwhile);
        }
        let leaves = leaves_of(host, unpacker, id, piece, content)?;
        leaves.into_iter().try_for_each(|it| mirror.put(&it.decode()?, it.opening))
    };
    add().map_err(|error| match error.code() {
        Code::IntegrityViolation => Error::corrupt(&path, 0, error.detail()),
        _ => error,
    })
}

/// The error of a fetch that has a part of a segment, of which a newer backup has only the reference.
fn archived_meanwhile() -> Error {
    Error::new(Code::Conflict, "a segment has moved to the archive during the restore; try again")
}

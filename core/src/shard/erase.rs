//! Removing erased documents from the log. A purge deletes documents from ledgers and tables. The log still contains the
//! entries that wrote them: in its segments, in old segments that are kept for reuse, and in the unused part of a
//! reused one.
//!
//! `Erasure::erase_log` takes these steps:
//! 1. Begin a new segment in a new file. From now on, earlier segments are deleted instead of reused.
//! 2. End all blocks and make a restart point, so that no entry of an earlier segment is needed any more.
//! 3. Delete the earlier segments, oldest first.
//!
//! No file records that this is under way. The entry that orders an erasure follows the documents in the log, and
//! segments are deleted in order. So after a crash, a log that still contains erased documents also contains this entry.
//! The next opening finds it (`orders_erasure`) and repeats the steps.
//!
//! The nodes of a cluster share one log, and each of them keeps entries that others may need. So a node deletes its
//! segments in the background, as soon as no other node lacks their entries.

use bytes::Bytes;

use crate::collection::{CollectionId, Descriptor};
use crate::document::Document;
use crate::error::Result;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::log::{self, LogWriter};
use crate::shard::Shard;
use crate::shard::entry;

/// Interval at which a replica checks whether the others still lack entries with erased documents.
const LOOK_AGAIN_US: u64 = 250_000;

/// The state of the removal of erased documents from the log.
#[derive(Default)]
pub(crate) struct Erasure {
    /// Whether the log may contain erased documents, and no thread has removed them yet.
    is_due: AtomicBool,
    /// Held by the thread that removes them.
    turn: Mutex<()>,
    /// Of a replica: the last entry that has to be removed from the replicated log.
    agreed_last: Mutex<Option<u64>>,
}

/// Whether a log entry orders that documents are erased. Earlier entries may contain these documents.
pub(crate) fn orders_erasure(payload: &Bytes, system: CollectionId) -> Result<bool> {
    if entry::is_erasing(payload) {
        return Ok(true);
    }
    // Other entries are not decoded, because the log has many of them.
    if entry::first_collection(payload) != Some(system) {
        return Ok(false);
    }
    let batch = entry::decode_batch(payload.clone(), None)?;
    let records = batch.parts.iter().filter(|part| part.collection == system);
    for slot in records.flat_map(|part| &part.slots) {
        if slot.key(payload).is_some_and(Descriptor::is_key) {
            let body = Document::from_canonical(slot.body_bytes(payload))?;
            if Descriptor::from_document(&body)?.status.is_emptied() {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

impl Erasure {
    /// Notes that the log may contain erased documents. They are removed when the opening has ended, or by the sealer.
    pub fn note_due(&self) {
        self.is_due.store(true, Ordering::Release);
    }

    /// Removes everything that was logged before this call from all files of the log. Returns false if other nodes of
    /// the cluster may still need it. This node then removes it later, in the background.
    pub fn erase_log(&self, shard: &Shard) -> Result<bool> {
        let _turn = self.turn.lock();
        // If this fails, the sealer tries again.
        self.note_due();
        self.erase_now(shard)
    }

    /// `Erasure::erase_log` if the log may contain erased documents.
    pub(super) fn erase_if_due(&self, shard: &Shard) -> Result<()> {
        if self.is_due.load(Ordering::Acquire) { self.erase_log(shard).map(drop) } else { Ok(()) }
    }

    fn erase_now(&self, shard: &Shard) -> Result<bool> {
        let agreement = shard.committer.lane().agreement();
        if let Some(agreement) = agreement {
            *self.agreed_last.lock() = Some(agreement.begin_erasure()?);
            // The database may have had its own log before it joined the group.
            log::remove(&*shard.env.host.vfs, &shard.env.dir.join("log"))?;
            self.is_due.store(false, Ordering::Release);
            shard.env.work.notify();
            return Ok(false);
        }
        let first_kept = {
            let mut lane = shard.committer.lane();
            lane.begin_log_file().inspect_err(|error| {
                if lane.log().is_some_and(LogWriter::poisoned) {
                    shard.env.poison(error);
                }
            })?;
            lane.log().map(LogWriter::current_generation)
        };
        shard.seal_all()?;
        shard.make_restart_point()?;
        self.is_due.store(false, Ordering::Release);
        // A record that cannot be written to its ledger keeps its segment. A later restart point deletes the segment.
        let lane = shard.committer.lane();
        let oldest = lane.log().and_then(|log| log.segments().first().map(|(oldest, _)| *oldest));
        Ok(oldest >= first_kept)
    }

    /// Removes erased documents that `Erasure::erase_log` could not remove. Returns when to call this again, in monotonic
    /// microseconds.
    pub fn continue_erasure(&self, shard: &Shard) -> Result<Option<u64>> {
        if self.is_due.load(Ordering::Acquire)
            && let Some(_turn) = self.turn.try_lock()
        {
            self.erase_now(shard)?;
        }
        let Some(last) = *self.agreed_last.lock() else { return Ok(None) };
        let Some(agreement) = shard.committer.lane().agreement() else { return Ok(None) };
        if agreement.has_erased()? {
            *self.agreed_last.lock() = None;
            return Ok(None);
        }
        // The log can be deleted up to the newest restart point.
        if shard.leads() && shard.restart_point().applied < last {
            shard.seal_all()?;
        }
        let mut restart = shard.sealer.lock();
        shard.sealer.write_blocks_locked(shard.context(), &mut restart)?;
        if restart.applied < last && shard.snapshot().covered() >= last {
            shard.sealer.make_restart_point_locked(shard.context(), &mut restart)?;
        } else {
            agreement.covered(restart.applied);
        }
        Ok(Some(shard.env.host.clock.monotonic_us() + LOOK_AGAIN_US))
    }
}

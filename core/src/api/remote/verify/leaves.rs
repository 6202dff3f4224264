//! Reads all leaves of a server's log, verified, and keeps only what a verification needs. A long log is read in parts by several
//! threads. Each holds one message at a time, while the connection receives the next ones.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::api::remote::client::Remote;
use crate::api::remote::verified::{self, Opened};
use crate::api::trust::Trust;
use crate::collection::{CollectionId, Descriptor};
use crate::database::verify::judge::Acts;
use crate::database::verify::times::TimeCheck;
use crate::document::Document;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::host::sync::Mutex;
use crate::host::threads::not_started;
use crate::proof::assessment::removals::max_days_of;
use crate::proof::{Erasure, Hash, LeafKind, LeafRef, Positions, hash_leaf};

/// The least number of leaves for which another thread and another stream pay.
const PART_LEAVES_MIN: u64 = 16_384;
/// Each part occupies a thread of the server.
const PARTS_MAX: usize = 4;
const THREAD: &str = "blockdb-verify";

/// The position, the time and the user of a leaf.
pub struct Act {
    pub seq: u64,
    pub time_us: i64,
    pub actor: Option<String>,
}

impl Act {
    fn of(leaf: &LeafRef<'_>) -> Act {
        Act { seq: leaf.seq, time_us: leaf.time_us, actor: leaf.actor.map(str::to_owned) }
    }
}

/// The content of a range of leaves.
#[derive(Default)]
pub struct Tally {
    pub blocks: u64,
    /// The records with a document, and the bytes of these.
    pub records: u64,
    pub bytes: u64,
    /// The hash of the last block header.
    pub head: Option<Hash>,
    /// The leaves without a body.
    pub missing: Positions,
    pub times: TimeCheck,
    pub acts: Acts,
    pub erasures: Vec<(Act, Erasure)>,
    /// The setting `retain_max_days`, by the positions of the leaves that set it.
    pub max_days: BTreeMap<u64, u64>,
    /// For a system collection: the first descriptor of each collection in its present state, and its leaf.
    pub described: BTreeMap<CollectionId, (Descriptor, Act)>,
}

impl Tally {
    /// Adds the next leaves.
    pub fn add(&mut self, leaves: &[Opened<'_>], is_system: bool) -> Result<()> {
        for (leaf, opening) in leaves {
            self.times.add(leaf.kind, leaf.seq, leaf.time_us);
            if let Some((_, body)) = opening.filter(|(_, body)| Acts::needs(leaf.kind, body)) {
                self.acts.0.push((leaf.to_owned(), body.to_vec().into()));
            }
            match (leaf.kind, opening) {
                (LeafKind::BlockHeader, _) => self.blocks += 1,
                (_, None) => self.missing.push_last(leaf.seq),
                (LeafKind::Erasure, Some((_, body))) => {
                    let erasure = Erasure::from_document(
                        &Document::from_canonical((*body).clone())?,
                        leaf.seq,
                    )?;
                    self.erasures.push((Act::of(leaf), erasure));
                }
                (LeafKind::Record, Some((_, body))) => {
                    (self.records, self.bytes) = (self.records + 1, self.bytes + leaf.body_len);
                    if is_system && leaf.key.is_some_and(Descriptor::is_key) {
                        let it =
                            Descriptor::from_document(&Document::from_canonical((*body).clone())?)?;
                        if self
                            .described
                            .get(&it.id)
                            .is_none_or(|(known, _)| known.status != it.status)
                        {
                            self.described.insert(it.id, (it, Act::of(leaf)));
                        }
                    }
                }
                (kind, Some((_, body))) => {
                    self.max_days.extend(max_days_of(kind, body).map(|days| (leaf.seq, days)));
                }
            }
        }
        let header = leaves.iter().rfind(|(leaf, _)| leaf.kind == LeafKind::BlockHeader);
        self.head = header.map(|(leaf, _)| hash_leaf(&leaf.to_owned().encode())).or(self.head);
        Ok(())
    }

    /// Adds the next range, which is not of a system collection.
    fn append(&mut self, next: Tally) {
        self.blocks += next.blocks;
        self.records += next.records;
        self.bytes += next.bytes;
        self.head = next.head.or(self.head);
        self.times.append(next.times);
        self.acts.0.extend(next.acts.0);
        self.missing.add(&next.missing);
        self.erasures.extend(next.erasures);
        self.max_days.extend(next.max_days);
    }

    /// The records that its erasures name.
    pub fn erased(&self) -> Positions {
        Positions::from_runs(
            self.erasures.iter().flat_map(|(_, it)| it.positions.runs().iter().copied()),
        )
    }
}

/// A log of a server.
pub struct Log {
    pub remote: Remote,
    pub trust: Arc<Trust>,
    pub name: String,
    pub origin: String,
    pub is_system: bool,
}

/// What the threads of one log share.
#[derive(Default)]
struct Shared {
    read: AtomicU64,
    /// Set when the calling thread has given up.
    is_abandoned: AtomicBool,
}

impl Log {
    /// Reads `seqs` on this thread. `each` gets the leaves of each message, and ends the reading with an error.
    pub fn read(
        &self,
        seqs: Range<u64>,
        each: &mut dyn FnMut(&[Opened<'_>]) -> Result<()>,
    ) -> Result<Tally> {
        let mut tally = Tally::default();
        verified::visit(
            &self.remote,
            (&self.name, &self.origin),
            seqs,
            &self.trust,
            &mut |leaves| tally.add(leaves, self.is_system).and_then(|()| each(leaves)),
        )?;
        Ok(tally)
    }

    /// Reads `seqs` with up to `threads` threads. `progress` gets the number of leaves that were read, and ends the reading with an
    /// error.
    pub fn read_in_parts(
        self: &Arc<Self>,
        seqs: Range<u64>,
        (host, threads): (&Host, usize),
        progress: &dyn Fn(u64) -> Result<()>,
    ) -> Result<Tally> {
        let count = seqs.end.saturating_sub(seqs.start);
        let parts_max = if self.is_system { 1 } else { threads.clamp(1, PARTS_MAX) as u64 };
        let parts = (count / PART_LEAVES_MIN).clamp(1, parts_max);
        let start =
            |part: u64| if part == parts { seqs.end } else { seqs.start + count / parts * part };
        let (shared, mut others) = (Arc::new(Shared::default()), Vec::new());
        let mut whole = (1..parts)
            .try_for_each(|part| {
                let (log, shared, seqs) =
                    (self.clone(), shared.clone(), start(part)..start(part + 1));
                let result = Arc::new(Mutex::new(Err(Error::new(
                    crate::Code::Internal,
                    "a thread of verify has panicked",
                ))));
                let slot = result.clone();
                let read = move || {
                    let tally = log.read(seqs, &mut |leaves| {
                        shared.read.fetch_add(leaves.len() as u64, Ordering::Relaxed);
                        if shared.is_abandoned.load(Ordering::Relaxed) {
                            Err(super::interrupted())
                        } else {
                            Ok(())
                        }
                    });
                    *slot.lock() = tally;
                };
                let thread = host
                    .threads
                    .start(THREAD, Box::new(read))
                    .map_err(|error| not_started(THREAD, &error))?;
                others.push((thread, result));
                Ok(())
            })
            .and_then(|()| {
                self.read(start(0)..start(1), &mut |leaves| {
                    let count = leaves.len() as u64;
                    progress(shared.read.fetch_add(count, Ordering::Relaxed) + count)
                })
            });
        for (thread, result) in others {
            shared.is_abandoned.store(whole.is_err(), Ordering::Relaxed);
            // After a panic, `result` still has its first error.
            let _ = thread.join();
            let next = std::mem::replace(&mut *result.lock(), Ok(Tally::default()));
            whole = whole.and_then(|mut whole| {
                whole.append(next?);
                Ok(whole)
            });
        }
        whole
    }
}

//! Verifies the maps of a collection: the bytes of its run files, its newest statements, and an answer of the caller. The audit builds
//! its own runs, so it also works on a folder that is read-only.

use std::path::PathBuf;
use std::sync::Arc;

use super::{Fault, VerifyOptions, VerifyReport, add_error};
use crate::disk::Vfs;
use crate::disk::encryption::{EncryptedVfs, MasterKey};
use crate::disk::found::{list_found, remove_found};
use crate::disk::memory::MemoryVfs;
use crate::disk::pool::FilePool;
use crate::error::{Code, Error, Result, Storage};
use crate::host::Host;
use crate::ledger::StoredLeaf;
use crate::maps::audit::{Audit, Finding};
use crate::maps::{Expected, Folder};
use crate::proof::LeafKind;
use crate::proof::answer::Statement;
use crate::shard::state::View;
use crate::text::hex;

/// The number of the newest statements that are audited. A monitor audits all of them as they arrive.
const STATEMENTS_MAX: usize = 100;
/// The runs of a collection within these limits are built in memory.
const IN_MEMORY_LEAVES: u64 = 1 << 17;
const IN_MEMORY_BYTES: u64 = 32 << 20;
const FILE_HANDLES: usize = 32;
/// The number of positions that a sentence lists.
const LISTED_MAX: usize = 10;

/// The statements of a ledger.
#[derive(Default)]
pub(super) struct MapCheck {
    seqs: Vec<u64>,
}

impl MapCheck {
    pub fn add_leaf(&mut self, leaf: &StoredLeaf) {
        if leaf.kind == LeafKind::Settings
            && leaf.body().is_none_or(|body| Statement::is_claimed(leaf.kind, &body))
        {
            self.seqs.push(leaf.seq);
        }
    }

    /// Runs the checks. `is_sound` says that all leaves were read, and that they have no fault.
    pub fn finish(
        self,
        (view, host, options): (&View, &Host, &VerifyOptions),
        (expected, is_sound): (Option<&Expected>, bool),
        faults: &mut Vec<Fault>,
        report: &mut VerifyReport,
    ) -> Result<()> {
        let (name, core) = (&view.descriptor.name, &view.core);
        let proceed = || match options.stopped() {
            true => Err(Error::new(Code::Closed, "the run was interrupted")),
            false => Ok(()),
        };
        let mut notes = Vec::new();
        let mut check = || {
            for error in core.maps.folder.check(&proceed)? {
                add_error(name, core.maps.folder.dir(), error, faults)?;
            }
            if self.seqs.is_empty() && expected.is_none() {
                return Ok(None);
            }
            if !is_sound {
                return Err(Error::new(
                    Code::PreconditionFailed,
                    "an audit needs all leaves, without a fault",
                ));
            }
            let mut wrong = |seq: u64, what: String| {
                faults.push(Fault::of_file(view, core.dir.clone(), Some(seq), what))
            };
            if let Some(expected) = expected {
                compare(view, expected, &proceed, &mut wrong, &mut notes)?;
            }
            self.audit((view, host), expected, &proceed, &mut wrong, &mut notes)
        };
        match check() {
            // The ledger was read before, so this concerns the temporary folder, the archive, or a purge.
            Err(error) if error.code() != Code::Internal => {
                let what = format!("its statements: {}", error.detail());
                match expected {
                    Some(it) => {
                        report.note_not_compared(name, format!("{}, and {what}", given(it)), false)
                    }
                    None => notes.push(what),
                }
            }
            checked => {
                checked?.into_iter().for_each(|what| report.note_not_compared(name, what, true))
            }
        }
        report.not_checked.extend(notes.into_iter().map(|note| format!("{name}: {note}")));
        Ok(())
    }

    /// Returns a sentence if the statement of the answer `expected` was not audited.
    fn audit(
        &self,
        (view, host): (&View, &Host),
        expected: Option<&Expected>,
        proceed: &dyn Fn() -> Result<()>,
        wrong: &mut dyn FnMut(u64, String),
        notes: &mut Vec<String>,
    ) -> Result<Option<String>> {
        let (older, newest) = self.seqs.split_at(self.seqs.len().saturating_sub(STATEMENTS_MAX));
        let asked_seq = expected.map(|it| it.claim.statement.seq);
        let is_wanted = |seq: u64| newest.contains(&seq) || asked_seq == Some(seq);
        let is_erased = |seq: u64| view.core.erasures_for_table().contains(seq);
        let findings = in_scratch(view, host, |folder| {
            let mut audit = Audit::new(&view.core.ledger, folder, proceed);
            audit.is_erased = &is_erased;
            audit.run(&is_wanted)
        })?;
        let (mut unchecked, mut unaudited) = (Vec::new(), None);
        for finding in findings {
            match finding {
                Finding::Right(_) => {}
                Finding::Wrong(seq, why) => wrong(
                    seq,
                    format!("the statement is false, so its answers can be incomplete: {why}"),
                ),
                Finding::Unchecked(seq, why) => match expected.filter(|_| asked_seq == Some(seq)) {
                    Some(it) => {
                        unaudited = Some(format!("{} was not audited, because {why}", given(it)))
                    }
                    None => unchecked.push((seq, why)),
                },
            }
        }
        if let Some((_, why)) = unchecked.last() {
            let seqs: Vec<u64> = unchecked.iter().rev().map(|(seq, _)| *seq).collect();
            notes.push(format!("the statements in leaves {}, because {why}", listed(&seqs)));
        }
        if !older.is_empty() {
            notes.push(format!("the maps of {} statements before the newest {STATEMENTS_MAX}; `monitor --copy` audits all", older.len()));
        }
        Ok(unaudited)
    }
}

/// Names the caller's answer in a sentence about a comparison that was not made.
fn given(expected: &Expected) -> String {
    format!("the answer given of {} leaves", expected.claim.covered)
}

fn compare(
    view: &View,
    expected: &Expected,
    proceed: &dyn Fn() -> Result<()>,
    wrong: &mut dyn FnMut(u64, String),
    notes: &mut Vec<String>,
) -> Result<()> {
    let (found, claim) = (expected.compare(&view.core.ledger, proceed)?, &expected.claim);
    for (seqs, what) in
        [(&found.omitted, "leaves out"), (&found.replaced, "shows as current the replaced")]
    {
        if let Some(first) = seqs.first() {
            wrong(*first, format!("the answer given {what} records in leaves {}", listed(seqs)));
        }
    }
    let is_erased_since = view.core.is_erased_later(0..claim.statement.end);
    if let Some(totals) = found.other_totals {
        let now = format!("the log gives the count {} and the sum {}", totals.count, totals.sum);
        match is_erased_since {
            true => notes.push(format!(
                "the totals of the answer given, because records were erased since; now {now}"
            )),
            false => {
                wrong(claim.statement.seq, format!("the answer given has false totals: {now}"))
            }
        }
    }
    if !found.erased.is_empty() {
        notes.push(format!(
            "the documents of the answer given in leaves {}, which were erased since",
            listed(&found.erased)
        ));
    }
    Ok(())
}

fn listed(seqs: &[u64]) -> String {
    let first: Vec<String> = seqs.iter().take(LISTED_MAX).map(u64::to_string).collect();
    match seqs.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// Passes an empty folder for runs to `act`. On a disk, it is encrypted with a key that is never stored, because no erasure would
/// reach what a crash leaves there.
fn in_scratch<T>(view: &View, host: &Host, act: impl FnOnce(&Folder) -> Result<T>) -> Result<T> {
    let folder = |vfs: Arc<dyn Vfs>, dir: PathBuf| {
        Folder::new(Arc::new(FilePool::new(vfs, FILE_HANDLES)), dir, view.core.id.0)
    };
    let files = host.vfs.encryption().map_or(&host.vfs, EncryptedVfs::files).clone();
    if view.end_seq <= IN_MEMORY_LEAVES && view.body_bytes <= IN_MEMORY_BYTES {
        let root = PathBuf::from("audit");
        return act(&folder(Arc::new(MemoryVfs::new(&root, files)), root.join("runs")));
    }
    let dir =
        std::env::temp_dir().join(format!("blockdb-audit-{}", hex(&host.random.array::<8>())));
    let advice = |error: Error| {
        error.note("the audit builds the maps in the temporary folder of the system, which TMPDIR can change")
    };
    files.create_private_dir(&dir).during("create folder", &dir).map_err(advice)?;
    let encrypted = EncryptedVfs::new(
        files.clone(),
        host.random.clone(),
        MasterKey::new(&MasterKey::generate()),
    );
    let acted =
        encrypted.begin(&dir, false).and_then(|()| act(&folder(Arc::new(encrypted), dir.clone())));
    for entry in list_found(&*files, &dir)? {
        remove_found(&*files, &dir.join(entry.name))?;
    }
    files.remove_dir(&dir).during("remove", &dir)?;
    acted.map_err(|error| if error.code() == Code::StorageFull { advice(error) } else { error })
}

//! Audits map commitments: builds their runs again from the ledger, and compares the roots. Only this proves that a
//! map leaves nothing out.
//!
//! The audit first reads the new leaves, and checks what maps rely on (`log.rs`). It then takes their commitments
//! in order. Each uses the runs of the one before it, so a commitment costs little more than its new leaves.

mod log;

use std::sync::Arc;

use super::{Builder, Folder, Run, stated};
use crate::disk::fields::Field;
use crate::disk::found::read_found;
use crate::disk::header::{FileHeader, FileKind, body_of, header_of, with_body};
use crate::disk::replace::replace_file;
use crate::error::{Code, Result};
use crate::host::bugs::bug;
use crate::host::cancel::Cancel;
use crate::ledger::Ledger;
use crate::proof::answer::{Audited, StatedMap, Statement};
use crate::proof::{LeafKind, Positions, hash_leaf, root_at};

use log::{Log, Seen};

/// The file with the progress of an audit that continues.
const PROGRESS: &str = "audit";

/// The result for one commitment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// Its maps are those of the log. After [`Finding::Unchecked`], this names each map of that commitment that is
    /// valid.
    Right(Audited),
    /// The commitment at this position is invalid, for this reason.
    Wrong(u64, String),
    /// The commitment at this position could not be checked. An operator can cause this on purpose, so it proves
    /// nothing.
    Unchecked(u64, String),
}

/// An audit of one log.
pub struct Audit<'a> {
    ledger: &'a Ledger,
    folder: &'a Folder,
    cancel: &'a dyn Cancel,
    /// Whether an erasure names a position. A database removes documents also while the erasure's leaf is in no
    /// block yet.
    pub is_erased: &'a dyn Fn(u64) -> bool,
    /// Whether the runs are kept for a later audit, and so must be durable.
    is_continued: bool,
    log: Log,
    runs: Vec<Arc<Run>>,
    /// The erasures before the end of the commitment that is being audited.
    erased: ErasedSoFar,
    /// A record that was erased before the audit could read it.
    lost_seq: Option<u64>,
}

/// The combined effect of the first erasures of a log.
#[derive(Default)]
struct ErasedSoFar {
    /// The positions that these erasures name.
    positions: Positions,
    erasure_count: usize,
    /// The sum of the numbers of records that they state.
    record_count: u64,
}

impl<'a> Audit<'a> {
    /// An audit from the first leaf, whose runs are in the empty `folder`. `cancel` is checked between steps, and
    /// ends the audit with an error.
    pub fn new(ledger: &'a Ledger, folder: &'a Folder, cancel: &'a dyn Cancel) -> Self {
        Audit {
            ledger,
            folder,
            cancel,
            is_erased: &|_| false,
            is_continued: false,
            log: Log::default(),
            runs: Vec::new(),
            erased: ErasedSoFar::default(),
            lost_seq: None,
        }
    }

    /// Whether `folder` has the progress of an audit.
    pub fn has_begun(folder: &Folder) -> Result<bool> {
        Ok(read_found(folder.vfs(), &folder.dir().join(PROGRESS), 1)?.is_some())
    }

    /// Continues the audit in `folder`. It begins again if its progress is missing, damaged, or of other leaves.
    pub fn resume(ledger: &'a Ledger, folder: &'a Folder, cancel: &'a dyn Cancel) -> Result<Self> {
        let path = folder.dir().join(PROGRESS);
        let decode = |bytes: Vec<u8>| {
            header(ledger).check(header_of(&bytes, &path).ok()?, &path).ok()?;
            Seen::take(&mut body_of(&bytes, &path).ok()?)
        };
        let seen = read_found(folder.vfs(), &path, usize::MAX)?.and_then(decode);
        let log = Log::resume(ledger, seen.unwrap_or_default())?;
        Ok(Audit {
            is_continued: true,
            log,
            runs: folder.load(ledger)?,
            ..Audit::new(ledger, folder, cancel)
        })
    }

    /// Reads the new leaves, and audits their commitments. The maps are built only for those that `is_wanted`
    /// accepts by their position. The others are left out of the result, unless they are invalid for another
    /// reason.
    pub fn run(&mut self, is_wanted: &dyn Fn(u64) -> bool) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        for seq in self.log.read(self.ledger, self.cancel)? {
            self.cancel.check()?;
            findings.extend(self.audit(seq, is_wanted(seq))?);
        }
        Ok(findings)
    }

    /// Removes the entries of all erased records from the runs, and stores the progress.
    pub fn store(mut self) -> Result<()> {
        self.apply_erasures(u64::MAX);
        let mut kept = Vec::new();
        for run in &self.runs {
            let builder = Builder::new(
                self.ledger,
                self.folder,
                &run.footer.definition,
                &self.erased.positions,
                self.cancel,
            );
            match run
                .compare_erased(&self.erased.positions)
                .is_le()
                .then(|| builder.make(run.seqs(), std::slice::from_ref(run)))
            {
                // The next commitment builds it again.
                Some(Err(error)) if error.code() == Code::Corrupt => {}
                made => kept.extend(made.transpose()?),
            }
        }
        self.folder.keep_only(&kept)?;
        self.folder.create()?;
        let mut body = Vec::new();
        self.log.seen.put(&mut body);
        // This also syncs the folder.
        replace_file(
            self.folder.vfs(),
            &self.folder.dir().join(PROGRESS),
            &with_body(header(self.ledger).encode(), &body),
        )
    }

    fn apply_erasures(&mut self, end: u64) {
        let ErasedSoFar { positions, erasure_count, record_count } = &mut self.erased;
        for (_, erasure) in
            self.log.erasures[*erasure_count..].iter().take_while(|(seq, _)| *seq < end)
        {
            positions.add(&erasure.positions);
            *erasure_count += 1;
            *record_count = record_count.saturating_add(erasure.records);
        }
    }

    fn audit(&mut self, seq: u64, is_wanted: bool) -> Result<Vec<Finding>> {
        let wrong = |why: String| Ok(vec![Finding::Wrong(seq, why)]);
        // Read and decode the commitment.
        let leaf = log::leaf(self.ledger.read(seq)?, seq)?;
        let Some(body) = leaf.body() else { return wrong("its body is withheld".to_owned()) };
        let statement = match Statement::of_leaf(leaf.kind, seq, &body) {
            Ok(Some(statement)) => statement,
            Ok(None) => return Ok(Vec::new()),
            Err(error) if error.code() == Code::Unsupported => {
                return Ok(vec![Finding::Unchecked(seq, error.detail().to_owned())]);
            }
            Err(error) => return wrong(error.detail().to_owned()),
        };
        // Check its end and its number of erased records against the log.
        let end = statement.end;
        let last_end = self.log.seen.stated_end;
        if end < last_end {
            return wrong(format!(
                "it covers {end} leaves, but an earlier statement covers {last_end}"
            ));
        }
        if log::leaf(self.ledger.read_leaf(end - 1)?, end - 1)?.kind != LeafKind::BlockHeader {
            return wrong(format!("no block ends after its {end} leaves"));
        }
        self.log.seen.stated_end = end;
        self.apply_erasures(end);
        if statement.erased != self.erased.record_count {
            return wrong(format!(
                "it counts {} erased records, but the log has {}",
                statement.erased, self.erased.record_count
            ));
        }
        if let Some(why) = self.log.fault_before(end) {
            return wrong(why.to_owned());
        }
        if !is_wanted {
            return Ok(Vec::new());
        }
        // Rebuild each map, and keep only the runs of the maps that this commitment has.
        let mut findings = Vec::new();
        let mut right_maps = Vec::new();
        for (at, map) in (0..).zip(&statement.maps) {
            match self.audit_map(seq, map)? {
                Some(finding) => findings.push(finding),
                None => right_maps.push(at),
            }
        }
        self.runs
            .retain(|run| statement.maps.iter().any(|map| map.definition == run.footer.definition));
        self.folder.keep_only(&self.runs)?;
        // One invalid map makes the commitment invalid. If a map could not be checked, the valid ones
        // are reported one by one.
        let mut encoded = Vec::new();
        leaf.encode(self.ledger.collection(), &mut encoded)?;
        let right = Audited {
            seq,
            leaf_hash: hash_leaf(&encoded),
            end,
            root: root_at(&self.ledger.tiles(), end)?,
            map: None,
        };
        let worst =
            findings.into_iter().min_by_key(|finding| !matches!(finding, Finding::Wrong(..)));
        let of_map = |at: u64| Finding::Right(Audited { map: Some(at), ..right });
        Ok(match worst {
            None => vec![Finding::Right(right)],
            Some(false_one @ Finding::Wrong(..)) => vec![false_one],
            Some(unchecked) => {
                [unchecked].into_iter().chain(right_maps.into_iter().map(of_map)).collect()
            }
        })
    }

    /// Builds one map of the commitment at `seq`. Returns `None` if it is valid.
    fn audit_map(&mut self, seq: u64, map: &StatedMap) -> Result<Option<Finding>> {
        let definition = &map.definition;
        let erased = &self.erased.positions;
        let name = match definition.is_of_keys() {
            true => "the map of the keys".to_owned(),
            false => format!("the map of {:?}", definition.fields().collect::<Vec<_>>().join(",")),
        };
        let unchecked = |lost: u64| {
            Finding::Unchecked(
                seq,
                format!(
                    "{name} needs the record of leaf {lost}, which was erased before the audit"
                ),
            )
        };
        // Without kept runs, each commitment would read the ledger up to the same record.
        let is_lost_again =
            |lost: &u64| !self.is_continued && !definition.is_of_keys() && !erased.contains(*lost);
        if let Some(lost) = self.lost_seq.filter(is_lost_again) {
            return Ok(Some(unchecked(lost)));
        }
        // Build the runs. If a kept run is damaged, build its range from the ledger alone.
        let mut builder = Builder::new(self.ledger, self.folder, definition, erased, self.cancel);
        builder.is_durable = self.is_continued;
        let mut runs = Vec::new();
        let made = map.runs().try_for_each(|seqs| {
            let run = match builder.make(seqs.clone(), &self.runs) {
                Err(error)
                    if error
                        .place()
                        .is_some_and(|(file, _)| file.starts_with(self.folder.dir()))
                        && error.code() == Code::Corrupt =>
                {
                    builder.make(seqs, &[])
                }
                made => made,
            };
            run.map(|run| runs.push(run))
        });
        // Keep the new runs for the next commitment, in place of those that they cover.
        let found = stated(definition, &runs);
        let lost = builder.missing_seq.get();
        let made_end = found.ends.last().copied().unwrap_or(0);
        self.runs
            .retain(|run| run.footer.definition != *definition || run.seqs().start >= made_end);
        self.runs.extend(runs);
        // Compare the maps. A missing document makes the commitment invalid unless an erasure explains
        // it.
        Ok(match (made, lost) {
            (Ok(()), _) => (found != *map && !bug!("audit_trusts_roots")).then(|| {
                Finding::Wrong(seq, format!("{name} differs from the one that the log gives"))
            }),
            (Err(_), Some(lost))
                if self.log.erased.contains(lost)
                    || self.ledger.hides(lost)
                    || (self.is_erased)(lost) =>
            {
                self.lost_seq = Some(lost);
                Some(unchecked(lost))
            }
            (Err(_), Some(lost)) => Some(Finding::Wrong(
                seq,
                format!("the document of leaf {lost} is missing, and no erasure names it"),
            )),
            (Err(error), None) if error.code() == Code::InvalidArgument => Some(Finding::Wrong(
                seq,
                format!("{name} cannot contain all records: {}", error.detail()),
            )),
            (Err(error), None) => return Err(error),
        })
    }
}

fn header(ledger: &Ledger) -> FileHeader {
    FileHeader { kind: FileKind::Audit, owner: ledger.collection(), number: 0 }
}

//! Audits map commitments: builds their runs again from the ledger, and compares the roots. Only this proves that a
//! map leaves nothing out.
//!
//! The audit first reads the new leaves, and checks what maps rely on (`log_scan.rs`). It then takes their commitments
//! in order. Each uses the runs of the one before it, so a commitment costs little more than its new leaves.
//!
//! A *run* is a sorted Merkle tree over the entries of a range of leaves.

mod log_scan;

use std::sync::Arc;

use super::{MapRun, MapRunBuilder, RunFolder, committed_map_from_runs};
use crate::disk::atomic_replace::replace_file;
use crate::disk::fields::BinaryField;
use crate::disk::header::{
    FileHeader, FileKind, checksum_verified_body, decode_header, encode_file,
};
use crate::disk::if_exists::read_if_exists;
use crate::error::{Code, Result};
use crate::host::bugs::seeded_bug;
use crate::host::cancel::Cancellation;
use crate::ledger::Ledger;
use crate::proof::answer::{AuditedCommitment, CommittedMap, MapCommitment};
use crate::proof::{LeafKind, Positions, hash_leaf, root_at};

use log_scan::{AuditProgress, LogScan};

/// The file with the progress of an audit that continues.
const PROGRESS_FILE: &str = "audit";

/// The result for one commitment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MapAuditResult {
    /// Its maps match the log. If it follows [`MapAuditResult::Unchecked`] for the same commitment, it names
    /// one valid map.
    Valid(AuditedCommitment),
    /// The commitment at this position is invalid, for this reason.
    Invalid(u64, String),
    /// The commitment at this position could not be checked. An operator can cause this on purpose, so it proves
    /// nothing.
    Unchecked(u64, String),
}

/// An audit of one log.
pub struct MapAudit<'a> {
    ledger: &'a Ledger,
    folder: &'a RunFolder,
    cancel: &'a dyn Cancellation,
    /// Whether an erasure names a position. A database removes documents also while the erasure's leaf is in no
    /// block yet.
    pub is_erased: &'a dyn Fn(u64) -> bool,
    /// Whether the runs are kept for a later audit, and so must be durable.
    is_resumable: bool,
    log_scan: LogScan,
    runs: Vec<Arc<MapRun>>,
    /// The erasures before the end of the commitment that is being audited.
    applied_erasures: AppliedErasures,
    /// A record that was erased before the audit could read it.
    unreadable_seq: Option<u64>,
}

/// The combined effect of the first erasures of a log.
#[derive(Default)]
struct AppliedErasures {
    /// The positions that these erasures name.
    positions: Positions,
    erasure_count: usize,
    /// The sum of the numbers of records that they state.
    record_count: u64,
}

impl<'a> MapAudit<'a> {
    /// An audit from the first leaf, whose runs are in the empty `folder`. `cancel` is checked between steps, and
    /// ends the audit with an error.
    pub fn new(ledger: &'a Ledger, folder: &'a RunFolder, cancel: &'a dyn Cancellation) -> Self {
        MapAudit {
            ledger,
            folder,
            cancel,
            is_erased: &|_| false,
            is_resumable: false,
            log_scan: LogScan::default(),
            runs: Vec::new(),
            applied_erasures: AppliedErasures::default(),
            unreadable_seq: None,
        }
    }

    /// Whether `folder` has the progress of an audit.
    pub fn has_progress(folder: &RunFolder) -> Result<bool> {
        Ok(read_if_exists(folder.vfs(), &folder.dir().join(PROGRESS_FILE), 1)?.is_some())
    }

    /// Continues the audit in `folder`. It begins again if its progress is missing, damaged, or of other leaves.
    pub fn resume(
        ledger: &'a Ledger,
        folder: &'a RunFolder,
        cancel: &'a dyn Cancellation,
    ) -> Result<Self> {
        let path = folder.dir().join(PROGRESS_FILE);
        let decode = |bytes: Vec<u8>| {
            progress_header(ledger).check(decode_header(&bytes, &path).ok()?, &path).ok()?;
            AuditProgress::decode_from(&mut checksum_verified_body(&bytes, &path).ok()?)
        };
        let progress = read_if_exists(folder.vfs(), &path, usize::MAX)?.and_then(decode);
        let log_scan = LogScan::resume(ledger, progress.unwrap_or_default())?;
        Ok(MapAudit {
            is_resumable: true,
            log_scan,
            runs: folder.load(ledger)?,
            ..MapAudit::new(ledger, folder, cancel)
        })
    }

    /// Reads the new leaves, and audits their commitments. The maps are built only for those that `should_rebuild`
    /// accepts by their position. The others are left out of the result, unless they are invalid for another
    /// reason.
    pub fn run(&mut self, should_rebuild: &dyn Fn(u64) -> bool) -> Result<Vec<MapAuditResult>> {
        let mut findings = Vec::new();
        for seq in self.log_scan.read_new_leaves(self.ledger, self.cancel)? {
            self.cancel.check()?;
            findings.extend(self.audit_commitment(seq, should_rebuild(seq))?);
        }
        Ok(findings)
    }

    /// Removes the entries of all erased records from the runs, and stores the progress.
    pub fn save_progress(mut self) -> Result<()> {
        self.apply_erasures(u64::MAX);
        let mut retained_runs = Vec::new();
        for run in &self.runs {
            let builder = MapRunBuilder::new(
                self.ledger,
                self.folder,
                &run.footer.definition,
                &self.applied_erasures.positions,
                self.cancel,
            );
            // A run that lacks the entries of records which are not erased cannot be used, and is dropped.
            match run
                .compare_erased_count(&self.applied_erasures.positions)
                .is_le()
                .then(|| builder.build(run.seqs(), std::slice::from_ref(run)))
            {
                // The next commitment builds it again.
                Some(Err(error)) if error.code() == Code::Corrupt => {}
                build_result => retained_runs.extend(build_result.transpose()?),
            }
        }
        self.folder.remove_all_except(&retained_runs)?;
        self.folder.create()?;
        let mut body = Vec::new();
        self.log_scan.progress.encode_to(&mut body);
        // This also syncs the folder.
        replace_file(
            self.folder.vfs(),
            &self.folder.dir().join(PROGRESS_FILE),
            &encode_file(progress_header(self.ledger).encode(), &body),
        )
    }

    fn apply_erasures(&mut self, end_seq: u64) {
        let AppliedErasures { positions, erasure_count, record_count } = &mut self.applied_erasures;
        for (_, erasure) in
            self.log_scan.erasures[*erasure_count..].iter().take_while(|(seq, _)| *seq < end_seq)
        {
            positions.add(&erasure.positions);
            *erasure_count += 1;
            *record_count = record_count.saturating_add(erasure.records);
        }
    }

    fn audit_commitment(&mut self, seq: u64, should_rebuild: bool) -> Result<Vec<MapAuditResult>> {
        let invalid = |reason: String| Ok(vec![MapAuditResult::Invalid(seq, reason)]);
        // Read and decode the commitment.
        let leaf = log_scan::require_leaf(self.ledger.read(seq)?, seq)?;
        let Some(body) = leaf.body() else { return invalid("its body is withheld".to_owned()) };
        let commitment = match MapCommitment::from_leaf(leaf.kind, seq, &body) {
            Ok(Some(commitment)) => commitment,
            Ok(None) => return Ok(Vec::new()),
            Err(error) if error.code() == Code::Unsupported => {
                return Ok(vec![MapAuditResult::Unchecked(seq, error.detail().to_owned())]);
            }
            Err(error) => return invalid(error.detail().to_owned()),
        };
        // Check its end and its number of erased records against the log.
        let end_seq = commitment.end;
        let previous_end_seq = self.log_scan.progress.last_commitment_end_seq;
        if end_seq < previous_end_seq {
            return invalid(format!(
                "it covers {end_seq} leaves, but an earlier statement covers {previous_end_seq}"
            ));
        }
        if log_scan::require_leaf(self.ledger.read_leaf_without_body(end_seq - 1)?, end_seq - 1)?
            .kind
            != LeafKind::BlockHeader
        {
            return invalid(format!("no block ends after its {end_seq} leaves"));
        }
        self.log_scan.progress.last_commitment_end_seq = end_seq;
        self.apply_erasures(end_seq);
        if commitment.erased != self.applied_erasures.record_count {
            return invalid(format!(
                "it counts {} erased records, but the log has {}",
                commitment.erased, self.applied_erasures.record_count
            ));
        }
        if let Some(reason) = self.log_scan.fault_before(end_seq) {
            return invalid(reason.to_owned());
        }
        if !should_rebuild {
            return Ok(Vec::new());
        }
        // Rebuild each map, and keep only the runs of the maps that this commitment has.
        let mut findings = Vec::new();
        let mut valid_maps = Vec::new();
        for (map_index, map) in (0..).zip(&commitment.maps) {
            match self.audit_map(seq, map)? {
                Some(finding) => findings.push(finding),
                None => valid_maps.push(map_index),
            }
        }
        self.runs.retain(|run| {
            commitment.maps.iter().any(|map| map.definition == run.footer.definition)
        });
        self.folder.remove_all_except(&self.runs)?;
        // One invalid map makes the commitment invalid. If a map could not be checked, the valid ones
        // are reported one by one.
        let mut encoded = Vec::new();
        leaf.encode(self.ledger.collection_id(), &mut encoded)?;
        let audited = AuditedCommitment {
            seq,
            leaf_hash: hash_leaf(&encoded),
            end: end_seq,
            root: root_at(&self.ledger.tiles(), end_seq)?,
            map: None,
        };
        let worst_finding = findings
            .into_iter()
            .min_by_key(|finding| !matches!(finding, MapAuditResult::Invalid(..)));
        let valid_map = |map_index: u64| {
            MapAuditResult::Valid(AuditedCommitment { map: Some(map_index), ..audited })
        };
        Ok(match worst_finding {
            None => vec![MapAuditResult::Valid(audited)],
            Some(invalid_result @ MapAuditResult::Invalid(..)) => vec![invalid_result],
            Some(unchecked) => {
                [unchecked].into_iter().chain(valid_maps.into_iter().map(valid_map)).collect()
            }
        })
    }

    /// Builds one map of the commitment at `seq`. Returns `None` if it is valid.
    fn audit_map(&mut self, seq: u64, map: &CommittedMap) -> Result<Option<MapAuditResult>> {
        let definition = &map.definition;
        let erased = &self.applied_erasures.positions;
        let name = if definition.is_key_map() {
            "the map of the keys".to_owned()
        } else {
            format!("the map of {:?}", definition.fields().collect::<Vec<_>>().join(","))
        };
        let unchecked_result = |missing_seq: u64| {
            MapAuditResult::Unchecked(
                seq,
                format!(
                    "{name} needs the record of leaf {missing_seq}, which was erased before the audit"
                ),
            )
        };
        // Without kept runs, each commitment would read the ledger up to the same record.
        let is_still_missing = |missing_seq: &u64| {
            !self.is_resumable && !definition.is_key_map() && !erased.contains(*missing_seq)
        };
        if let Some(missing_seq) = self.unreadable_seq.filter(is_still_missing) {
            return Ok(Some(unchecked_result(missing_seq)));
        }
        // Build the runs. If a kept run is damaged, build its range from the ledger alone.
        let mut builder =
            MapRunBuilder::new(self.ledger, self.folder, definition, erased, self.cancel);
        builder.is_durable = self.is_resumable;
        let mut runs = Vec::new();
        let build_result = map.runs().try_for_each(|seqs| {
            let run = match builder.build(seqs.clone(), &self.runs) {
                Err(error)
                    if error
                        .file_and_offset()
                        .is_some_and(|(file, _)| file.starts_with(self.folder.dir()))
                        && error.code() == Code::Corrupt =>
                {
                    builder.build(seqs, &[])
                }
                build_result => build_result,
            };
            run.map(|run| runs.push(run))
        });
        // Keep the new runs for the next commitment, in place of those that they cover.
        let rebuilt_map = committed_map_from_runs(definition, &runs);
        let missing_seq = builder.missing_document_seq.get();
        let built_end_seq = rebuilt_map.ends.last().copied().unwrap_or(0);
        self.runs.retain(|run| {
            run.footer.definition != *definition || run.seqs().start >= built_end_seq
        });
        self.runs.extend(runs);
        // Compare the maps. A missing document makes the commitment invalid unless an erasure explains
        // it.
        Ok(match (build_result, missing_seq) {
            (Ok(()), _) => (rebuilt_map != *map && !seeded_bug!("audit_trusts_roots")).then(|| {
                MapAuditResult::Invalid(
                    seq,
                    format!("{name} differs from the one that the log gives"),
                )
            }),
            // A hidden record is erased, but its document may still be in the files.
            (Err(_), Some(missing_seq))
                if self.log_scan.erased_positions.contains(missing_seq)
                    || self.ledger.is_document_hidden(missing_seq)
                    || (self.is_erased)(missing_seq) =>
            {
                self.unreadable_seq = Some(missing_seq);
                Some(unchecked_result(missing_seq))
            }
            (Err(_), Some(missing_seq)) => Some(MapAuditResult::Invalid(
                seq,
                format!("the document of leaf {missing_seq} is missing, and no erasure names it"),
            )),
            (Err(error), None) if error.code() == Code::InvalidArgument => {
                Some(MapAuditResult::Invalid(
                    seq,
                    format!("{name} cannot contain all records: {}", error.detail()),
                ))
            }
            (Err(error), None) => return Err(error),
        })
    }
}

fn progress_header(ledger: &Ledger) -> FileHeader {
    FileHeader { kind: FileKind::MapAuditProgress, owner_id: ledger.collection_id(), number: 0 }
}

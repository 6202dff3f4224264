//! Makes an evidence file: finds the records, requests their receipts and their completeness proof
//! (`answer` in the code), and checks these as the reader of the file will.

use std::collections::{BTreeSet, HashMap};

use blockdb::api::witnessed::ProofRecipient;
use blockdb::proof::period::Period;
use blockdb::proof::timestamp::is_timestamp;
use blockdb::proof::{
    CheckOptions, Checkpoint, ConsistencyProof, Note, Receipt, TlogProof, VerifierKeys,
};
use blockdb::unstable::supervision::MemoryReservation;
use blockdb::{
    Code, Collection, Db, Document, Error, Find, LogBound, Object, ProveOptions, Record, Result,
    Timestamp, check_with,
};

use crate::completeness_request::{CompletenessProof, UnprovenReason, request_completeness};
use crate::consistency::add_consistency_proof;
use crate::pages::evidence_page;
use crate::reader::file::{RECORDS_MAX, UnsignedMetadata};
use crate::reader::proofs::check_proofs;

/// Bytes of all receipts and the answer in one file. There is room for the largest document.
pub const RECEIPTS_BYTES_MAX: usize = 20 << 20;

/// The approximate size of a receipt without its document.
const RECEIPT_OVERHEAD_BYTES: usize = 1500;
/// The memory for making a file, as a multiple of its receipts. Each document is held as a record, as a receipt, as a
/// checked receipt, and twice in base64.
const MEMORY_PER_RECEIPT_BYTE: usize = 6;

/// The error for records that do not fit into a page.
pub(crate) fn too_large_error(detail: &str) -> Error {
    let advice = "narrow the filter, or prove all its records in a file of any size: give `blockdb evidence` the same period, --time and --filter, and -o FILE.period";
    Error::new(Code::TooLarge, detail).note(advice)
}

/// The records of an evidence file, in the terms of [`Find`]. The default selects the newest revision of each key.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// The filter.
    pub filter: Object,
    /// The fields to sort by; a leading `-` means descending.
    pub sort: Vec<String>,
    /// The maximum number of records.
    pub limit: Option<u64>,
    /// The time whose state is read, in RFC 3339.
    pub as_of: Option<String>,
    /// The sequence number after which the state is read.
    pub as_of_seq: Option<u64>,
    /// Whether all revisions are searched, and not only the newest one of each key.
    pub all_revisions: bool,
}

impl Selection {
    /// The query that finds the records.
    pub fn find(&self, collection: &Collection) -> Result<Find> {
        let as_of_bound = LogBound::moment(self.as_of.as_deref(), self.as_of_seq)?;
        let find = collection.find(self.filter.clone())?.sort_by(&self.sort)?;
        let find = find.as_of(as_of_bound).all_revisions(self.all_revisions);
        Ok(match self.limit {
            Some(limit) => find.limit(limit),
            None => find,
        })
    }

    fn unsigned_metadata(
        &self,
        verifier_key_lines: String,
        now: Timestamp,
    ) -> Result<UnsignedMetadata> {
        let position = self.as_of_seq.map(|seq| format!("position {seq} of the log"));
        Ok(UnsignedMetadata {
            made_at: now.to_string(),
            filter: Document::from_value(&self.filter)?.to_json(),
            sort: self.sort.clone(),
            limit: self.limit.map(|limit| limit.to_string()),
            as_of: self.as_of.clone().or(position),
            all_revisions: self.all_revisions,
            keys: verifier_key_lines,
        })
    }
}

/// A new evidence file.
#[derive(Clone, Debug)]
pub struct Evidence {
    /// The content of the file.
    pub html: String,
    /// The number of its records.
    pub records: usize,
    /// The fingerprints of the keys that have signed them.
    pub fingerprints: Vec<String>,
    /// Why the file does not prove that no other record matches. `None` if it has a completeness proof.
    pub unproven_reason: Option<UnprovenReason>,
    /// Whether a database that is open for writing would prove completeness up to a later time.
    pub is_stale: bool,
    /// Whether the witnesses of the collection have not signed in time.
    pub lacks_witnesses: bool,
    /// The names of the witnesses whose signatures are in each proof of the file. Only a reader with their keys verifies them.
    pub witnesses: BTreeSet<String>,
    /// What it proves, if it has all records of a period.
    pub period: Option<Period>,
}

/// Makes the evidence file for the selected records of the collection `name`. `now` is stated as the time of making.
///
/// If the collection has an answer to the selection, the file contains it and has exactly its records, which can be none. A range
/// of `$time` without other conditions is proven for every collection. The call waits some seconds for the witnesses of a server.
///
/// Errors: `not_found` if no record matches and no completeness proof shows this, or `read_only` if only a
/// map commitment is missing for it; `too_large` beyond [`RECORDS_MAX`] or [`RECEIPTS_BYTES_MAX`];
/// `conflict` if a record is erased meanwhile; and those of [`Collection::find`] and [`Collection::prove`].
pub fn collect(db: &Db, name: &str, selection: &Selection, now: Timestamp) -> Result<Evidence> {
    collect_for_recipient(
        db,
        name,
        selection,
        now,
        ProofRecipient { keys: None, has_server: !db.is_embedded() },
    )
}

/// [`collect`] for a known reader, whose check accepts the file. Further errors are those of [`ProofRecipient::issue_witnessed_proof`] and
/// [`ProofRecipient::consistency_proof_to`].
pub fn collect_for_recipient(
    db: &Db,
    name: &str,
    selection: &Selection,
    now: Timestamp,
    recipient: ProofRecipient<'_>,
) -> Result<Evidence> {
    build_evidence(
        db,
        name,
        selection,
        find_matches(&db.collection(name), selection)?,
        now,
        recipient,
    )
}

/// The records that a query has found.
pub(crate) struct Matches {
    records: Vec<Record>,
    /// Whether more records match than the selection's limit.
    is_truncated: bool,
    /// The part of a server's memory budget that `records` take.
    memory: MemoryReservation,
}

/// Makes the file. The collection can have changed since the query that returned `matches`.
pub(crate) fn build_evidence(
    db: &Db,
    name: &str,
    selection: &Selection,
    mut matches: Matches,
    now: Timestamp,
    recipient: ProofRecipient<'_>,
) -> Result<Evidence> {
    let receipt_bytes = |record: &Record| record.document.len_bytes() + RECEIPT_OVERHEAD_BYTES;
    let receipts_bytes = RECEIPTS_BYTES_MAX.min(matches.records.iter().map(receipt_bytes).sum());
    matches.memory.grow_to((MEMORY_PER_RECEIPT_BYTE * receipts_bytes) as u64)?;
    let collection = db.collection(name);
    let key_lines = db.verifier_key()?;
    let keys = VerifierKeys::parse(&key_lines)?;
    // Request the completeness proof, and wait until the witnesses have cosigned its checkpoint.
    let mut had_proof = false;
    let witnessed = recipient.issue_witnessed_proof(&collection, |use_last_cosigned| {
        let completeness = if matches.is_truncated {
            Err(UnprovenReason::over_limit())
        } else {
            request_completeness(db, name, selection, &keys, use_last_cosigned)?
        };
        let note = match (&completeness, matches.records.iter().max_by_key(|record| record.seq)) {
            (Ok(completeness), _) => completeness.head.checkpoint.clone(),
            // A retry for a cosigned checkpoint must not drop the completeness proof of the first attempt.
            (Err(reason), _) if had_proof => {
                return Err(Error::new(Code::PreconditionFailed, reason.detail.as_str()));
            }
            (Err(reason), None) => return Err(no_match_error(reason)),
            (Err(_), Some(newest)) => {
                TlogProof::parse(&prove(&collection, newest, None)?.proof)?.checkpoint
            }
        };
        had_proof = completeness.is_ok();
        Ok((completeness, note))
    })?;
    let mut completeness = witnessed.proof;
    let is_stale = completeness.as_ref().is_ok_and(|it| it.is_stale(now.micros()));
    let period = completeness.as_ref().ok().and_then(|it| it.period.clone());
    let records = match &mut completeness {
        Ok(completeness) => sort_like_query(&collection, selection, completeness, matches.records)?,
        Err(_) => matches.records,
    };
    // Request the receipts. The completeness proof is included if it fits next to them.
    let answer_checkpoint =
        completeness.as_ref().ok().map(|completeness| &completeness.head.checkpoint[..]);
    let (receipts, consistency_proof) = prove_all(&collection, &records, answer_checkpoint)?;
    let witnesses = common_witnesses(&receipts, answer_checkpoint)?;
    let free_bytes = RECEIPTS_BYTES_MAX - receipts.iter().map(Vec::len).sum::<usize>();
    let answer = completeness.map(|completeness| completeness.encode(consistency_proof)).and_then(
        |answer| {
            if answer.len() <= free_bytes { Ok(answer) } else { Err(UnprovenReason::too_large()) }
        },
    );

    if let (Some(_), Err(reason)) = (&period, &answer) {
        return Err(too_large_error(&reason.detail));
    }
    // A file that its reader would refuse is never written.
    let check_one = |receipt: &[u8], options: CheckOptions<'_>| check_with(receipt, &keys, options);
    let included_answer = answer.as_deref().ok();
    let findings =
        check_proofs(&receipts, included_answer, &keys, CheckOptions::default(), check_one)?;
    for (record, proven) in records.iter().zip(&findings.records) {
        // The documents can differ, because a query adds the defaults of the schema.
        if (record.seq, record.timestamp) != (proven.record.seq, proven.record.timestamp) {
            return Err(record_removed_error(record));
        }
    }
    let html =
        evidence_page(&selection.unsigned_metadata(key_lines, now)?, included_answer, &receipts);
    Ok(Evidence {
        html: add_consistency_proof(html, &collection, recipient)?,
        period,
        records: records.len(),
        fingerprints: findings.signer_fingerprints,
        unproven_reason: answer.err(),
        is_stale,
        lacks_witnesses: witnessed.lacks_witnesses,
        witnesses,
    })
}

/// The witnesses that have signed the checkpoints of all receipts, and `answer_checkpoint`.
fn common_witnesses(
    receipts: &[Vec<u8>],
    answer_checkpoint: Option<&str>,
) -> Result<BTreeSet<String>> {
    let mut notes = BTreeSet::from_iter(answer_checkpoint.map(str::to_owned));
    for receipt in receipts {
        notes.insert(TlogProof::parse(&Receipt::decode(receipt)?.proof)?.checkpoint);
    }
    let witness_sets = notes.iter().map(|note| witnesses_of(note)).collect::<Result<Vec<_>>>()?;
    Ok(witness_sets.into_iter().reduce(|common, names| &common & &names).unwrap_or_default())
}

/// The names of the witnesses in a signed checkpoint. Lines named `blockdb/...` carry leaves, and are not signatures.
pub(crate) fn witnesses_of(note: &str) -> Result<BTreeSet<String>> {
    let note = Note::parse(note)?;
    let origin = Checkpoint::parse_text(note.text())?.origin;
    let lines = note.signatures().iter().filter(|line| !is_timestamp(line));
    let names = lines.map(|line| line.name.clone());
    Ok(names.filter(|name| *name != origin && !name.starts_with("blockdb/")).collect())
}

/// Reads the records of a selection. It stops at the first record beyond a limit.
pub(crate) fn find_matches(collection: &Collection, selection: &Selection) -> Result<Matches> {
    let limit = selection.limit.map(|limit| limit.saturating_add(1));
    let mut records = Vec::new();
    let mut bytes = 0;
    let mut memory = MemoryReservation::default();
    for record in (Selection { limit, ..selection.clone() }).find(collection)?.iter()? {
        let record = record?;
        if selection.limit == Some(records.len() as u64) {
            return Ok(Matches { records, is_truncated: true, memory });
        }
        if records.len() == RECORDS_MAX {
            let detail =
                format!("more than {RECORDS_MAX} records match, the limit of an evidence file");
            return Err(too_large_error(&detail));
        }
        bytes += record.document.len_bytes();
        check_size_limit(bytes)?;
        memory.grow_to((bytes + records.len() * size_of::<Record>()) as u64)?;
        records.push(record);
    }
    Ok(Matches { records, is_truncated: false, memory })
}

/// Takes the records of an answer, and sorts them like the query result `matched`. Those that a query omits, such as
/// soft deletes, come last.
fn sort_like_query(
    collection: &Collection,
    selection: &Selection,
    completeness: &mut CompletenessProof,
    matched: Vec<Record>,
) -> Result<Vec<Record>> {
    let ranks_in = |matched: &[Record]| -> HashMap<u64, usize> {
        matched.iter().map(|record| record.seq).zip(0..).collect()
    };
    let mut records = std::mem::take(&mut completeness.records);
    let mut ranks = ranks_in(&matched);
    if completeness.period.is_some() && selection.sort.is_empty() {
        records.sort_by_key(|record| record.seq);
        return Ok(records);
    }
    if !selection.sort.is_empty() && records.iter().any(|it| !ranks.contains_key(&it.seq)) {
        // Records were written after the query. It is repeated for the state that the answer shows.
        let all_revisions = selection.all_revisions || completeness.period.is_some();
        let selection_at_proof = Selection {
            as_of_seq: Some(completeness.last_seq),
            all_revisions,
            ..selection.clone()
        };
        ranks = ranks_in(&find_matches(collection, &selection_at_proof)?.records);
    }
    records.sort_by_key(|record| ranks.get(&record.seq).copied().unwrap_or(usize::MAX));
    Ok(records)
}

/// Requests a receipt for each record. The record that is last in the log is proven first, and its checkpoint is the anchor.
/// The other receipts keep the checkpoints that the database chooses, because witnesses may have signed only those.
///
/// Also returns the consistency proof from the anchor to `answer_checkpoint`, if their sizes differ.
pub(crate) fn prove_all(
    collection: &Collection,
    records: &[Record],
    answer_checkpoint: Option<&str>,
) -> Result<(Vec<Vec<u8>>, Option<ConsistencyProof>)> {
    let Some(last) = records.iter().max_by_key(|record| record.seq) else {
        return Ok((Vec::new(), None));
    };
    let mut anchor_receipt = prove(collection, last, answer_checkpoint)?;
    let anchor = TlogProof::parse(&anchor_receipt.proof)?;
    let anchor_size = tree_size(&anchor)?;
    // The path between two sizes is the same in both directions.
    let consistency_proof =
        anchor_receipt.since.take().filter(|proof| proof.held_size != anchor_size);
    let consistency_proof =
        consistency_proof.map(|proof| ConsistencyProof { held_size: anchor_size, ..proof });
    let mut receipts = Vec::with_capacity(records.len());
    let mut bytes = 0;
    for record in records {
        let mut receipt = if record.seq == last.seq {
            anchor_receipt.clone()
        } else {
            prove(collection, record, Some(&anchor.checkpoint))?
        };
        if tree_size(&TlogProof::parse(&receipt.proof)?)? == anchor_size {
            receipt.since = None;
        }
        let receipt = receipt.encode();
        bytes += receipt.len();
        check_size_limit(bytes)?;
        receipts.push(receipt);
    }
    Ok((receipts, consistency_proof))
}

/// The receipt of a record with its document. A file never withholds a document, because its answer would show it.
fn prove(
    collection: &Collection,
    record: &Record,
    since_checkpoint: Option<&str>,
) -> Result<Receipt> {
    let revision = Some(record.revision);
    let since = since_checkpoint.map(str::to_owned);
    let receipt = match collection
        .prove_with(&record.key, &ProveOptions { revision, since, ..Default::default() })
    {
        Err(error) if error.code() == Code::NotFound => {
            Err(record_removed_error(record).note(error.detail()))
        }
        receipt => Receipt::decode(&receipt?),
    }?;
    if receipt.opening.is_some() { Ok(receipt) } else { Err(record_removed_error(record)) }
}

fn tree_size(proof: &TlogProof) -> Result<u64> {
    Ok(Checkpoint::parse_text(Note::parse(&proof.checkpoint)?.text())?.size)
}

pub(crate) fn check_size_limit(bytes: usize) -> Result<()> {
    if bytes <= RECEIPTS_BYTES_MAX {
        return Ok(());
    }
    let mib = RECEIPTS_BYTES_MAX >> 20;
    let detail =
        format!("the records and their proofs exceed {mib} MiB, the limit of an evidence file");
    Err(too_large_error(&detail))
}

fn no_match_error(reason: &UnprovenReason) -> Error {
    let detail = "no record matches; change the filter or the period";
    let code = if reason.code == Code::ReadOnly { Code::ReadOnly } else { Code::NotFound };
    Error::new(code, detail)
        .note(format!("the file cannot prove that none exists: {}", reason.detail))
}

fn record_removed_error(record: &Record) -> Error {
    let seq = record.seq;
    let detail = format!(
        "the record with seq {seq} was erased or replaced while the file was made; try again"
    );
    Error::new(Code::Conflict, detail)
}

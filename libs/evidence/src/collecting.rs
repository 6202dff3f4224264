//! Makes an evidence file: finds the records, requests their receipts, and checks these as the reader of the file will.

use blockdb::proof::{CheckOptions, Checkpoint, Note, Receipt, TlogProof, VerifierKeys};
use blockdb::{
    Code, Collection, Db, Document, Error, Find, LogBound, Object, ProveOptions, Record, Result,
    Timestamp, check_with,
};

use crate::pages::evidence_page;
use crate::reader::file::{RECORDS_MAX, Remarks};
use crate::reader::proofs::examine;

/// Bytes of all receipts in one file. There is room for the largest document.
pub const RECEIPTS_BYTES_MAX: usize = 20 << 20;

const NARROW: &str = "narrow the filter or the period, and make several files";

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
        let moment = LogBound::moment(self.as_of.as_deref(), self.as_of_seq)?;
        let find = collection.find(self.filter.clone())?.sort_by(&self.sort)?;
        let find = find.as_of(moment).all_revisions(self.all_revisions);
        Ok(match self.limit {
            Some(limit) => find.limit(limit),
            None => find,
        })
    }

    fn remarks(&self, keys: String, now: Timestamp) -> Result<Remarks> {
        let position = self.as_of_seq.map(|seq| format!("position {seq} of the log"));
        Ok(Remarks {
            made_at: now.to_string(),
            filter: Document::from_value(&self.filter)?.to_json(),
            sort: self.sort.clone(),
            limit: self.limit.map(|limit| limit.to_string()),
            as_of: self.as_of.clone().or(position),
            all_revisions: self.all_revisions,
            keys,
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
}

/// Makes the evidence file for the selected records of the collection `name`. `now` is stated as the time of making.
///
/// Errors: `not_found` if no record matches; `too_large` beyond [`RECORDS_MAX`] or [`RECEIPTS_BYTES_MAX`]; `conflict` if a
/// record is erased meanwhile; and those of [`Collection::find`] and [`Collection::prove`].
pub fn collect(db: &Db, name: &str, selection: &Selection, now: Timestamp) -> Result<Evidence> {
    let collection = db.collection(name);
    let records = matches(&selection.find(&collection)?)?;
    let receipts = prove_all(&collection, &records)?;

    // A file that its reader would refuse is never written.
    let key_lines = db.verifier_key()?;
    let keys = VerifierKeys::parse(&key_lines)?;
    let check_one = |receipt: &[u8], options: CheckOptions<'_>| check_with(receipt, &keys, options);
    let findings = examine(&receipts, &keys, CheckOptions::default(), check_one)?;
    for (found, proven) in records.iter().zip(&findings.records) {
        let is_same = found.seq == proven.record.seq && found.document == proven.record.document;
        if !is_same || !proven.body_matches {
            return Err(removed(found));
        }
    }
    let html = evidence_page(&selection.remarks(key_lines, now)?, &receipts);
    Ok(Evidence { html, records: records.len(), fingerprints: findings.fingerprints })
}

/// Reads the records of a query. It stops at the first record beyond a limit.
fn matches(find: &Find) -> Result<Vec<Record>> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    for record in find.iter()? {
        let record = record?;
        if records.len() == RECORDS_MAX {
            let detail =
                format!("more than {RECORDS_MAX} records match, the limit of an evidence file");
            return Err(Error::new(Code::TooLarge, detail).note(NARROW));
        }
        bytes += record.document.len_bytes();
        check_bytes(bytes)?;
        records.push(record);
    }
    Ok(records)
}

/// Requests a receipt for each record. The record that is last in the log is proven first, and its checkpoint is the anchor.
/// The other receipts keep the checkpoints that the database chooses, because witnesses may have signed only those.
fn prove_all(collection: &Collection, records: &[Record]) -> Result<Vec<Vec<u8>>> {
    let last = records.iter().max_by_key(|record| record.seq).ok_or_else(|| {
        let detail = "no record matches, and an evidence file cannot prove that none exists; change the filter or the period";
        Error::new(Code::NotFound, detail)
    })?;
    let anchor_receipt = prove(collection, last, None)?;
    let anchor = TlogProof::parse(&anchor_receipt.proof)?;
    let anchor_size = size_of_log(&anchor)?;
    let (mut receipts, mut bytes) = (Vec::with_capacity(records.len()), 0);
    for record in records {
        let mut receipt = match record.seq == last.seq {
            true => anchor_receipt.clone(),
            false => prove(collection, record, Some(&anchor.checkpoint))?,
        };
        if size_of_log(&TlogProof::parse(&receipt.proof)?)? == anchor_size {
            receipt.since = None;
        }
        let receipt = receipt.encode();
        bytes += receipt.len();
        check_bytes(bytes)?;
        receipts.push(receipt);
    }
    Ok(receipts)
}

fn prove(collection: &Collection, record: &Record, anchor: Option<&str>) -> Result<Receipt> {
    let (revision, since) = (Some(record.revision), anchor.map(str::to_owned));
    match collection
        .prove_with(&record.key, &ProveOptions { revision, since, ..Default::default() })
    {
        Err(error) if error.code() == Code::NotFound => Err(removed(record).note(error.detail())),
        receipt => Receipt::decode(&receipt?),
    }
}

fn size_of_log(proof: &TlogProof) -> Result<u64> {
    Ok(Checkpoint::parse_text(Note::parse(&proof.checkpoint)?.text())?.size)
}

fn check_bytes(bytes: usize) -> Result<()> {
    if bytes <= RECEIPTS_BYTES_MAX {
        return Ok(());
    }
    let mib = RECEIPTS_BYTES_MAX >> 20;
    let detail =
        format!("the records and their proofs exceed {mib} MiB, the limit of an evidence file");
    Err(Error::new(Code::TooLarge, detail).note(NARROW))
}

fn removed(record: &Record) -> Error {
    let seq = record.seq;
    let detail = format!(
        "the record with seq {seq} was erased or replaced while the file was made; try again"
    );
    Error::new(Code::Conflict, detail)
}

//! Requests the completeness proof for an evidence file: that of a query (`answer`), or that of a period.

use blockdb::api::operation::answers::{CompletenessProofChunk, ProveFind};
use blockdb::proof::answer::{AnswerDecoder, AnswerHeader};
use blockdb::proof::period::{self, Period, PeriodVerdict, check_period};
use blockdb::proof::{ConsistencyProof, VerifierKeys};
use blockdb::{
    AnswerOptions, Code, Collection, Db, Document, Error, Object, Record, Result, check_answer,
};

use crate::file_builder::{RECEIPTS_BYTES_MAX, Selection, check_size_limit, too_large_error};
use crate::reader::file::RECORDS_MAX;
use crate::unread_times::require_readable_times;

/// Why a file has no completeness proof. Its records are proven, but not that no others match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnprovenReason {
    /// The kind of reason. With `read_only`, a database that is open for writing can make the answer.
    pub code: Code,
    /// The reason in words.
    pub detail: String,
}

impl UnprovenReason {
    /// More records match than the selection's limit.
    pub(crate) fn over_limit() -> Self {
        Self::invalid_argument("more records match than the limit allows; leave out the limit")
    }

    /// The answer does not fit into the file.
    pub(crate) fn too_large() -> Self {
        let detail = format!(
            "with its proof, the file would exceed {RECORDS_MAX} records or {} MiB; narrow the filter",
            RECEIPTS_BYTES_MAX >> 20
        );
        UnprovenReason { code: Code::TooLarge, detail }
    }

    fn invalid_argument(detail: &str) -> Self {
        UnprovenReason { code: Code::InvalidArgument, detail: detail.to_owned() }
    }
}

/// A checked completeness proof of a query or of a period.
pub(crate) struct CompletenessProof {
    /// The head of the proof, with the signed checkpoint.
    pub head: AnswerHeader,
    /// The encoded pages. A period has none.
    pages: Option<Vec<u8>>,
    /// Its records, without erased ones.
    pub records: Vec<Record>,
    /// The position of the last leaf whose state it shows.
    pub last_seq: u64,
    /// What it proves, if it is the proof of a period.
    pub period: Option<Period>,
}

impl CompletenessProof {
    /// Whether a database that can write would prove completeness up to a later time.
    pub fn is_stale(&self, now_us: i64) -> bool {
        match &self.period {
            Some(period) if period.is_closed => false,
            Some(period) if *period.times().end() < now_us => period.question.as_of_seq.is_none(),
            _ => self.head.is_stale(now_us),
        }
    }

    /// Its bytes, with `consistency_proof` as the consistency proof from the anchor of its file.
    pub fn encode(self, consistency_proof: Option<ConsistencyProof>) -> Vec<u8> {
        let head = AnswerHeader { since: consistency_proof, ..self.head };
        match self.pages {
            Some(pages) => [head.encode(), pages].concat(),
            None => period::encode(&head),
        }
    }
}

/// Requests the proof that `selection` is complete, and checks it with `keys`. With `use_last_cosigned`, it is the last one that witnesses have
/// signed. After the inner error, the file is made without it.
pub(crate) fn request_completeness(
    db: &Db,
    name: &str,
    selection: &Selection,
    keys: &VerifierKeys,
    use_last_cosigned: bool,
) -> Result<Result<CompletenessProof, UnprovenReason>> {
    if selection.as_of.is_some() {
        let detail =
            "completeness cannot be proven as of a time; give a position in the log instead";
        return Ok(Err(UnprovenReason::invalid_argument(detail)));
    }
    let filter = Document::from_value(&selection.filter)?;
    // A followed collection captures a table of PostgreSQL. The source times are its commit times.
    let uses_source_time = period::source_time_range(&filter).is_some()
        && selection.as_of_seq.is_none()
        && db.collection(name).describe()?.settings.is_followed();
    let is_period_proof = uses_source_time || period::times_of(&filter).is_some();
    if !is_period_proof && let Err(error) = require_readable_times(&db.collection(name), selection)
    {
        return to_unproven_reason(error).map(Err);
    }
    // A period has all its revisions. A collection without revisions needs no proof of them.
    let should_prove_history = selection.all_revisions
        || is_period_proof && db.collection(name).describe()?.settings.revisions;
    let mut request = ProveFind {
        collection: name.to_owned(),
        period: is_period_proof,
        filter,
        history: should_prove_history,
        totals: false,
        sum: None,
        as_of_seq: selection.as_of_seq,
        since: None,
        last: use_last_cosigned,
        cursor: None,
    };
    // `Collection::prove_find` has no limit. An answer can be far larger than its records, because it has erased ones too.
    let mut bytes = Vec::new();
    loop {
        let CompletenessProofChunk { answer, next_cursor } =
            match request.fetch_chunk(&db.collection(name)) {
                Ok(chunk) => chunk,
                Err(error)
                    if is_period_proof
                        && selection.limit.is_none()
                        && error.code() == Code::TooLarge =>
                {
                    return Err(too_large_error(error.detail()));
                }
                Err(error) => return to_unproven_reason(error).map(Err),
            };
        bytes.extend(answer.0);
        if bytes.len() > RECEIPTS_BYTES_MAX {
            return Ok(Err(UnprovenReason::too_large()));
        }
        request.cursor = next_cursor;
        if request.cursor.is_none() {
            break;
        }
    }
    // Check the proof as a reader would, and apply the limits of an evidence file.
    let query = request.proven_query()?;
    let expected = AnswerOptions {
        filter: Some(&query.filter),
        form: Some(query.form),
        as_of_seq: query.as_of_seq,
        ..AnswerOptions::default()
    };
    let proof = if request.period {
        completeness_from_period(&db.collection(name), &bytes, keys, expected)?
    } else {
        completeness_from_answer(&bytes, keys, expected)?
    };
    Ok(match proof.records.len() {
        count if selection.limit.is_some_and(|limit| count as u64 > limit) => {
            Err(UnprovenReason::over_limit())
        }
        count if count > RECORDS_MAX && is_period_proof => {
            return Err(too_large_error(&format!(
                "the period has more than {RECORDS_MAX} revisions, the limit of an evidence file"
            )));
        }
        count if count > RECORDS_MAX => Err(UnprovenReason::too_large()),
        _ => Ok(proof),
    })
}

fn completeness_from_answer(
    bytes: &[u8],
    keys: &VerifierKeys,
    expected: AnswerOptions<'_>,
) -> Result<CompletenessProof> {
    let checked = check_answer(bytes, keys, expected)?;
    let mut decoder = AnswerDecoder(bytes);
    Ok(CompletenessProof {
        head: decoder.read_header()?,
        pages: Some(decoder.0.to_vec()),
        last_seq: expected.as_of_seq.unwrap_or(checked.covered - 1),
        records: checked.records,
        period: None,
    })
}

/// The proof names the records of the period, and a search in all revisions reads them.
fn completeness_from_period(
    collection: &Collection,
    bytes: &[u8],
    keys: &VerifierKeys,
    expected: AnswerOptions<'_>,
) -> Result<CompletenessProof> {
    let PeriodVerdict { period: proven, checkpoint, .. } = check_period(bytes, keys, expected)?;
    let seq_condition =
        Object::from_iter([("$gte", proven.seqs.start as i64), ("$lt", proven.seqs.end as i64)]);
    let selection_by_seq = Selection {
        filter: Object::from_iter([("$seq", seq_condition)]),
        all_revisions: true,
        ..Selection::default()
    };
    let mut records = Vec::new();
    let mut total_bytes = 0;
    for record in selection_by_seq.find(collection)?.iter()? {
        let record = record?;
        if proven.records.contains(&record.seq) {
            total_bytes += record.document.len_bytes();
            check_size_limit(total_bytes)?;
            records.push(record);
        }
    }
    if records.len() < proven.records.len() {
        let detail = "a record of the period was erased while the file was made; try again";
        return Err(Error::new(Code::Conflict, detail));
    }
    Ok(CompletenessProof {
        head: period::decode(bytes)?,
        pages: None,
        last_seq: expected.as_of_seq.unwrap_or(checkpoint.size - 1),
        records,
        period: Some(proven),
    })
}

/// Converts an error that prevents a completeness proof, but not receipts. Any other error is returned as such.
fn to_unproven_reason(error: Error) -> Result<UnprovenReason> {
    match error.code() {
        // No map fits the query.
        Code::PreconditionFailed
        | Code::InvalidArgument
        | Code::TooLarge
        // This process or node cannot write a map commitment, or is still building the maps.
        | Code::ReadOnly
        | Code::NotLeader
        | Code::RateLimited
        | Code::StorageFull
        | Code::Unsupported
        | Code::Unavailable => {
            Ok(UnprovenReason { code: error.code(), detail: error.detail().to_owned() })
        }
        _ => Err(error),
    }
}

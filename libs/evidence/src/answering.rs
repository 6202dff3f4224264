//! Requests the answer for an evidence file, if the collection can prove that the selection is complete.

use blockdb::api::operation::answers::{AnswerPiece, ProveFind};
use blockdb::proof::answer::{Head, Pieces};
use blockdb::proof::{ConsistencyProof, VerifierKeys};
use blockdb::{AnswerOptions, Code, Db, Document, Error, Record, Result, check_answer};

use crate::collecting::{RECEIPTS_BYTES_MAX, Selection};
use crate::reader::file::RECORDS_MAX;

/// Why a file has no answer. Its records are proven, but not that they are all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unanswered {
    /// The kind of reason. With `read_only`, a database that is open for writing can make the answer.
    pub code: Code,
    /// The reason in words.
    pub detail: String,
}

impl Unanswered {
    /// More records match than the selection's limit.
    pub(crate) fn by_limit() -> Self {
        Self::invalid("more records match than the limit allows; leave out the limit")
    }

    /// The answer does not fit into the file.
    pub(crate) fn by_size() -> Self {
        let detail = format!(
            "with its proof, the file would exceed {RECORDS_MAX} records or {} MiB; narrow the filter",
            RECEIPTS_BYTES_MAX >> 20
        );
        Unanswered { code: Code::TooLarge, detail }
    }

    fn invalid(detail: &str) -> Self {
        Unanswered { code: Code::InvalidArgument, detail: detail.to_owned() }
    }
}

/// A checked answer.
pub(crate) struct Answered {
    /// Its head.
    pub head: Head,
    /// The encoded pages.
    pub pages: Vec<u8>,
    /// Its records, without erased ones.
    pub records: Vec<Record>,
    /// The position of the last leaf whose state it shows.
    pub last_seq: u64,
}

impl Answered {
    /// The bytes of the answer, with `link` as the consistency proof from the anchor of its file.
    pub fn encode(self, link: Option<ConsistencyProof>) -> Vec<u8> {
        [Head { since: link, ..self.head }.encode(), self.pages].concat()
    }
}

/// Requests the answer to `selection`, and checks it with `keys`. After the inner error, the file is made without it.
pub(crate) fn ask(
    db: &Db,
    name: &str,
    selection: &Selection,
    keys: &VerifierKeys,
) -> Result<Result<Answered, Unanswered>> {
    if selection.as_of.is_some() {
        let detail = "an answer cannot be proven as of a time; give a position in the log instead";
        return Ok(Err(Unanswered::invalid(detail)));
    }
    let mut request = ProveFind {
        collection: name.to_owned(),
        filter: Document::from_value(&selection.filter)?,
        history: selection.all_revisions,
        totals: false,
        sum: None,
        as_of_seq: selection.as_of_seq,
        since: None,
        last: false,
        cursor: None,
    };
    // `Collection::prove_find` has no limit. An answer can be far larger than its records, because it has erased ones too.
    let mut bytes = Vec::new();
    loop {
        let AnswerPiece { answer, next_cursor } = match piece(db, &request) {
            Ok(piece) => piece,
            Err(error) => return unanswered(error).map(Err),
        };
        bytes.extend(answer.0);
        if bytes.len() > RECEIPTS_BYTES_MAX {
            return Ok(Err(Unanswered::by_size()));
        }
        request.cursor = next_cursor;
        if request.cursor.is_none() {
            break;
        }
    }
    let question = request.question()?;
    let expected = AnswerOptions {
        filter: Some(&question.filter),
        form: Some(question.form),
        as_of_seq: question.as_of_seq,
        ..AnswerOptions::default()
    };
    let checked = check_answer(&bytes, keys, expected)?;
    if selection.limit.is_some_and(|limit| checked.count > limit) {
        return Ok(Err(Unanswered::by_limit()));
    }
    if checked.records.len() > RECORDS_MAX {
        return Ok(Err(Unanswered::by_size()));
    }
    let mut pieces = Pieces(&bytes);
    Ok(Ok(Answered {
        head: pieces.head()?,
        pages: pieces.0.to_vec(),
        last_seq: question.as_of_seq.unwrap_or(checked.covered - 1),
        records: checked.records,
    }))
}

fn piece(db: &Db, request: &ProveFind) -> Result<AnswerPiece> {
    let json = db.perform_named("collection.prove_find", &Document::from_serialize(request)?)?;
    serde_json::from_str(&json)
        .map_err(|error| Error::new(Code::Internal, format!("invalid piece of an answer: {error}")))
}

/// The errors that prevent an answer, but not receipts. Others are returned.
fn unanswered(error: Error) -> Result<Unanswered> {
    match error.code() {
        // No map fits the question.
        Code::PreconditionFailed
        | Code::InvalidArgument
        | Code::TooLarge
        // This process or node cannot make a statement, or is still building the maps.
        | Code::ReadOnly
        | Code::NotLeader
        | Code::RateLimited
        | Code::StorageFull
        | Code::Unsupported
        | Code::Unavailable => {
            Ok(Unanswered { code: error.code(), detail: error.detail().to_owned() })
        }
        _ => Err(error),
    }
}

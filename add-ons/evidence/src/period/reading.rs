//! Checks a period file offline, and reads its records. Such a file has every revision and erasure of a time
//! range. After its head, each frame has a run of consecutive leaves, or the documents that they replace.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};
use std::ops::Range;
use std::path::Path;

use blockdb::proof::assessment::PresentedCheckpoint;
use blockdb::proof::period::PeriodVerdict;
use blockdb::proof::period::stream::{
    FRAME_BYTES_MAX, PERIOD_FILE_MAGIC, StreamCheck, is_period_file,
};
use blockdb::proof::{Assessment, CheckStatus, LeafRef, LogName, Reader, VerifierKeys};
use blockdb::unstable::system::{Host, Workers};
use blockdb::{AnswerOptions, Code, Document, Error, Record, Result};

use crate::reader::proofs::fingerprints_of_signers;

/// The bytes that are read for each thread before they are checked.
const BYTES_PER_WORKER: usize = 6 << 20;
/// The same limit for the number of frames, which can be tiny.
const FRAMES_PER_WORKER: usize = 8;
/// One thread reads the file, and cannot keep more of them busy.
pub(super) const WORKERS_MAX: usize = 8;

/// Gets the leaf and the body of a record, and the document that it replaces if the file has that.
type RecordVisitor<'a> = &'a mut dyn FnMut(&LeafRef<'_>, &[u8], Option<&Document>) -> Result<()>;

/// A period file whose data is valid.
#[derive(Clone, Debug)]
pub struct CheckedPeriod {
    /// The proven facts.
    pub verdict: PeriodVerdict,
    /// Its signed checkpoint.
    pub note: String,
    /// The fingerprints of the reader's keys that have signed it.
    pub fingerprints: Vec<String>,
    /// What is proven and what is not.
    pub assessment: Assessment,
}

/// A period file whose head is valid. It keeps a few frames in memory for each thread.
#[derive(Debug)]
pub struct PeriodReader<R> {
    source: R,
    stream_check: StreamCheck,
    workers: Workers,
    /// The contents of the frames that are checked together.
    buffer: Vec<u8>,
    /// The revisions that the records of the next run replace.
    previous_revisions: BTreeMap<u64, Document>,
}

impl<R: Read> PeriodReader<R> {
    /// Reads the head, and verifies its checkpoint with the keys that the caller trusts.
    pub fn open(mut source: R, keys: &VerifierKeys) -> Result<Self> {
        let mut magic = [0; PERIOD_FILE_MAGIC.len()];
        source.read_exact(&mut magic).map_err(read_error)?;
        if !is_period_file(&magic) {
            return Err(Error::invalid("this is not a period file"));
        }
        if magic != PERIOD_FILE_MAGIC {
            return Err(Error::new(
                Code::Unsupported,
                "the period file has a newer format; check it with a newer version of BlockDB",
            ));
        }
        let mut frame = Vec::new();
        read_frame(&mut source, &mut frame, 0)?;
        let workers = Workers::for_host(&Host::real()).at_most(WORKERS_MAX);
        Ok(PeriodReader {
            stream_check: StreamCheck::new(&frame, keys)?,
            source,
            workers,
            buffer: frame,
            previous_revisions: BTreeMap::new(),
        })
    }

    /// Checks the whole file. It only fails for invalid data, and for another query than `required_query`. The
    /// assessment says whether the file is proven.
    pub fn assess(
        mut self,
        reader: &Reader<'_>,
        required_query: AnswerOptions<'_>,
    ) -> Result<CheckedPeriod> {
        let mut has_receipt_record = false;
        while self.check_next_frames(&mut |leaf, _, _| {
            has_receipt_record |=
                required_query.expect.is_some_and(|receipt| receipt.leaf.as_ref() == *leaf);
            Ok(())
        })? {}
        let head = self.stream_check.head().clone();
        let fingerprints =
            fingerprints_of_signers(self.stream_check.verified_checkpoint(), reader.keys);
        let verdict = self.stream_check.finish()?;

        let PeriodVerdict { period, checkpoint, witnesses, replaces, .. } = &verdict;
        let presented = PresentedCheckpoint {
            checkpoint,
            witnesses,
            proof: head.since.as_ref(),
            replaces: replaces.as_ref(),
        };
        let (mut assessment, _) =
            reader.assess_log(presented, witnesses.len(), required_query.log)?;
        period.check_matches_query(required_query)?;
        assessment.warn_if_signers_revoked(reader.keys, &head.checkpoint);
        assessment.add_genuine_records(period.count as usize);
        reader.assess_period(&mut assessment, &verdict, required_query.filter.is_some());
        period.add_unmet_requirements(&mut assessment, required_query);
        match required_query.expect {
            None => {}
            Some(_) if has_receipt_record => assessment.add_requirement(
                "receipt",
                CheckStatus::Proven,
                "the file has its record",
            ),
            Some(_) if period.uses_source_times() => {
                let text = "the period lacks the record of the receipt; see in its `_change.time` whether PostgreSQL committed it then";
                assessment.add_requirement("receipt", CheckStatus::Open, text);
            }
            Some(receipt) if period.times().contains(&receipt.leaf.time_us) => {
                assessment.add_requirement(
                    "receipt",
                    CheckStatus::Open,
                    "the period lacks the record of the receipt; keep both files",
                );
            }
            Some(_) => assessment.add_requirement(
                "receipt",
                CheckStatus::Proven,
                "its record is not of this period",
            ),
        }
        assessment.add_clock_caveat();
        Ok(CheckedPeriod { verdict, note: head.checkpoint, fingerprints, assessment })
    }

    /// The records of a file that was `checked` before. They are verified again, because the file can have changed. The last item is
    /// then an error.
    pub fn records(self, checked: &PeriodVerdict) -> impl Iterator<Item = Result<Record>> {
        let mut pending_reader = Some(self);
        let mut next_records = move || {
            let Some(mut period_reader) = pending_reader.take() else { return Ok(None) };
            let name = LogName::of(&checked.checkpoint.origin).collection();
            let mut records = Vec::new();
            let has_more =
                period_reader.check_next_frames(&mut |leaf, body, previous_document| {
                    let (key, document) = leaf.key_and_document(body)?;
                    let document = Document::from_canonical(document.to_vec().into())?;
                    let record =
                        Record::from_proven_leaf(name, key.to_owned(), &leaf.to_owned(), document);
                    records.push(crate::with_previous_values(
                        record,
                        previous_document.filter(|_| checked.period.uses_source_times()),
                    ));
                    Ok(())
                })?;
            if has_more {
                pending_reader = Some(period_reader);
            } else if period_reader.stream_check.finish()? != *checked {
                return Err(Error::new(Code::Conflict, "the file has changed since its check"));
            }
            Ok(Some(records))
        };
        std::iter::from_fn(move || next_records().unwrap_or_else(|error| Some(vec![Err(error)])))
            .flatten()
    }

    /// Checks the next frames. Returns false if they were the last ones.
    fn check_next_frames(&mut self, visit: RecordVisitor<'_>) -> Result<bool> {
        let mut frames = Vec::new();
        let has_more = self.read_frames(&mut frames);
        let PeriodReader { stream_check, workers, buffer, previous_revisions, .. } = self;
        let runs =
            workers.map(frames.len(), |index| stream_check.verify(&buffer[frames[index].clone()]));
        let result = runs.and_then(|runs| {
            runs.into_iter().try_for_each(|run| {
                stream_check.add(&run, &mut |leaf, body| {
                    visit(leaf, body, leaf.prev_seq.and_then(|seq| previous_revisions.get(&seq)))
                })?;
                *previous_revisions = run.earlier_revisions;
                Ok(())
            })
        });
        // Tampering is reported before a missing end, because tampering can make the end look missing.
        result.map_err(|error| error.with_context(TAMPERED_MESSAGE)).and(has_more)
    }

    /// Fills the buffer, and adds the byte range of each frame to `frames`. Returns false at the end of the file.
    fn read_frames(&mut self, frames: &mut Vec<Range<usize>>) -> Result<bool> {
        let workers = self.workers.count();
        loop {
            let start = frames.last().map_or(0, |last| last.end);
            if frames.len() == workers * FRAMES_PER_WORKER || start >= workers * BYTES_PER_WORKER {
                return Ok(true);
            }
            match read_frame(&mut self.source, &mut self.buffer, start)? {
                frame if frame.is_empty() => break,
                frame => frames.push(frame),
            }
        }
        match self.source.read(&mut [0]).map_err(read_error)? {
            0 => Ok(false),
            _ => Err(tampered_error("it has bytes after its end")),
        }
    }
}

const TAMPERED_MESSAGE: &str = "the period file was changed or damaged";

/// Reads the content of the next frame into `buffer` at `start`, and returns its byte range. The buffer only grows, so
/// it is rarely zeroed.
fn read_frame(source: &mut impl Read, buffer: &mut Vec<u8>, start: usize) -> Result<Range<usize>> {
    let mut length = [0; 4];
    source.read_exact(&mut length).map_err(read_error)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > FRAME_BYTES_MAX {
        return Err(tampered_error("a part of it is too long"));
    }
    let end = start + length;
    buffer.resize(buffer.len().max(end), 0);
    source.read_exact(&mut buffer[start..end]).map_err(read_error)?;
    Ok(start..end)
}

fn read_error(error: std::io::Error) -> Error {
    match error.kind() {
        ErrorKind::UnexpectedEof => Error::new(
            Code::Unverified,
            "the end of the period file is missing, so it proves nothing; ask for it again",
        ),
        _ => Error::storage("read", Path::new("the period file"), error),
    }
}

fn tampered_error(detail: &str) -> Error {
    Error::new(Code::IntegrityViolation, format!("{TAMPERED_MESSAGE}: {detail}"))
}

//! Requests the chunks of a period file, and writes them. It checks that nothing is missing, and leaves the
//! hashes to the reader. A *period file* proves that it has all records of a range of commit times.

use std::collections::VecDeque;
use std::io::Write;
use std::ops::Range;
use std::path::Path;

use blockdb::api::operation::answers::{PeriodCursor, PeriodProofChunk, ProvePeriod};
use blockdb::api::witnessed::ProofRecipient;
use blockdb::proof::answer::AnswerHeader;
use blockdb::proof::period;
use blockdb::proof::period::stream::{END_FRAME, RUN_LEAVES_MAX, StreamSummary, encode_file_start};
use blockdb::proof::{VerifiedCheckpoint, VerifierKeys};
use blockdb::unstable::system::{Host, Workers};
use blockdb::{Code, Collection, Db, Document, Error, Result};

use super::indexed::IndexedWriter;
use super::reading::WORKERS_MAX;
use crate::file_builder::{Evidence, witnesses_of};
use crate::reader::proofs::fingerprints_of_signers;

/// The target size of a chunk. The database truncates a chunk at twice this size.
const TARGET_CHUNK_BYTES: u64 = 1 << 20;

/// The file of a period of any size, whose range and checkpoint are chosen.
#[derive(Debug)]
pub struct PeriodWriter(PeriodSource);

#[derive(Debug)]
enum PeriodSource {
    /// A range of commit times.
    Log(Box<LogRangeWriter>),
    /// Any other filter.
    Index(Box<IndexedWriter>),
}

impl PeriodWriter {
    /// Begins the file for `filter`. A range of `$time` gives a period file. Any other filter, such as a range of a time
    /// field, gives a completeness proof, and needs a provable index.
    ///
    /// Errors are those of [`ProofRecipient::issue_witnessed_proof`], [`ProofRecipient::consistency_proof_to`] and
    /// [`Collection::prove_find`].
    pub fn begin(
        db: &Db,
        name: &str,
        filter: &Document,
        recipient: ProofRecipient<'_>,
    ) -> Result<PeriodWriter> {
        Ok(PeriodWriter(match period::period_time_range(filter) {
            Some(_) => {
                PeriodSource::Log(LogRangeWriter::begin(db, name, filter, recipient)?.into())
            }
            None => PeriodSource::Index(IndexedWriter::begin(db, name, filter, recipient)?.into()),
        }))
    }

    /// Uses only the calling thread, as a server does for each request.
    pub fn on_one_thread(mut self) -> PeriodWriter {
        if let PeriodSource::Log(writer) = &mut self.0 {
            writer.workers = Workers::single();
        }
        self
    }

    /// Writes the file to `out`, which errors call `path`. For a range of commit times, `progress` gets the number of
    /// leaves that are written, and the total. After an error, the file lacks its end, so that no check accepts it. The
    /// result has no `html`.
    pub fn write(
        self,
        out: &mut dyn Write,
        path: &Path,
        progress: &dyn Fn(u64, u64),
    ) -> Result<Evidence> {
        match self.0 {
            PeriodSource::Log(writer) => writer.write(out, path, progress),
            PeriodSource::Index(writer) => writer.write(out, path),
        }
    }
}

/// A period file whose range and checkpoint are chosen.
#[derive(Debug)]
struct LogRangeWriter {
    collection: Collection,
    cursor: PeriodCursor,
    header: AnswerHeader,
    workers: Workers,
    signer_fingerprints: Vec<String>,
    lacks_witnesses: bool,
}

impl LogRangeWriter {
    fn begin(
        db: &Db,
        name: &str,
        filter: &Document,
        recipient: ProofRecipient<'_>,
    ) -> Result<LogRangeWriter> {
        let collection = db.collection(name);
        let witnessed = recipient.issue_witnessed_proof(&collection, |use_last_cosigned| {
            let request = ProvePeriod {
                collection: name.to_owned(),
                filter: filter.clone(),
                last: use_last_cosigned,
                cursor: None,
                stop_seq: None,
            };
            let chunk = request.fetch_chunk(&collection)?;
            let note = period::decode(&chunk.bytes.0)?.checkpoint;
            Ok((chunk, note))
        })?;
        let keys = VerifierKeys::parse(&db.verifier_key()?)?;
        let mut head = period::decode(&witnessed.proof.bytes.0)?;
        let signed = VerifiedCheckpoint::verify(&head.checkpoint, &keys)?;
        head.question.filter = filter.clone();
        head.since = recipient.consistency_proof_to(&collection, signed.checkpoint())?;
        Ok(LogRangeWriter {
            collection,
            cursor: witnessed.proof.cursor,
            header: head,
            workers: Workers::for_host(&Host::real()).at_most(WORKERS_MAX),
            signer_fingerprints: fingerprints_of_signers(&signed, &keys),
            lacks_witnesses: witnessed.lacks_witnesses,
        })
    }

    fn write(
        self,
        out: &mut dyn Write,
        path: &Path,
        progress: &dyn Fn(u64, u64),
    ) -> Result<Evidence> {
        let to_error = |error| Error::storage("write", path, error);
        out.write_all(&encode_file_start(&self.header)).map_err(to_error)?;
        let PeriodCursor { first_seq, end_seq, size: tree_size, .. } = self.cursor;
        let mut summary = StreamSummary::new(&self.header)?;
        let mut append = |chunk: &PeriodProofChunk| {
            progress(
                chunk.cursor.next_seq.min(end_seq).saturating_sub(first_seq),
                end_seq.saturating_sub(first_seq),
            );
            summary.add_frames(&chunk.bytes.0)?;
            out.write_all(&chunk.bytes.0).map_err(to_error)
        };
        self.fetch_all_chunks(&mut append)?;

        // Later erasures of its records follow the period.
        let mut chunk = self.fetch_chunk(end_seq..tree_size)?;
        while !chunk.bytes.0.is_empty() {
            append(&chunk)?;
            chunk = self.fetch_chunk(chunk.cursor.next_seq..tree_size)?;
        }
        let period = summary.finish()?;
        out.write_all(&END_FRAME).and_then(|()| out.flush()).map_err(to_error)?;
        Ok(Evidence {
            html: String::new(),
            records: period.count as usize,
            fingerprints: self.signer_fingerprints,
            unproven_reason: None,
            is_stale: false,
            lacks_witnesses: self.lacks_witnesses,
            witnesses: witnesses_of(&self.header.checkpoint)?,

            period: Some(period),
        })
    }

    /// Passes the chunks of the period's range to `append` in order. Other threads fetch the next ones meanwhile.
    fn fetch_all_chunks(
        &self,
        append: &mut dyn FnMut(&PeriodProofChunk) -> Result<()>,
    ) -> Result<()> {
        let PeriodCursor { mut next_seq, end_seq, .. } = self.cursor;
        let mut leaves_per_chunk = RUN_LEAVES_MAX as u64;
        let mut in_flight = VecDeque::new();
        self.workers.pipeline(
            |seqs| self.fetch_chunk(seqs),
            |mut pipeline| loop {
                while next_seq < end_seq && pipeline.has_capacity() {
                    let seqs = next_seq..end_seq.min(next_seq.saturating_add(leaves_per_chunk));
                    next_seq = seqs.end;
                    pipeline.push(seqs.clone());
                    in_flight.push_back(seqs);
                }
                let Some((chunk, seqs)) = pipeline.pop().zip(in_flight.pop_front()) else {
                    return Ok(());
                };
                let chunk = chunk?;
                let reached_seq = chunk.cursor.next_seq;
                if reached_seq <= seqs.start || reached_seq > seqs.end || chunk.bytes.0.is_empty() {
                    return Err(Error::new(
                        Code::IntegrityViolation,
                        "the server has sent another part of the period than the requested one",
                    ));
                }
                append(&chunk)?;
                leaves_per_chunk = ((reached_seq - seqs.start) * TARGET_CHUNK_BYTES
                    / chunk.bytes.0.len() as u64)
                    .clamp(1, RUN_LEAVES_MAX as u64);
                if reached_seq < seqs.end {
                    // The database has truncated this chunk, so the requests in flight would leave a gap.
                    pipeline.clear();
                    in_flight.clear();
                    next_seq = reached_seq;
                }
            },
        )
    }

    /// Fetches the chunk with the first leaves of `seqs`.
    fn fetch_chunk(&self, seqs: Range<u64>) -> Result<PeriodProofChunk> {
        let request = ProvePeriod {
            collection: self.collection.name().to_owned(),
            filter: self.header.question.filter.clone(),
            last: false,
            cursor: Some(PeriodCursor { next_seq: seqs.start, ..self.cursor.clone() }),
            stop_seq: Some(seqs.end),
        };
        request.fetch_chunk(&self.collection)
    }
}

//! Requests the pieces of a period file, and writes them. It checks that nothing is missing, and leaves the hashes to the reader.

use std::collections::VecDeque;
use std::io::Write;
use std::ops::Range;
use std::path::Path;

use blockdb::api::operation::answers::{PeriodCursor, PeriodPiece, ProvePeriod};
use blockdb::api::witnessed::Recipient;
use blockdb::hosting::system::{Host, Workers};
use blockdb::proof::answer::Head;
use blockdb::proof::period;
use blockdb::proof::period::stream::{END_FRAME, RUN_LEAVES_MAX, StreamSummary, beginning};
use blockdb::proof::{VerifiedCheckpoint, VerifierKeys};
use blockdb::{Code, Collection, Db, Document, Error, Result};

use super::reading::WORKERS_MAX;
use crate::collecting::{Evidence, witnesses_of};
use crate::reader::proofs::fingerprints_of_signers;

/// The size of a piece that the writer aims at. The database truncates a piece at twice this size.
const PIECE_BYTES: u64 = 1 << 20;

/// A period file whose range and checkpoint are chosen.
#[derive(Debug)]
pub struct PeriodWriter {
    collection: Collection,
    cursor: PeriodCursor,
    head: Head,
    workers: Workers,
    fingerprints: Vec<String>,
    lacks_witnesses: bool,
}

impl PeriodWriter {
    /// Begins the file for `filter`, which is a range of `$time`. Errors are those of [`Recipient::witnessed`] and
    /// [`Recipient::connection`].
    pub fn begin(
        db: &Db,
        name: &str,
        filter: &Document,
        recipient: Recipient<'_>,
    ) -> Result<PeriodWriter> {
        let collection = db.collection(name);
        let witnessed = recipient.witnessed(&collection, |last| {
            let request = ProvePeriod {
                collection: name.to_owned(),
                filter: filter.clone(),
                last,
                cursor: None,
                stop_seq: None,
            };
            let piece = request.request(&collection)?;
            let note = period::decode(&piece.bytes.0)?.checkpoint;
            Ok((piece, note))
        })?;
        let keys = VerifierKeys::parse(&db.verifier_key()?)?;
        let mut head = period::decode(&witnessed.proof.bytes.0)?;
        let signed = VerifiedCheckpoint::verify(&head.checkpoint, &keys)?;
        head.question.filter = filter.clone();
        head.since = recipient.connection(&collection, signed.checkpoint())?;
        Ok(PeriodWriter {
            collection,
            cursor: witnessed.proof.cursor,
            head,
            workers: Workers::for_host(&Host::real()).at_most(WORKERS_MAX),
            fingerprints: fingerprints_of_signers(&signed, &keys),
            lacks_witnesses: witnessed.lacks_witnesses,
        })
    }

    /// Uses only the calling thread, as a server does for each request.
    pub fn on_one_thread(self) -> PeriodWriter {
        PeriodWriter { workers: Workers::single(), ..self }
    }

    /// Writes the file to `out`, which errors call `path`. `progress` gets the number of leaves that are written, and the total. After
    /// an error, the file lacks its end, so that no check accepts it. The result has no `html`.
    pub fn write(
        self,
        out: &mut dyn Write,
        path: &Path,
        progress: &dyn Fn(u64, u64),
    ) -> Result<Evidence> {
        let to_error = |error| Error::storage("write", path, error);
        out.write_all(&beginning(&self.head)).map_err(to_error)?;
        let PeriodCursor { first_seq, end_seq, size, .. } = self.cursor;
        let mut summary = StreamSummary::new(&self.head)?;
        let mut append = |piece: &PeriodPiece| {
            progress(
                piece.cursor.next_seq.min(end_seq).saturating_sub(first_seq),
                end_seq.saturating_sub(first_seq),
            );
            summary.add_frames(&piece.bytes.0)?;
            out.write_all(&piece.bytes.0).map_err(to_error)
        };
        self.request_range(&mut append)?;

        // Later erasures of its records follow the period.
        let mut piece = self.request(end_seq..size)?;
        while !piece.bytes.0.is_empty() {
            append(&piece)?;
            piece = self.request(piece.cursor.next_seq..size)?;
        }
        let period = summary.finish()?;
        out.write_all(&END_FRAME).and_then(|()| out.flush()).map_err(to_error)?;
        Ok(Evidence {
            html: String::new(),
            records: period.count as usize,
            fingerprints: self.fingerprints,
            unproven_reason: None,
            is_stale: false,
            lacks_witnesses: self.lacks_witnesses,
            witnesses: witnesses_of(&self.head.checkpoint)?,

            period: Some(period),
        })
    }

    /// Passes the pieces of the period's range to `append` in order. Other threads request the next ones meanwhile.
    fn request_range(&self, append: &mut dyn FnMut(&PeriodPiece) -> Result<()>) -> Result<()> {
        let PeriodCursor { mut next_seq, end_seq, .. } = self.cursor;
        let mut leaves_per_piece = RUN_LEAVES_MAX as u64;
        let mut in_flight = VecDeque::new();
        self.workers.pipeline(
            |seqs| self.request(seqs),
            |mut pipeline| loop {
                while next_seq < end_seq && pipeline.has_capacity() {
                    let seqs = next_seq..end_seq.min(next_seq.saturating_add(leaves_per_piece));
                    next_seq = seqs.end;
                    pipeline.push(seqs.clone());
                    in_flight.push_back(seqs);
                }
                let Some((piece, seqs)) = pipeline.pop().zip(in_flight.pop_front()) else {
                    return Ok(());
                };
                let piece = piece?;
                let reached_seq = piece.cursor.next_seq;
                if reached_seq <= seqs.start || reached_seq > seqs.end || piece.bytes.0.is_empty() {
                    return Err(Error::new(
                        Code::IntegrityViolation,
                        "the server has sent another part of the period than the requested one",
                    ));
                }
                append(&piece)?;
                leaves_per_piece = ((reached_seq - seqs.start) * PIECE_BYTES
                    / piece.bytes.0.len() as u64)
                    .clamp(1, RUN_LEAVES_MAX as u64);
                if reached_seq < seqs.end {
                    // The database has truncated this piece, so the requests in flight would leave a gap.
                    pipeline.clear();
                    in_flight.clear();
                    next_seq = reached_seq;
                }
            },
        )
    }

    /// The piece with the first leaves of `seqs`.
    fn request(&self, seqs: Range<u64>) -> Result<PeriodPiece> {
        let request = ProvePeriod {
            collection: self.collection.name().to_owned(),
            filter: self.head.question.filter.clone(),
            last: false,
            cursor: Some(PeriodCursor { next_seq: seqs.start, ..self.cursor.clone() }),
            stop_seq: Some(seqs.end),
        };
        request.request(&self.collection)
    }
}

//! Requests the pieces of a period file, checks them as its reader will, and writes them.

use std::io::Write;
use std::path::Path;
use std::sync::mpsc::{Receiver, sync_channel};

use blockdb::api::operation::answers::{PeriodCursor, ProvePeriod};
use blockdb::api::witnessed::Recipient;
use blockdb::proof::period::stream::{END_FRAME, StreamCheck, beginning};
use blockdb::proof::period::{self, Period};
use blockdb::proof::{VerifiedCheckpoint, VerifierKeys};
use blockdb::{Code, Collection, Db, Document, Error, Result};

use super::reading::read_frame;
use crate::collecting::{Evidence, witnesses_of};
use crate::reader::proofs::fingerprints_of_signers;

/// The pieces that wait for their check.
const PIECES_AHEAD: usize = 2;

/// A period file whose range and checkpoint are chosen.
#[derive(Debug)]
pub struct PeriodWriter {
    collection: Collection,
    filter: Document,
    cursor: PeriodCursor,
    check: StreamCheck,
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
        let made = recipient.witnessed(&collection, |last| {
            let request = ProvePeriod {
                collection: name.to_owned(),
                filter: filter.clone(),
                last,
                cursor: None,
            };
            let piece = request.request(&collection)?;
            let note = period::decode(&piece.bytes.0)?.checkpoint;
            Ok((piece, note))
        })?;
        let keys = VerifierKeys::parse(&db.verifier_key()?)?;
        let mut head = period::decode(&made.proof.bytes.0)?;
        let signed = VerifiedCheckpoint::verify(&head.checkpoint, &keys)?;
        head.question.filter = filter.clone();
        head.since = recipient.connection(&collection, signed.checkpoint())?;
        Ok(PeriodWriter {
            collection,
            filter: filter.clone(),
            cursor: made.proof.cursor,
            check: StreamCheck::new(&period::encode(&head), &keys)?,
            fingerprints: fingerprints_of_signers(&signed, &keys),
            lacks_witnesses: made.lacks_witnesses,
        })
    }

    /// Writes the file to `out`, which errors call `path`. `progress` gets the number of leaves that are written, and the total. After
    /// an error, the file lacks its end, so that no check accepts it. The result has no `html`.
    pub fn write(
        self,
        out: &mut dyn Write,
        path: &Path,
        progress: &dyn Fn(u64, u64),
    ) -> Result<Evidence> {
        let PeriodWriter { collection, filter, cursor, check, fingerprints, lacks_witnesses } =
            self;
        let failed = |error| Error::storage("write", path, error);
        let witnesses = witnesses_of(&check.head().checkpoint)?;
        out.write_all(&beginning(check.head())).map_err(failed)?;

        let mut request = ProvePeriod {
            collection: collection.name().to_owned(),
            filter,
            last: false,
            cursor: Some(cursor),
        };
        let period = std::thread::scope(|scope| {
            let (send, pieces) = sync_channel(PIECES_AHEAD);
            let checking = std::thread::Builder::new()
                .spawn_scoped(scope, move || check_pieces(check, &pieces));
            let checking = checking.map_err(|error| {
                Error::new(Code::Unavailable, format!("cannot start a thread: {error}"))
            })?;
            loop {
                let piece = request.request(&collection)?;
                let PeriodCursor { first_seq, end_seq, next_seq, .. } = piece.cursor;
                progress(
                    next_seq.min(end_seq).saturating_sub(first_seq),
                    end_seq.saturating_sub(first_seq),
                );
                out.write_all(&piece.bytes.0).map_err(failed)?;
                // A check that has ended early returns its error below.
                if piece.bytes.0.is_empty() || send.send(piece.bytes.0).is_err() {
                    break;
                }
                request.cursor = Some(piece.cursor);
            }
            drop(send);
            checking.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
        out.write_all(&END_FRAME).and_then(|()| out.flush()).map_err(failed)?;
        Ok(Evidence {
            html: String::new(),
            records: period.count as usize,
            fingerprints,
            unanswered: None,
            is_stale: false,
            lacks_witnesses,
            witnesses,
            period: Some(period),
        })
    }
}

fn check_pieces(mut check: StreamCheck, pieces: &Receiver<Vec<u8>>) -> Result<Period> {
    let mut frame = Vec::new();
    for piece in pieces {
        let mut rest = &piece[..];
        while !rest.is_empty() {
            read_frame(&mut rest, &mut frame)?;
            check.run(&frame, &mut |_, _| Ok(()))?;
        }
    }
    Ok(check.finish()?.period)
}

//! Checks a period file offline, and reads its records.

use std::io::{ErrorKind, Read};
use std::path::Path;

use blockdb::proof::assessment::Shown;
use blockdb::proof::period::PeriodVerdict;
use blockdb::proof::period::stream::{FRAME_BYTES_MAX, STREAM_MARK, StreamCheck, is_stream};
use blockdb::proof::{Assessment, LeafRef, LogName, Reader, Standing, VerifierKeys};
use blockdb::{AnswerOptions, Code, Document, Error, Record, Result};

use crate::reader::proofs::fingerprints_of_signers;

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

/// A period file whose head is valid. It keeps one frame in memory.
#[derive(Debug)]
pub struct PeriodReader<R> {
    source: R,
    check: StreamCheck,
    frame: Vec<u8>,
}

impl<R: Read> PeriodReader<R> {
    /// Reads the head, and verifies its checkpoint with the keys that the caller trusts.
    pub fn open(mut source: R, keys: &VerifierKeys) -> Result<Self> {
        let mut mark = [0; STREAM_MARK.len()];
        source.read_exact(&mut mark).map_err(unreadable)?;
        if !is_stream(&mark) {
            return Err(Error::invalid("this is not a period file"));
        }
        if mark != STREAM_MARK {
            return Err(Error::new(
                Code::Unsupported,
                "the period file has a newer format; check it with a newer version of BlockDB",
            ));
        }
        let mut frame = Vec::new();
        read_frame(&mut source, &mut frame)?;
        Ok(PeriodReader { check: StreamCheck::new(&frame, keys)?, source, frame })
    }

    /// Checks the whole file. It only fails for invalid data, and for another query than the `asked` one. The assessment says whether
    /// the file is proven.
    pub fn assess(
        mut self,
        reader: &Reader<'_>,
        asked: AnswerOptions<'_>,
    ) -> Result<CheckedPeriod> {
        let mut has_expected = false;
        while self.next_run(&mut |leaf, _| {
            has_expected |= asked.expect.is_some_and(|receipt| receipt.leaf.as_ref() == *leaf);
            Ok(())
        })? {}
        let head = self.check.head().clone();
        let fingerprints = fingerprints_of_signers(self.check.signed(), reader.keys);
        let verdict = self.check.finish()?;

        let PeriodVerdict { period, checkpoint, witnesses, replaces, .. } = &verdict;
        let shown = Shown {
            checkpoint,
            witnesses,
            proof: head.since.as_ref(),
            replaces: replaces.as_ref(),
        };
        let (mut assessment, _) = reader.assess_log(shown, witnesses.len(), asked.log)?;
        period.compare(asked)?;
        assessment.signers(reader.keys, &head.checkpoint);
        assessment.unchanged(period.count as usize);
        reader.assess_period(&mut assessment, &verdict, asked.filter.is_some());
        period.require(&mut assessment, asked);
        match asked.expect {
            None => {}
            Some(_) if has_expected => {
                assessment.require("receipt", Standing::Proven, "the file has its record")
            }
            Some(_) if period.is_of_source() => assessment.require("receipt", Standing::Open, "the period lacks the record of the receipt; see in its `_change.time` whether PostgreSQL committed it then"),
Some(receipt) if period.times().contains(&receipt.leaf.time_us) => {
                assessment.require(
                    "receipt",
                    Standing::Open,
                    "the period lacks the record of the receipt; keep both files",
                );
            }
            Some(_) => {
                assessment.require("receipt", Standing::Proven, "its record is not of this period")
            }
        }
        assessment.own_clock();
        Ok(CheckedPeriod { verdict, note: head.checkpoint, fingerprints, assessment })
    }

    /// The records of a file that was `checked` before. They are verified again, because the file can have changed. The last item is
    /// then an error.
    pub fn records(self, checked: &PeriodVerdict) -> impl Iterator<Item = Result<Record>> {
        let mut unread = Some(self);
        let mut next_run = move || {
            let Some(mut file) = unread.take() else { return Ok(None) };
            let name = LogName::of(&checked.checkpoint.origin).collection();
            let mut records = Vec::new();
            let has_more = file.next_run(&mut |leaf, body| {
                let (key, document) = leaf.key_and_document(body)?;
                let document = Document::from_canonical(document.to_vec().into())?;
                records.push((
                    Record::of_proven(name, key.to_owned(), &leaf.to_owned(), document),
                    leaf.prev_seq,
                ));
                Ok(())
            })?;
            let earlier = |seq: Option<u64>| {
                file.check.earlier(seq?).filter(|_| checked.period.is_of_source())
            };
            let records = Vec::from_iter(
                records.into_iter().map(|(record, seq)| crate::with_before(record, earlier(seq))),
            );
            if has_more {
                unread = Some(file);
            } else if file.check.finish()? != *checked {
                return Err(Error::new(Code::Conflict, "the file has changed since its check"));
            }
            Ok(Some(records))
        };
        std::iter::from_fn(move || next_run().unwrap_or_else(|error| Some(vec![Err(error)])))
            .flatten()
    }

    /// Checks the next frame. Returns false at the end of the file.
    fn next_run(
        &mut self,
        each: &mut dyn FnMut(&LeafRef<'_>, &[u8]) -> Result<()>,
    ) -> Result<bool> {
        read_frame(&mut self.source, &mut self.frame)?;
        if !self.frame.is_empty() {
            let checked = self.check.run(&self.frame, each);
            return checked.map(|()| true).map_err(|error| error.within(CHANGED));
        }
        match self.source.read(&mut [0]).map_err(unreadable)? {
            0 => Ok(false),
            _ => Err(changed("it has bytes after its end")),
        }
    }
}

const CHANGED: &str = "the period file was changed or damaged";

/// Replaces `frame` by the content of the next one.
pub(super) fn read_frame(source: &mut impl Read, frame: &mut Vec<u8>) -> Result<()> {
    let mut length = [0; 4];
    source.read_exact(&mut length).map_err(unreadable)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > FRAME_BYTES_MAX {
        return Err(changed("a part of it is too long"));
    }
    frame.resize(length, 0);
    source.read_exact(frame).map_err(unreadable)
}

fn unreadable(error: std::io::Error) -> Error {
    match error.kind() {
        ErrorKind::UnexpectedEof => Error::new(
            Code::Unverified,
            "the end of the period file is missing, so it proves nothing; ask for it again",
        ),
        _ => Error::storage("read", Path::new("the period file"), error),
    }
}

fn changed(what: &str) -> Error {
    Error::new(Code::IntegrityViolation, format!("{CHANGED}: {what}"))
}

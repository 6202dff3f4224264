//! The period file: all leaves of a period with their documents, as a stream of any length. It has a mark, a frame
//! with the head, frames with runs of leaves, and an empty frame. Each run has its own range proof, so a reader need
//! keep only one of them.
//!
//! `docs/internals/format/period.md` describes every byte.

use std::collections::BTreeMap;

use minicbor::Decoder;

use super::accumulator::PeriodAccumulator;
use super::{Period, PeriodVerdict, decode, encode, record_document};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::limits::BODY_BYTES_MAX;
use crate::proof::answer::encoding::{
    encode_cbor, read_hashes, read_leaf, read_list, write_leaves,
};
use crate::proof::answer::page::SignedTree;
use crate::proof::answer::{AnswerHeader, DisclosedLeaf, ResultForm};
use crate::proof::check::{collection_of, part_error};
use crate::proof::leaf::{DecodeResult, to_byte_array};
use crate::proof::{
    Checkpoint, Hash, LeafRef, RangeProof, Replacement, VerifiedCheckpoint, VerifierKeys, batch,
    decode_leaf, integrity_error, verify_range,
};

/// The first bytes of a period file: the text `blockdb/stream@1`.
pub const PERIOD_FILE_MAGIC: &[u8] = b"\x70blockdb/stream@1";
/// The last bytes of a period file: a frame without content.
pub const END_FRAME: [u8; 4] = [0; 4];
/// Limit of the content of a frame. It is enough for a full run and the largest document.
pub const FRAME_BYTES_MAX: usize = BODY_BYTES_MAX + (8 << 20);
/// Limit of the leaves of a run.
pub const RUN_LEAVES_MAX: usize = 4096;

/// Whether these bytes begin like a period file of any version.
pub fn is_period_file(bytes: &[u8]) -> bool {
    bytes.starts_with(&PERIOD_FILE_MAGIC[..PERIOD_FILE_MAGIC.len() - 1])
}

/// A leaf of a run.
#[derive(Clone, Copy, Debug)]
pub struct RunLeaf<'a> {
    /// The encoded leaf.
    pub leaf: &'a [u8],
    /// Its salt and its body.
    pub opening: Option<([u8; 16], &'a [u8])>,
}

/// The mark and the first frame. `head` has no leaves.
pub fn encode_file_start(head: &AnswerHeader) -> Vec<u8> {
    let head = encode(head);
    [PERIOD_FILE_MAGIC, &(head.len() as u32).to_be_bytes(), &head].concat()
}

/// Appends the frame of neighbouring leaves to `file`.
pub fn write_run(leaves: &[RunLeaf<'_>], proof: &RangeProof, file: &mut Vec<u8>) {
    file.extend(END_FRAME);
    let start = file.len();
    *file = encode_cbor(std::mem::take(file), |out| {
        out.bytes(proof.left.as_flattened())?.bytes(proof.right.as_flattened())?;
        for RunLeaf { leaf, opening } in leaves {
            match opening {
                Some((salt, body)) => out.array(3)?.bytes(leaf)?.bytes(salt)?.bytes(body)?,
                None => out.array(1)?.bytes(leaf)?,
            };
        }
        Ok(())
    });
    let length = (file.len() - start) as u32;
    file[start - END_FRAME.len()..start].copy_from_slice(&length.to_be_bytes());
}

/// Appends the frame with the revisions that the records of the next run replace. `path` is their common proof.
pub fn write_earlier_revisions(leaves: &[DisclosedLeaf], path: &[Hash], file: &mut Vec<u8>) {
    let frame = encode_cbor(Vec::new(), |out| write_leaves(leaves, path, out));
    file.extend((frame.len() as u32).to_be_bytes());
    file.extend(frame);
}

fn is_earlier_revisions_frame(frame: &[u8]) -> bool {
    Decoder::new(frame).array().is_ok()
}

fn read_run(frame: &[u8]) -> DecodeResult<(Vec<RunLeaf<'_>>, RangeProof)> {
    let mut decoder = Decoder::new(frame);
    let proof = RangeProof { left: read_hashes(&mut decoder)?, right: read_hashes(&mut decoder)? };
    let mut leaves = Vec::new();
    while decoder.position() < frame.len() {
        if leaves.len() == RUN_LEAVES_MAX {
            return Err(minicbor::decode::Error::message("too many leaves"));
        }
        let field_count = decoder.array()?;
        let leaf = decoder.bytes()?;
        let opening = match field_count {
            Some(1) => None,
            Some(3) => Some((to_byte_array(decoder.bytes()?)?, decoder.bytes()?)),
            _ => return Err(minicbor::decode::Error::message("not a leaf")),
        };
        leaves.push(RunLeaf { leaf, opening });
    }
    Ok((leaves, proof))
}

/// The decoded leaves of a frame. Nothing is verified.
#[derive(Debug)]
struct DecodedRun<'a> {
    encoded: Vec<RunLeaf<'a>>,
    leaves: Vec<LeafRef<'a>>,
    proof: RangeProof,
}

impl<'a> DecodedRun<'a> {
    fn read(frame: &'a [u8]) -> Result<DecodedRun<'a>> {
        let (encoded, proof) = read_run(frame)
            .map_err(|error| integrity_error(format!("a part of it is malformed: {error}")))?;
        let mut leaves = Vec::with_capacity(encoded.len());
        for run_leaf in &encoded {
            leaves.push(decode_leaf(run_leaf.leaf)?);
        }
        Ok(DecodedRun { encoded, leaves, proof })
    }
}

/// The leaves of a frame that are in the signed log, with their genuine documents.
#[derive(Debug)]
pub struct VerifiedRun<'a> {
    run: Option<DecodedRun<'a>>,
    /// For a frame of [`write_earlier_revisions`], its documents by position.
    pub earlier_revisions: BTreeMap<u64, Document>,
}

/// Gets the leaf and the body of each record of the period that has a document.
pub type RecordCallback<'a> = &'a mut dyn FnMut(&LeafRef<'_>, &[u8]) -> Result<()>;

/// What a period file contains. It verifies no hash, so only the maker of a file uses it alone.
#[derive(Debug)]
pub struct StreamSummary(PeriodAccumulator);

impl StreamSummary {
    /// Begins after the head.
    pub fn new(head: &AnswerHeader) -> Result<StreamSummary> {
        PeriodAccumulator::new(&head.question).map(StreamSummary)
    }

    /// Adds one or more whole frames, each with its length.
    pub fn add_frames(&mut self, mut frames: &[u8]) -> Result<()> {
        while !frames.is_empty() {
            let frame_and_rest = frames.split_first_chunk().and_then(|(length, rest)| {
                rest.split_at_checked(u32::from_be_bytes(*length) as usize)
            });
            let (frame, rest) =
                frame_and_rest.ok_or_else(|| integrity_error("a part of it is cut off"))?;
            if !is_earlier_revisions_frame(frame) {
                self.add(&DecodedRun::read(frame)?, &mut |_, _| Ok(()))?;
            }
            frames = rest;
        }
        Ok(())
    }

    fn add(&mut self, run: &DecodedRun<'_>, on_record: RecordCallback<'_>) -> Result<()> {
        for (leaf, encoded) in run.leaves.iter().zip(&run.encoded) {
            let body = encoded.opening.map(|(_, body)| body);
            // `add` returns whether the leaf is a record of the period.
            match (self.0.add(leaf, body)?, body) {
                (true, Some(body)) => on_record(leaf, body)?,
                (true, None) => self.0.add_undisclosed(leaf),
                (false, _) => {}
            }
        }
        Ok(())
    }

    /// The result. Fails if the file withholds a document or an erasure.
    pub fn finish(self) -> Result<Period> {
        if let Some(seq) = self.0.undisclosed_seqs().next() {
            return Err(integrity_error(format!(
                "it leaves out the document of the record with seq {seq}, and shows no erasure of it"
            )));
        }
        let period = self.0.finish()?;
        // These are the erasure leaves whose bodies the file does not contain.
        if period.unopened_erasures > 0 {
            return Err(Error::new(
                Code::IntegrityViolation,
                "it leaves out an erasure of the period",
            ));
        }
        Ok(period)
    }
}

/// The check of a period file. Its records are genuine as soon as they are passed on. Only [`StreamCheck::finish`]
/// shows that they are all.
#[derive(Debug)]
pub struct StreamCheck {
    head: AnswerHeader,
    verified_checkpoint: VerifiedCheckpoint,
    summary: StreamSummary,
}

impl StreamCheck {
    /// Checks the content of the first frame with the keys that the caller trusts. Their witnesses and checkpoints are
    /// left to a [`Reader`](crate::proof::Reader).
    pub fn new(frame: &[u8], keys: &VerifierKeys) -> Result<StreamCheck> {
        let head = decode(frame)?;
        let is_full_history =
            head.question.form == ResultForm::History && head.question.as_of_seq.is_none();
        if !is_full_history || !head.leaves.is_empty() || !head.path.is_empty() {
            return Err(integrity_error("not the head of a period file"));
        }
        let verified_checkpoint = VerifiedCheckpoint::verify(&head.checkpoint, keys)
            .map_err(|error| part_error("checkpoint", error))?;
        Ok(StreamCheck { summary: StreamSummary::new(&head)?, head, verified_checkpoint })
    }

    /// The head.
    pub fn head(&self) -> &AnswerHeader {
        &self.head
    }

    /// The checkpoint that contains all leaves.
    pub fn verified_checkpoint(&self) -> &VerifiedCheckpoint {
        &self.verified_checkpoint
    }

    /// Checks a frame of [`write_earlier_revisions`].
    fn read_earlier_revisions(&self, frame: &[u8]) -> Result<BTreeMap<u64, Document>> {
        let malformed_error = || integrity_error("a part with earlier revisions is malformed");
        let mut decoder = Decoder::new(frame);
        let encoded = read_list(&mut decoder, read_leaf).map_err(|_| malformed_error())?;
        let path = read_hashes(&mut decoder).map_err(|_| malformed_error())?;
        if decoder.position() < frame.len() {
            return Err(malformed_error());
        }
        let Checkpoint { size, root, .. } = *self.verified_checkpoint.checkpoint();
        let mut earlier_revisions = BTreeMap::new();
        for (leaf, encoded) in
            (SignedTree { size, root }).verify_leaves(&encoded, &path)?.0.iter().zip(&encoded)
        {
            let opening = encoded.opening.as_ref().ok_or_else(malformed_error)?;
            earlier_revisions.insert(leaf.seq, record_document(leaf, &opening.body)?);
        }
        Ok(earlier_revisions)
    }

    /// Verifies the hashes in the content of a further frame. This is most of the work, and several threads can do it
    /// at once.
    pub fn verify<'a>(&self, frame: &'a [u8]) -> Result<VerifiedRun<'a>> {
        if is_earlier_revisions_frame(frame) {
            return Ok(VerifiedRun {
                run: None,
                earlier_revisions: self.read_earlier_revisions(frame)?,
            });
        }
        let run = DecodedRun::read(frame)?;
        let first_seq =
            run.leaves.first().ok_or_else(|| integrity_error("a part of it is empty"))?.seq;
        let Checkpoint { size, root, .. } = self.verified_checkpoint.checkpoint();
        let hashes = batch::hash_leaves(run.encoded.iter().map(|it| it.leaf));
        verify_range(first_seq, &hashes, *size, &run.proof, root)?;

        let openings = run.encoded.iter().filter_map(|it| it.opening.as_ref());
        let mut commitments =
            batch::commitments(openings.map(|(salt, body)| (salt, *body))).into_iter();
        for ((leaf, encoded), seq) in run.leaves.iter().zip(&run.encoded).zip(first_seq..) {
            if leaf.seq != seq {
                return Err(integrity_error(format!(
                    "the entry with seq {seq} states another position"
                )));
            }
            if let Some((_, body)) = encoded.opening {
                leaf.check_commitment(
                    &commitments.next().expect("each body has a commitment"),
                    body,
                )?;
            }
        }
        Ok(VerifiedRun { run: Some(run), earlier_revisions: BTreeMap::new() })
    }

    /// Adds the next frame, which this check has verified.
    pub fn add(&mut self, run: &VerifiedRun<'_>, on_record: RecordCallback<'_>) -> Result<()> {
        run.run.as_ref().map_or(Ok(()), |run| self.summary.add(run, on_record))
    }

    /// Ends the check. Fails if the file withholds a document or an erasure.
    pub fn finish(self) -> Result<PeriodVerdict> {
        let period = self.summary.finish()?;
        let checkpoint = self.verified_checkpoint.checkpoint();
        Ok(PeriodVerdict {
            period,
            collection: collection_of(&checkpoint.origin).to_owned(),
            checkpoint: checkpoint.clone(),
            witnesses: self.verified_checkpoint.witnesses().to_vec(),
            replaces: Replacement::from_note(&self.head.checkpoint, checkpoint)?,
        })
    }
}

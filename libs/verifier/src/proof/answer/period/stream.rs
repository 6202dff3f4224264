//! The period file: all leaves of a period with their documents, as a stream of any length. It has a mark, a frame with the head,
//! frames with runs of leaves, and an empty frame. Each run has its own range proof, so a reader keeps only one of them.
//!
//! `docs/internals/format/period.md` describes every byte.

use std::collections::BTreeMap;

use minicbor::Decoder;

use super::tally::Tally;
use super::{PeriodVerdict, decode, document_of, encode};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::limits::BODY_BYTES_MAX;
use crate::proof::answer::file::{read_hashes, read_leaf, read_list, write_leaves, written};
use crate::proof::answer::page::Log;
use crate::proof::answer::{Form, Head, ShownLeaf};
use crate::proof::check::{collection_of, in_part};
use crate::proof::leaf::{Decoded, fixed};
use crate::proof::{
    Checkpoint, Hash, LeafRef, RangeProof, Replacement, VerifiedCheckpoint, VerifierKeys, batch,
    decode_leaf, verify_range, violation,
};

/// The first bytes of a period file: the text `blockdb/stream@1`.
pub const STREAM_MARK: &[u8] = b"\x70blockdb/stream@1";
/// The last bytes of a period file: a frame without content.
pub const END_FRAME: [u8; 4] = [0; 4];
/// The content of a frame. There is room for a full run and the largest document.
pub const FRAME_BYTES_MAX: usize = BODY_BYTES_MAX + (8 << 20);
/// The leaves of a run.
pub const RUN_LEAVES_MAX: usize = 4096;

/// Whether these bytes begin like a period file of any version.
pub fn is_stream(bytes: &[u8]) -> bool {
    bytes.starts_with(&STREAM_MARK[..STREAM_MARK.len() - 1])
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
pub fn beginning(head: &Head) -> Vec<u8> {
    let head = encode(head);
    [STREAM_MARK, &(head.len() as u32).to_be_bytes(), &head].concat()
}

/// Appends the frame of neighbouring leaves to `file`.
pub fn write_run(leaves: &[RunLeaf<'_>], proof: &RangeProof, file: &mut Vec<u8>) {
    file.extend(END_FRAME);
    let start = file.len();
    *file = written(std::mem::take(file), |out| {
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
pub fn write_earlier(leaves: &[ShownLeaf], path: &[Hash], file: &mut Vec<u8>) {
    let frame = written(Vec::new(), |out| write_leaves(leaves, path, out));
    file.extend((frame.len() as u32).to_be_bytes());
    file.extend(frame);
}

fn read_run(frame: &[u8]) -> Decoded<(Vec<RunLeaf<'_>>, RangeProof)> {
    let mut from = Decoder::new(frame);
    let proof = RangeProof { left: read_hashes(&mut from)?, right: read_hashes(&mut from)? };
    let mut leaves = Vec::new();
    while from.position() < frame.len() {
        if leaves.len() == RUN_LEAVES_MAX {
            return Err(minicbor::decode::Error::message("too many leaves"));
        }
        let fields = from.array()?;
        let leaf = from.bytes()?;
        let opening = match fields {
            Some(1) => None,
            Some(3) => Some((fixed(from.bytes()?)?, from.bytes()?)),
            _ => return Err(minicbor::decode::Error::message("not a leaf")),
        };
        leaves.push(RunLeaf { leaf, opening });
    }
    Ok((leaves, proof))
}

/// The check of a period file. Its records are genuine as soon as they are passed on. Only [`StreamCheck::finish`] shows that they are all.
#[derive(Debug)]
pub struct StreamCheck {
    head: Head,
    signed: VerifiedCheckpoint,
    tally: Tally,
    earlier: BTreeMap<u64, Document>,
}

impl StreamCheck {
    /// Checks the content of the first frame with the keys that the caller trusts. Their witnesses and checkpoints are left to a
    /// [`Reader`](crate::proof::Reader).
    pub fn new(frame: &[u8], keys: &VerifierKeys) -> Result<StreamCheck> {
        let head = decode(frame)?;
        let is_whole = head.question.form == Form::History && head.question.as_of_seq.is_none();
        if !is_whole || !head.leaves.is_empty() || !head.path.is_empty() {
            return Err(violation("not the head of a period file"));
        }
        let signed = VerifiedCheckpoint::verify(&head.checkpoint, keys)
            .map_err(|error| in_part("checkpoint", error))?;
        Ok(StreamCheck {
            tally: Tally::new(&head.question)?,
            head,
            signed,
            earlier: BTreeMap::new(),
        })
    }

    /// The head.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// The checkpoint that contains all leaves.
    pub fn signed(&self) -> &VerifiedCheckpoint {
        &self.signed
    }

    /// The document at `seq`, if the file shows it as the previous revision of a record of the last run.
    pub fn earlier(&self, seq: u64) -> Option<&Document> {
        self.earlier.get(&seq)
    }

    /// Checks a frame of [`write_earlier`].
    fn read_earlier(&mut self, frame: &[u8]) -> Result<()> {
        let malformed = || violation("a part with earlier revisions is malformed");
        let mut from = Decoder::new(frame);
        let shown = read_list(&mut from, read_leaf).map_err(|_| malformed())?;
        let path = read_hashes(&mut from).map_err(|_| malformed())?;
        if from.position() < frame.len() {
            return Err(malformed());
        }
        let Checkpoint { size, root, .. } = *self.signed.checkpoint();
        self.earlier.clear();
        for (leaf, shown) in (Log { size, root }).check(&shown, &path)?.0.iter().zip(&shown) {
            let opening = shown.opening.as_ref().ok_or_else(malformed)?;
            self.earlier.insert(leaf.seq, document_of(leaf, &opening.body)?);
        }
        Ok(())
    }

    /// Checks the content of a further frame. `each` gets the leaf and the body of each record of the period that has a document.
    pub fn run(
        &mut self,
        frame: &[u8],
        each: &mut dyn FnMut(&LeafRef<'_>, &[u8]) -> Result<()>,
    ) -> Result<()> {
        if Decoder::new(frame).array().is_ok() {
            return self.read_earlier(frame);
        }
        let (shown, proof) = read_run(frame)
            .map_err(|error| violation(format!("a part of it is malformed: {error}")))?;
        let first = shown.first().ok_or_else(|| violation("a part of it is empty"))?;
        let first_seq = decode_leaf(first.leaf)?.seq;
        let Checkpoint { size, root, .. } = self.signed.checkpoint();
        let hashes = batch::hash_leaves(shown.iter().map(|it| it.leaf));
        verify_range(first_seq, &hashes, *size, &proof, root)?;

        let openings = shown.iter().filter_map(|it| it.opening.as_ref());
        let mut commitments =
            batch::commitments(openings.map(|(salt, body)| (salt, *body))).into_iter();
        for (shown, seq) in shown.iter().zip(first_seq..) {
            let leaf = decode_leaf(shown.leaf)?;
            if leaf.seq != seq {
                return Err(violation(format!("leaf {seq} states another position")));
            }
            let body = shown.opening.map(|(_, body)| body);
            if let Some(body) = body {
                leaf.check_commitment(
                    &commitments.next().expect("each body has a commitment"),
                    body,
                )?;
            }
            match (self.tally.add(&leaf, body)?, body) {
                (true, Some(body)) => each(&leaf, body)?,
                (true, None) => self.tally.note_lacking(&leaf),
                (false, _) => {}
            }
        }
        Ok(())
    }

    /// Ends the check. Fails if the file withholds a document or an erasure.
    pub fn finish(self) -> Result<PeriodVerdict> {
        if let Some(seq) = self.tally.lacking().next() {
            return Err(violation(format!(
                "it leaves out the document of the record with seq {seq}, and shows no erasure of it"
            )));
        }
        let period = self.tally.finish()?;
        if period.unopened_erasures > 0 {
            return Err(Error::new(
                Code::IntegrityViolation,
                "it leaves out an erasure of the period",
            ));
        }
        let checkpoint = self.signed.checkpoint();
        Ok(PeriodVerdict {
            period,
            collection: collection_of(&checkpoint.origin).to_owned(),
            checkpoint: checkpoint.clone(),
            witnesses: self.signed.witnesses().to_vec(),
            replaces: Replacement::of(&self.head.checkpoint, checkpoint)?,
        })
    }
}

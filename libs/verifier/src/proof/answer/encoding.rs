//! The encoding of a completeness proof (an *answer*): magic bytes, a head and pages, as a sequence of CBOR
//! items. Decoding checks only the form, but accepts only the canonical encoding.
//!
//! The *statement* is the map commitment. A map is a sorted list of entries, and consists of *runs*, each
//! with its own Merkle tree. The hash of an entry is a *chain* over the bytes of its value, so that a proof
//! can disclose only a prefix. A secret *blind* ends the chain, and a secret *mask* salts the totals.

use std::convert::Infallible;

use minicbor::data::Type;
use minicbor::decode::Error as Malformed;
use minicbor::{Decoder, Encoder};

use super::hashes::Secret;
use super::{Bound, ProvenQuery, ResultForm, Sum, Totals};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::limits::PROOF_FRESHNESS_US;
use crate::proof::leaf::{DecodeResult, decode_leaf, to_byte_array};
use crate::proof::{ConsistencyProof, Hash, Opening, integrity_error};

/// The first bytes of an answer: the text `blockdb/answer@1`.
pub const ANSWER_MARK: &[u8] = b"\x70blockdb/answer@1";

type CborEncoder = Encoder<Vec<u8>>;
type EncodeResult = Result<(), minicbor::encode::Error<Infallible>>;

/// Whether a file begins like an answer of any version.
pub fn is_answer(bytes: &[u8]) -> bool {
    bytes.get(1..).is_some_and(|rest| rest.starts_with(b"blockdb/answer@"))
}

/// A whole answer. Nothing in it is verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The head.
    pub head: AnswerHeader,
    /// The pages.
    pub pages: Vec<Page>,
}

/// The query, and the proof of the statement that answers it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnswerHeader {
    /// The query.
    pub question: ProvenQuery,
    /// The position of the map in the statement.
    pub map: u64,
    /// The signed checkpoint.
    pub checkpoint: String,
    /// The last leaf that the statement covers, the statement, and headers of later blocks.
    pub leaves: Vec<DisclosedLeaf>,
    /// Their proof.
    pub path: Vec<Hash>,
    /// The consistency proof from a checkpoint that the client held.
    pub since: Option<ConsistencyProof>,
}

/// The entries between two bounds, and their records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The lower bound.
    pub from: Bound,
    /// The upper bound.
    pub to: Bound,
    /// A part of each run.
    pub runs: Vec<DisclosedRun>,
    /// Records and erasures, in the order of the log.
    pub leaves: Vec<DisclosedLeaf>,
    /// Their proof.
    pub path: Vec<Hash>,
}

/// A leaf of the log that a proof discloses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DisclosedLeaf {
    /// The encoded leaf.
    pub leaf: Vec<u8>,
    /// Its salt and body.
    pub opening: Option<Opening>,
}

/// The part of a run between the bounds of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DisclosedRun {
    /// The number of entries of the run.
    pub count: u64,
    /// The position of the lower neighbour.
    pub below: u64,
    /// The number of entries between the bounds.
    pub inside: u64,
    /// These and both neighbours. Totals leave out those between the first and the last one inside.
    pub entries: Vec<DisclosedEntry>,
    /// Their proof.
    pub path: Vec<Hash>,
}

/// An entry of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DisclosedEntry {
    /// All of it, or its beginning.
    pub content: EntryContent,
    /// The totals of the run up to and with this entry.
    pub running: RunningTotals,
}

/// What is shown of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryContent {
    /// The entry is disclosed completely.
    Whole {
        /// The encoded key or values.
        value: Vec<u8>,
        /// The position of the record.
        seq: u64,
        /// For a tombstone, the position of the revision that supersedes the record. Otherwise 0.
        by: u64,
        /// The secret at the end of its chain.
        blind: Secret,
    },
    /// Only a prefix of the value is disclosed.
    Cut {
        /// The first bytes.
        bytes: Vec<u8>,
        /// The hash of the chain after them.
        rest: Hash,
    },
}

/// What is shown of running totals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunningTotals {
    /// The map of the keys has none.
    Absent,
    /// Their hash.
    Hidden(Hash),
    /// The mask and the totals are disclosed.
    Open(Secret, Totals),
}

impl DisclosedRun {
    /// The positions of the entries that an answer of this form shows. The numbers must not overflow.
    pub fn positions(below: u64, inside: u64, form: ResultForm) -> impl Iterator<Item = u64> {
        let (first, last) = (below + 1, below + inside);
        let skipped =
            if form == ResultForm::Totals && inside > 2 { first + 1..last } else { first..first };
        (below..skipped.start).chain(skipped.end..last + 2)
    }
}

impl Answer {
    /// The file.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.head.encode();
        self.pages.iter().for_each(|page| bytes.extend(page.encode()));
        bytes
    }

    /// Reads a file. Returns `unsupported` for a newer version, and `integrity_violation` for other bytes.
    pub fn decode(bytes: &[u8]) -> Result<Answer> {
        let mut decoder = AnswerDecoder(bytes);
        Ok(Answer { head: decoder.read_header()?, pages: decoder.collect::<Result<_>>()? })
    }
}

/// The unread bytes of an answer. After its head, it iterates over the pages.
#[derive(Clone, Copy, Debug)]
pub struct AnswerDecoder<'a>(pub &'a [u8]);

impl AnswerDecoder<'_> {
    /// Reads the magic bytes and the head.
    pub fn read_header(&mut self) -> Result<AnswerHeader> {
        if is_answer(self.0) && !self.0.starts_with(ANSWER_MARK) {
            return Err(Error::new(
                Code::Unsupported,
                "the completeness proof has a version that this software does not support",
            ));
        }
        self.0 = self
            .0
            .strip_prefix(ANSWER_MARK)
            .ok_or_else(|| integrity_error("not a completeness proof"))?;
        self.decode_head_after_magic()
    }

    pub(super) fn decode_head_after_magic(&mut self) -> Result<AnswerHeader> {
        self.take_canonical("head", AnswerHeader::read, AnswerHeader::write)
    }

    fn take_canonical<T>(
        &mut self,
        item_name: &str,
        read: fn(&mut Decoder<'_>) -> DecodeResult<T>,
        write: fn(&T, &mut CborEncoder) -> EncodeResult,
    ) -> Result<T> {
        let bytes = std::mem::take(&mut self.0);
        let mut decoder = Decoder::new(bytes);
        let item = read(&mut decoder)
            .map_err(|error| integrity_error(format!("invalid {item_name}: {error}")))?;
        let (item_bytes, rest) = bytes.split_at(decoder.position());
        if encode_cbor(Vec::with_capacity(item_bytes.len()), |out| write(&item, out)) != item_bytes
        {
            return Err(integrity_error(format!("not the canonical encoding of a {item_name}")));
        }
        self.0 = rest;
        Ok(item)
    }
}

impl Iterator for AnswerDecoder<'_> {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Result<Page>> {
        (!self.0.is_empty()).then(|| self.take_canonical("page", Page::read, Page::write))
    }
}

impl AnswerHeader {
    /// Whether a database that can write would give a newer answer at the time `now_us`. Nothing is verified.
    pub fn is_stale(&self, now_us: i64) -> bool {
        let last = self.leaves.last().and_then(|shown| decode_leaf(&shown.leaf).ok());
        self.question.as_of_seq.is_none()
            && last.is_some_and(|it| it.time_us < now_us - PROOF_FRESHNESS_US)
    }

    /// The beginning of the file: the mark and the head.
    pub fn encode(&self) -> Vec<u8> {
        encode_cbor(ANSWER_MARK.to_vec(), |out| self.write(out))
    }

    fn write(&self, out: &mut CborEncoder) -> EncodeResult {
        let ProvenQuery { filter, form, as_of_seq } = &self.question;
        out.array(8)?.bytes(filter.as_bytes())?.str(form.as_str())?.encode(as_of_seq)?;
        out.u64(self.map)?.str(&self.checkpoint)?;
        write_leaves(&self.leaves, &self.path, out)?;
        match &self.since {
            Some(since) => {
                out.array(2)?.u64(since.held_size)?.bytes(since.path.as_flattened())?.ok()
            }
            None => out.null()?.ok(),
        }
    }

    // The lengths of arrays with fixed items are compared when the result is written again.
    fn read(decoder: &mut Decoder<'_>) -> DecodeResult<AnswerHeader> {
        decoder.array()?;
        let filter = Document::from_canonical(decoder.bytes()?.to_vec().into());
        let filter = filter.map_err(|_| Malformed::message("the filter is not a document"))?;
        let name = decoder.str()?;
        let form = [ResultForm::Records, ResultForm::History, ResultForm::Totals]
            .into_iter()
            .find(|it| it.as_str() == name);
        let form = form.ok_or_else(|| Malformed::message("an unknown form"))?;
        Ok(AnswerHeader {
            question: ProvenQuery { filter, form, as_of_seq: decoder.decode()? },
            map: decoder.u64()?,
            checkpoint: decoder.str()?.to_owned(),
            leaves: read_list(decoder, read_leaf)?,
            path: read_hashes(decoder)?,
            since: match decoder.datatype()? {
                Type::Null => decoder.null().map(|()| None)?,
                _ => {
                    decoder.array()?;
                    Some(ConsistencyProof {
                        held_size: decoder.u64()?,
                        path: read_hashes(decoder)?,
                    })
                }
            },
        })
    }
}

impl Page {
    /// Its bytes in the file.
    pub fn encode(&self) -> Vec<u8> {
        encode_cbor(Vec::new(), |out| self.write(out))
    }

    fn write(&self, out: &mut CborEncoder) -> EncodeResult {
        out.array(5)?;
        for bound in [&self.from, &self.to] {
            out.array(2)?.bytes(&bound.bytes)?.u64(bound.seq)?;
        }
        out.array(self.runs.len() as u64)?;
        for run in &self.runs {
            out.array(5)?.u64(run.count)?.u64(run.below)?.u64(run.inside)?;
            out.array(run.entries.len() as u64)?;
            run.entries.iter().try_for_each(|entry| write_entry(entry, out))?;
            out.bytes(run.path.as_flattened())?;
        }
        write_leaves(&self.leaves, &self.path, out)
    }

    fn read(decoder: &mut Decoder<'_>) -> DecodeResult<Page> {
        decoder.array()?;
        Ok(Page {
            from: read_bound(decoder)?,
            to: read_bound(decoder)?,
            runs: read_list(decoder, read_run)?,
            leaves: read_list(decoder, read_leaf)?,
            path: read_hashes(decoder)?,
        })
    }
}

pub(super) fn encode_cbor(
    buffer: Vec<u8>,
    write: impl FnOnce(&mut CborEncoder) -> EncodeResult,
) -> Vec<u8> {
    let mut out = Encoder::new(buffer);
    write(&mut out).expect("writing to a vector cannot fail");
    out.into_writer()
}

pub(super) fn write_leaves(
    leaves: &[DisclosedLeaf],
    path: &[Hash],
    out: &mut CborEncoder,
) -> EncodeResult {
    out.array(leaves.len() as u64)?;
    for DisclosedLeaf { leaf, opening } in leaves {
        match opening {
            Some(Opening { salt, body }) => out.array(3)?.bytes(leaf)?.bytes(salt)?.bytes(body)?,
            None => out.array(1)?.bytes(leaf)?,
        };
    }
    out.bytes(path.as_flattened())?.ok()
}

fn write_entry(entry: &DisclosedEntry, out: &mut CborEncoder) -> EncodeResult {
    match &entry.content {
        EntryContent::Whole { value, seq, by, blind } => {
            out.array(5)?.bytes(value)?.u64(*seq)?.u64(*by)?.bytes(blind)?
        }
        EntryContent::Cut { bytes, rest } => out.array(3)?.bytes(bytes)?.bytes(rest)?,
    };
    match &entry.running {
        RunningTotals::Absent => out.bytes(&[])?.ok(),
        RunningTotals::Hidden(hash) => out.bytes(hash)?.ok(),
        RunningTotals::Open(mask, totals) => {
            out.bytes(&super::hashes::masked_totals_message(mask, totals)[1..])?.ok()
        }
    }
}

/// Memory grows with the items that are there, and not with the stated length.
pub(super) fn read_list<T>(
    decoder: &mut Decoder<'_>,
    read: fn(&mut Decoder<'_>) -> DecodeResult<T>,
) -> DecodeResult<Vec<T>> {
    let length = decoder.array()?.ok_or_else(|| Malformed::message("an array without a length"))?;
    let mut items = Vec::new();
    for _ in 0..length {
        items.push(read(decoder)?);
    }
    Ok(items)
}

pub(super) fn read_hashes(decoder: &mut Decoder<'_>) -> DecodeResult<Vec<Hash>> {
    Ok(decoder.bytes()?.as_chunks().0.to_vec())
}

fn read_bound(decoder: &mut Decoder<'_>) -> DecodeResult<Bound> {
    decoder.array()?;
    Ok(Bound { bytes: decoder.bytes()?.to_vec(), seq: decoder.u64()? })
}

pub(super) fn read_leaf(decoder: &mut Decoder<'_>) -> DecodeResult<DisclosedLeaf> {
    let length = decoder.array()?;
    let leaf = decoder.bytes()?.to_vec();
    let opening = match length {
        Some(3) => Some(Opening {
            salt: to_byte_array(decoder.bytes()?)?,
            body: decoder.bytes()?.to_vec(),
        }),
        _ => None,
    };
    Ok(DisclosedLeaf { leaf, opening })
}

fn read_run(decoder: &mut Decoder<'_>) -> DecodeResult<DisclosedRun> {
    decoder.array()?;
    Ok(DisclosedRun {
        count: decoder.u64()?,
        below: decoder.u64()?,
        inside: decoder.u64()?,
        entries: read_list(decoder, read_entry)?,
        path: read_hashes(decoder)?,
    })
}

fn read_entry(decoder: &mut Decoder<'_>) -> DecodeResult<DisclosedEntry> {
    let length = decoder.array()?;
    let bytes = decoder.bytes()?.to_vec();
    let content = match length {
        Some(5) => EntryContent::Whole {
            value: bytes,
            seq: decoder.u64()?,
            by: decoder.u64()?,
            blind: to_byte_array(decoder.bytes()?)?,
        },
        _ => EntryContent::Cut { bytes, rest: to_byte_array(decoder.bytes()?)? },
    };
    let running = match decoder.bytes()? {
        [] => RunningTotals::Absent,
        disclosed_totals if disclosed_totals.len() == 56 => {
            let count = u64::from_be_bytes(to_byte_array(&disclosed_totals[16..24])?);
            let sum = to_byte_array(&disclosed_totals[24..])?;
            RunningTotals::Open(
                to_byte_array(&disclosed_totals[..16])?,
                Totals { count, sum: Sum::from_bytes(&sum) },
            )
        }
        hash => RunningTotals::Hidden(to_byte_array(hash)?),
    };
    Ok(DisclosedEntry { content, running })
}

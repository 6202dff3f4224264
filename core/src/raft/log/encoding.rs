//! Encoding of Raft entries and Raft state in log frames. `docs/internals/format/raft.md` describes the same format.
//!
//! Payload of an entry: `0x81, kind u8`, then the content. A blank entry has no content. A normal one is the entry
//! that the shard has proposed, which includes the first two bytes. A membership is `configs u16`, then per
//! configuration `count u16` and the node ids `u64` in ascending order; then `nodes u16`, then per node `id u64` and
//! two addresses, each as `length u16` and UTF-8. Term and index are fields of the frame.
//!
//! State:
//! `0x81, flags u8 (1 vote, 2 vote committed, 4 committed, 8 purged), oldest generation u64, vote term u64, vote node u64`,
//! then term and index, `u64` each, of committed and of purged. Missing values are zero. All integers are
//! little-endian.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use openraft::entry::RaftEntry;

use crate::disk::fields::Field;
use crate::error::{Code, Error, Result, check_limit};
use crate::limits::{RAFT_CONFIGS_MAX, RAFT_MEMBERS_MAX};
use crate::raft::types::{Command, Entry, LogId, Member, Membership, Payload, Vote};
use crate::shard::replica::agreed::ENTRY_HEAD;
use crate::wal::Frame;

/// Version of the format, with the high bit set. The entries of a shard never begin with such a byte, so the two kinds
/// of log cannot be confused.
const VERSION: u8 = ENTRY_HEAD[0];
/// Size of an encoded state, in bytes.
pub(in crate::raft) const STATE_BYTES: usize = 58;

const KIND_BLANK: u8 = 0;
const KIND_NORMAL: u8 = ENTRY_HEAD[1];
const KIND_MEMBERSHIP: u8 = 2;

const FLAG_VOTE: u8 = 1;
const FLAG_VOTE_COMMITTED: u8 = 2;
const FLAG_COMMITTED: u8 = 4;
const FLAG_PURGED: u8 = 8;

/// Reason why decoding failed: `corrupt`, or `unsupported` for a newer version.
pub(in crate::raft) type Malformed = (Code, String);

fn corrupt(what: &str) -> Malformed {
    (Code::Corrupt, what.to_owned())
}

/// Encodes the payload of an entry. A command is not copied.
pub(in crate::raft) fn encode_payload(payload: &Payload) -> Result<Bytes> {
    Ok(match payload {
        Payload::Blank => Bytes::from_static(&[VERSION, KIND_BLANK]),
        Payload::Normal(command) => command.entry().clone(),
        Payload::Membership(membership) => {
            let content = encode_membership(membership)?;
            [&[VERSION, KIND_MEMBERSHIP], &content[..]].concat().into()
        }
    })
}

/// Decodes a frame of kind Entry.
pub(in crate::raft) fn decode_entry(frame: &Frame) -> Result<Entry, Malformed> {
    if !frame.request_id.is_empty() || frame.txn != [0; 16] {
        return Err(corrupt("the frame of a Raft entry has a request id or a transaction id"));
    }
    let payload = decode_payload(&frame.payload)?;
    Ok(Entry::new(LogId::new_term_index(frame.term, frame.index), payload))
}

/// Decodes the payload of an entry. The result shares the memory of `bytes`.
pub(in crate::raft) fn decode_payload(bytes: &Bytes) -> Result<Payload, Malformed> {
    let mut reader = Reader(bytes);
    check_version(reader.get()?)?;
    let payload = match reader.get()? {
        KIND_BLANK => Payload::Blank,
        KIND_NORMAL => {
            reader.0 = &[];
            let command = Command::new(bytes.clone());
            Payload::Normal(command.map_err(|error| corrupt(error.detail()))?)
        }
        KIND_MEMBERSHIP => Payload::Membership(decode_membership(&mut reader)?),
        kind => return Err(corrupt(&format!("unknown Raft entry kind {kind}"))),
    };
    reader.end()?;
    Ok(payload)
}

fn check_version(version: u8) -> Result<(), Malformed> {
    match version {
        VERSION => Ok(()),
        newer if newer > VERSION => Err((
            Code::Unsupported,
            format!("Raft entry format {newer:#x} needs a newer BlockDB version"),
        )),
        _ => {
            let what = "the log belongs to a database without a cluster, not to a Raft group";
            Err((Code::Unsupported, what.to_owned()))
        }
    }
}

/// Checks that the log accepts a membership. Must be called before a membership is proposed, because a node stops if
/// its log rejects an entry.
pub fn check_membership(membership: &Membership) -> Result<()> {
    encode_membership(membership).map(drop)
}

/// Encodes a membership for a restart point.
pub(in crate::raft) fn membership_bytes(membership: &Membership) -> Result<Vec<u8>> {
    encode_membership(membership)
}

/// Decodes a membership from a restart point.
pub(in crate::raft) fn membership_of(bytes: &[u8]) -> Result<Membership> {
    let mut reader = Reader(bytes);
    let read = decode_membership(&mut reader);
    let read = read.and_then(|membership| reader.end().map(|()| membership));
    read.map_err(|(code, what)| Error::new(code, format!("invalid members of the group: {what}")))
}

fn encode_membership(membership: &Membership) -> Result<Vec<u8>> {
    let configs = membership.get_joint_config();
    let nodes: Vec<_> = membership.nodes().collect();
    check_limit("the number of configurations of a group", configs.len(), RAFT_CONFIGS_MAX)?;
    check_limit("the number of members of a group", nodes.len(), RAFT_MEMBERS_MAX)?;
    let mut out = Vec::with_capacity(64 + nodes.len() * 64);
    put_len(&mut out, configs.len());
    for config in configs {
        check_limit("the number of members of a group", config.len(), RAFT_MEMBERS_MAX)?;
        put_len(&mut out, config.len());
        config.iter().for_each(|id| out.extend_from_slice(&id.to_le_bytes()));
    }
    put_len(&mut out, nodes.len());
    for (id, member) in nodes {
        out.extend_from_slice(&id.to_le_bytes());
        for address in [member.peer_address(), member.client_address()] {
            put_len(&mut out, address.len());
            out.extend_from_slice(address.as_bytes());
        }
    }
    let valid = Membership::new(configs.clone(), nodes_of(membership));
    valid.map_err(|error| Error::invalid(format!("invalid membership: {error}")))?;
    Ok(out)
}

fn nodes_of(membership: &Membership) -> BTreeMap<u64, Member> {
    membership.nodes().map(|(id, member)| (*id, member.clone())).collect()
}

/// Appends a length. All callers have checked that it fits into 16 bits.
fn put_len(out: &mut Vec<u8>, len: usize) {
    out.extend_from_slice(&(len as u16).to_le_bytes());
}

fn decode_membership(reader: &mut Reader<'_>) -> Result<Membership, Malformed> {
    let mut configs = Vec::new();
    for _ in 0..reader.len(RAFT_CONFIGS_MAX)? {
        let count = reader.len(RAFT_MEMBERS_MAX)?;
        let ids = (0..count).map(|_| reader.get()).collect::<Result<Vec<u64>, _>>()?;
        configs.push(ascending(&ids)?);
    }
    let mut ids = Vec::new();
    let mut nodes = BTreeMap::new();
    for _ in 0..reader.len(RAFT_MEMBERS_MAX)? {
        let id = reader.get()?;
        let peer = reader.text()?;
        let client = reader.text()?;
        let member = Member::new(peer, client).map_err(|error| corrupt(error.detail()))?;
        ids.push(id);
        nodes.insert(id, member);
    }
    ascending(&ids)?;
    Membership::new(configs, nodes)
        .map_err(|error| corrupt(&format!("invalid membership: {error}")))
}

fn ascending(ids: &[u64]) -> Result<BTreeSet<u64>, Malformed> {
    match ids.is_sorted_by(|a, b| a < b) {
        true => Ok(ids.iter().copied().collect()),
        false => Err(corrupt("the node ids of a membership are not in ascending order")),
    }
}

/// Raft state that a group must store in addition to its entries. Each stored state replaces the previous one
/// completely.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::raft) struct HardState {
    /// The newest vote.
    pub vote: Option<Vote>,
    /// The newest entry known to be committed. The real one may be newer.
    pub committed: Option<LogId>,
    /// The newest purged entry. Snapshots contain its effects.
    pub purged: Option<LogId>,
}

impl HardState {
    /// Encodes the state. `oldest_generation` is the first log segment that is still needed.
    pub fn encode(&self, oldest_generation: u64) -> [u8; STATE_BYTES] {
        let flag = |is: bool, flag: u8| if is { flag } else { 0 };
        let vote = self.vote.unwrap_or_else(|| Vote::new(0, 0));
        let flags = flag(self.vote.is_some(), FLAG_VOTE)
            | flag(vote.committed, FLAG_VOTE_COMMITTED)
            | flag(self.committed.is_some(), FLAG_COMMITTED)
            | flag(self.purged.is_some(), FLAG_PURGED);
        let parts = |id: Option<LogId>| id.map_or((0, 0), |id| (id.leader_id.term, id.index));
        let committed = parts(self.committed);
        let purged = parts(self.purged);
        let words = [
            oldest_generation,
            vote.leader_id.term,
            vote.leader_id.voted_for,
            committed.0,
            committed.1,
            purged.0,
            purged.1,
        ];
        let mut bytes = [0; STATE_BYTES];
        bytes[..2].copy_from_slice(&[VERSION, flags]);
        for (out, word) in bytes[2..].chunks_exact_mut(8).zip(words) {
            out.copy_from_slice(&word.to_le_bytes());
        }
        bytes
    }

    /// Decodes a state. Also returns the first log segment that was needed when the state was written.
    pub fn decode(bytes: &[u8]) -> Result<(HardState, u64), Malformed> {
        let mut reader = Reader(bytes);
        check_version(reader.get()?)?;
        let flags: u8 = reader.get()?;
        let oldest_generation = reader.get()?;
        let is = |flag: u8| flags & flag != 0;
        let leader: (u64, u64) = reader.get()?;
        let committed = is(FLAG_VOTE_COMMITTED);
        let vote = is(FLAG_VOTE).then(|| match committed {
            true => Vote::new_committed(leader.0, leader.1),
            false => Vote::new(leader.0, leader.1),
        });
        let mut log_id = |flag| {
            let (term, index) = reader.get()?;
            Ok::<_, Malformed>(is(flag).then(|| LogId::new_term_index(term, index)))
        };
        let state =
            HardState { vote, committed: log_id(FLAG_COMMITTED)?, purged: log_id(FLAG_PURGED)? };
        reader.end()?;
        match state.encode(oldest_generation) == bytes {
            true => Ok((state, oldest_generation)),
            false => Err(corrupt("invalid Raft state")),
        }
    }
}

/// Reads encoded values from front to back.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn get<T: Field>(&mut self) -> Result<T, Malformed> {
        T::take(&mut self.0).ok_or_else(|| corrupt("unexpected end of a Raft entry"))
    }

    fn len(&mut self, max: usize) -> Result<usize, Malformed> {
        let len = usize::from(self.get::<u16>()?);
        if len <= max { Ok(len) } else { Err(corrupt("a list in a Raft entry is too long")) }
    }

    fn text(&mut self) -> Result<&'a str, Malformed> {
        let len = self.len(usize::from(u16::MAX))?;
        let taken = self.0.split_at_checked(len);
        let (taken, rest) = taken.ok_or_else(|| corrupt("unexpected end of a Raft entry"))?;
        self.0 = rest;
        std::str::from_utf8(taken).map_err(|_| corrupt("a member address is not UTF-8"))
    }

    fn end(&self) -> Result<(), Malformed> {
        match self.0.is_empty() {
            true => Ok(()),
            false => Err(corrupt("unexpected bytes after the end of a Raft entry")),
        }
    }
}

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

use crate::disk::fields::BinaryField;
use crate::error::{Code, Error, Result, check_limit};
use crate::limits::{RAFT_CONFIGS_MAX, RAFT_MEMBERS_MAX};
use crate::raft::types::{
    LogId, MemberAddresses, Membership, RaftCommand, RaftLogEntry, RaftPayload, Vote,
};
use crate::shard::replica::raft_entry::ENTRY_HEADER;
use crate::wal::WalFrame;

/// Version of the format, with the high bit set. The entries of a shard never begin with such a byte, so the two kinds
/// of log cannot be confused.
const VERSION: u8 = ENTRY_HEADER[0];
/// Size of an encoded state, in bytes.
pub(in crate::raft) const STATE_BYTES: usize = 58;

const KIND_BLANK: u8 = 0;
const KIND_NORMAL: u8 = ENTRY_HEADER[1];
const KIND_MEMBERSHIP: u8 = 2;

const FLAG_VOTE: u8 = 1;
const FLAG_VOTE_COMMITTED: u8 = 2;
const FLAG_COMMITTED: u8 = 4;
const FLAG_PURGED: u8 = 8;

/// Reason why decoding failed: `Code::Corrupt`, or `Code::Unsupported` for a newer version.
pub(in crate::raft) type RaftDecodeError = (Code, String);

fn corrupt_error(detail: &str) -> RaftDecodeError {
    (Code::Corrupt, detail.to_owned())
}

/// Encodes the payload of an entry. A command is not copied.
pub(in crate::raft) fn encode_payload(payload: &RaftPayload) -> Result<Bytes> {
    Ok(match payload {
        RaftPayload::Blank => Bytes::from_static(&[VERSION, KIND_BLANK]),
        RaftPayload::Normal(command) => command.entry_bytes().clone(),
        RaftPayload::Membership(membership) => {
            let content = encode_membership(membership)?;
            [&[VERSION, KIND_MEMBERSHIP], &content[..]].concat().into()
        }
    })
}

/// Decodes a frame of kind Entry.
pub(in crate::raft) fn decode_entry(frame: &WalFrame) -> Result<RaftLogEntry, RaftDecodeError> {
    if !frame.request_id.is_empty() || frame.txn != [0; 16] {
        return Err(corrupt_error(
            "the frame of a Raft entry has a request id or a transaction id",
        ));
    }
    let payload = decode_payload(&frame.payload)?;
    Ok(RaftLogEntry::new(LogId::new_term_index(frame.term, frame.index), payload))
}

/// Decodes the payload of an entry. The result shares the memory of `bytes`.
pub(in crate::raft) fn decode_payload(bytes: &Bytes) -> Result<RaftPayload, RaftDecodeError> {
    let mut reader = EntryReader(bytes);
    check_version(reader.read()?)?;
    let payload = match reader.read()? {
        KIND_BLANK => RaftPayload::Blank,
        KIND_NORMAL => {
            reader.0 = &[];
            let command = RaftCommand::new(bytes.clone());
            RaftPayload::Normal(command.map_err(|error| corrupt_error(error.detail()))?)
        }
        KIND_MEMBERSHIP => RaftPayload::Membership(decode_membership(&mut reader)?),
        kind => return Err(corrupt_error(&format!("unknown Raft entry kind {kind}"))),
    };
    reader.expect_end()?;
    Ok(payload)
}

fn check_version(version: u8) -> Result<(), RaftDecodeError> {
    match version {
        VERSION => Ok(()),
        newer if newer > VERSION => Err((
            Code::Unsupported,
            format!("Raft entry format {newer:#x} needs a newer BlockDB version"),
        )),
        _ => {
            let detail = "the log belongs to a database without a cluster, not to a Raft group";
            Err((Code::Unsupported, detail.to_owned()))
        }
    }
}

/// Checks that the log accepts a membership. Must be called before a membership is proposed, because a node stops if
/// its log rejects an entry.
pub fn check_membership(membership: &Membership) -> Result<()> {
    encode_membership(membership).map(drop)
}

/// Encodes a membership for a restart point.
pub(in crate::raft) fn membership_to_bytes(membership: &Membership) -> Result<Vec<u8>> {
    encode_membership(membership)
}

/// Decodes a membership from a restart point.
pub(in crate::raft) fn membership_from_bytes(bytes: &[u8]) -> Result<Membership> {
    let mut reader = EntryReader(bytes);
    let decoded = decode_membership(&mut reader);
    let decoded = decoded.and_then(|membership| reader.expect_end().map(|()| membership));
    decoded.map_err(|(code, detail)| {
        Error::new(code, format!("invalid members of the group: {detail}"))
    })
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
    let validation = Membership::new(configs.clone(), nodes_of(membership));
    validation.map_err(|error| Error::invalid(format!("invalid membership: {error}")))?;
    Ok(out)
}

fn nodes_of(membership: &Membership) -> BTreeMap<u64, MemberAddresses> {
    membership.nodes().map(|(id, member)| (*id, member.clone())).collect()
}

/// Appends a length. All callers have checked that it fits into 16 bits.
fn put_len(out: &mut Vec<u8>, len: usize) {
    out.extend_from_slice(&(len as u16).to_le_bytes());
}

fn decode_membership(reader: &mut EntryReader<'_>) -> Result<Membership, RaftDecodeError> {
    let mut configs = Vec::new();
    for _ in 0..reader.read_len(RAFT_CONFIGS_MAX)? {
        let count = reader.read_len(RAFT_MEMBERS_MAX)?;
        let ids = (0..count).map(|_| reader.read()).collect::<Result<Vec<u64>, _>>()?;
        configs.push(ascending_ids_to_set(&ids)?);
    }
    let mut ids = Vec::new();
    let mut nodes = BTreeMap::new();
    for _ in 0..reader.read_len(RAFT_MEMBERS_MAX)? {
        let id = reader.read()?;
        let peer = reader.read_text()?;
        let client = reader.read_text()?;
        let member =
            MemberAddresses::new(peer, client).map_err(|error| corrupt_error(error.detail()))?;
        ids.push(id);
        nodes.insert(id, member);
    }
    ascending_ids_to_set(&ids)?;
    Membership::new(configs, nodes)
        .map_err(|error| corrupt_error(&format!("invalid membership: {error}")))
}

fn ascending_ids_to_set(ids: &[u64]) -> Result<BTreeSet<u64>, RaftDecodeError> {
    match ids.is_sorted_by(|a, b| a < b) {
        true => Ok(ids.iter().copied().collect()),
        false => Err(corrupt_error("the node ids of a membership are not in ascending order")),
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
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let vote = self.vote.unwrap_or_else(|| Vote::new(0, 0));
        let flags = flag(self.vote.is_some(), FLAG_VOTE)
            | flag(vote.committed, FLAG_VOTE_COMMITTED)
            | flag(self.committed.is_some(), FLAG_COMMITTED)
            | flag(self.purged.is_some(), FLAG_PURGED);
        let term_and_index =
            |id: Option<LogId>| id.map_or((0, 0), |id| (id.leader_id.term, id.index));
        let committed = term_and_index(self.committed);
        let purged = term_and_index(self.purged);
        let fields = [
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
        for (out, field) in bytes[2..].as_chunks_mut::<8>().0.iter_mut().zip(fields) {
            *out = field.to_le_bytes();
        }
        bytes
    }

    /// Decodes a state. Also returns the first log segment that was needed when the state was written.
    pub fn decode(bytes: &[u8]) -> Result<(HardState, u64), RaftDecodeError> {
        let mut reader = EntryReader(bytes);
        check_version(reader.read()?)?;
        let flags: u8 = reader.read()?;
        let oldest_generation = reader.read()?;
        let is_set = |flag: u8| flags & flag != 0;
        let term_and_node: (u64, u64) = reader.read()?;
        let is_vote_committed = is_set(FLAG_VOTE_COMMITTED);
        let vote = is_set(FLAG_VOTE).then(|| match is_vote_committed {
            true => Vote::new_committed(term_and_node.0, term_and_node.1),
            false => Vote::new(term_and_node.0, term_and_node.1),
        });
        let mut log_id = |flag| {
            let (term, index) = reader.read()?;
            Ok::<_, RaftDecodeError>(is_set(flag).then(|| LogId::new_term_index(term, index)))
        };
        let state =
            HardState { vote, committed: log_id(FLAG_COMMITTED)?, purged: log_id(FLAG_PURGED)? };
        reader.expect_end()?;
        match state.encode(oldest_generation) == bytes {
            true => Ok((state, oldest_generation)),
            false => Err(corrupt_error("invalid Raft state")),
        }
    }
}

/// Reads encoded values from front to back.
struct EntryReader<'a>(&'a [u8]);

impl<'a> EntryReader<'a> {
    fn read<T: BinaryField>(&mut self) -> Result<T, RaftDecodeError> {
        T::decode_from(&mut self.0).ok_or_else(|| corrupt_error("unexpected end of a Raft entry"))
    }

    fn read_len(&mut self, max: usize) -> Result<usize, RaftDecodeError> {
        let len = usize::from(self.read::<u16>()?);
        if len <= max { Ok(len) } else { Err(corrupt_error("a list in a Raft entry is too long")) }
    }

    fn read_text(&mut self) -> Result<&'a str, RaftDecodeError> {
        let len = self.read_len(usize::from(u16::MAX))?;
        let text_bytes = self.0.split_at_checked(len);
        let (text_bytes, rest) =
            text_bytes.ok_or_else(|| corrupt_error("unexpected end of a Raft entry"))?;
        self.0 = rest;
        std::str::from_utf8(text_bytes).map_err(|_| corrupt_error("a member address is not UTF-8"))
    }

    fn expect_end(&self) -> Result<(), RaftDecodeError> {
        match self.0.is_empty() {
            true => Ok(()),
            false => Err(corrupt_error("unexpected bytes after the end of a Raft entry")),
        }
    }
}

"""Leaves of proof.md, with their bodies: records and erasures."""

from dataclasses import dataclass
from enum import IntEnum
from itertools import pairwise

from encoding import (
    INTEGERS,
    Document,
    Refused,
    array,
    decode,
    document,
    fields_of,
    optional,
    optional_unsigned,
    require,
    sized,
    typed,
    unsigned,
    utf8,
)
from tree import sha256


class Kind(IntEnum):
    GENESIS = 0
    RECORD = 1
    HEADER = 2
    ERASURE = 3
    SETTINGS = 4
    INCARNATION = 5


@dataclass(frozen=True)
class Leaf:
    """The fields of a leaf that answers use. Without a body, the salt is empty."""

    hash: bytes
    kind: Kind
    seq: int
    collection: bytes
    key: bytes | None
    prev_seq: int | None
    time_us: int
    actor: str | None
    salt: bytes
    body: bytes | None

    def _content(self) -> object:
        if self.body is None:
            raise Refused(f"the body of leaf {self.seq} is missing")
        return decode(self.body)

    def document(self) -> Document:
        personal = self.kind == Kind.RECORD and self.key is None
        return document(array(self._content(), 2)[1] if personal else self._content())

    def record_key(self) -> str:
        """The key of a record, from its leaf or from its body."""
        key = typed(array(self._content(), 2)[0], str) if self.key is None else utf8(self.key)
        require(1 <= len(key.encode()) <= 1024, f"the key of leaf {self.seq} has a wrong length")
        return key


def read_leaf(item: object) -> Leaf:
    """Reads `[leaf]` or `[leaf, salt, body]`, and checks the commitment to the body."""
    parts = array(item, 1, 3)
    data = typed(parts[0], bytes)
    require(len(data) <= 65_535, "a leaf is too long")
    fields = array(decode(data), 14)
    version, kind, seq = (unsigned(field) for field in fields[:3])
    key, txn = optional(fields[4], bytes), optional(fields[9], bytes)
    revision, prev_seq, schema = (optional_unsigned(fields[at]) for at in (5, 6, 8))
    actor = optional(fields[10], str)
    commitment, body_len = sized(fields[12], 32), unsigned(fields[13])

    require(kind <= max(Kind), f"unknown kind {kind} of a leaf")
    require(version == (2 if kind == Kind.RECORD and key is None else 1), "wrong version of a leaf")
    require(typed(fields[7], int) in INTEGERS, "the time of a leaf has more than 64 bits")
    require(unsigned(fields[11]) == 1, "unknown commit_alg")
    if kind == Kind.RECORD:
        require(bool(revision) and schema is not None, "a record lacks its revision or schema")
    if kind == Kind.HEADER:
        unused = (key, revision, prev_seq, schema, txn, actor)
        require(all(field is None for field in unused), "a block header has fields of a record")

    salt, body = b"", None
    if len(parts) == 3:
        salt, body = sized(parts[1], 16), typed(parts[2], bytes)
        matches = sha256(b"blockdb/body/v1\n", salt, body) == commitment and len(body) == body_len
        require(matches, f"leaf {seq} does not match its body")
    collection = sized(fields[3], 16)
    digest, time_us = sha256(b"\0", data), typed(fields[7], int)
    return Leaf(digest, Kind(kind), seq, collection, key, prev_seq, time_us, actor, salt, body)


@dataclass(frozen=True)
class Erasure:
    """The positions that an erasure leaf names, and the number of records that it counts."""

    spans: list[range]
    records: int

    def names(self, seq: int) -> bool:
        return any(seq in span for span in self.spans)


def read_erasure(leaf: Leaf) -> Erasure:
    positions, records, keys, reason = fields_of(
        leaf.document(), "positions", "records", "keys", "reason"
    )
    unsigned(keys)
    typed(reason, str)
    spans = [_span(position) for position in array(positions)]
    require(all(a.stop < b.start for a, b in pairwise(spans)), "erased positions lack a gap")
    require(all(span.stop <= leaf.seq for span in spans), "an erasure names a later leaf")
    return Erasure(spans, unsigned(records))


def _span(position: object) -> range:
    if not isinstance(position, list):
        return range(unsigned(position), unsigned(position) + 1)
    first, last = map(unsigned, array(position, 2))
    require(first < last, "a pair of erased positions does not ascend")
    return range(first, last + 1)

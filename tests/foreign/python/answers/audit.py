"""Audits the statements of a log: "The audit" in answer.md."""

from collections.abc import Iterator
from dataclasses import dataclass

import cbor2
from encoding import Refused, require
from facts import check_expiry
from log import Kind, Leaf, read_erasure
from maps import (
    Map,
    Statement,
    be64,
    chain_end,
    chain_start,
    index_hash,
    is_statement,
    map_root,
    read_statement,
    totals_hash,
)
from runs import Entry
from tree import root_of, sha256
from values import kinds_of

# The verdicts, as the vectors spell them.
RIGHT, FALSE, NOT_CHECKED = "right", "wrong", "unchecked"
ZEROS = bytes(16)


@dataclass(frozen=True)
class _Added:
    """An entry with its salt, and what it adds to the totals."""

    entry: Entry
    salt: bytes = ZEROS
    count: int = 0
    amount: int = 0


def audit(log: list[Leaf]) -> Iterator[tuple[str, str]]:
    """Yields the verdict on each statement, with the reason."""
    require(all(leaf.seq == at for at, leaf in enumerate(log)), "the leaves are not a log")
    end_before = 0
    for leaf in log:
        if not is_statement(leaf) and not (leaf.kind == Kind.SETTINGS and leaf.body is None):
            continue
        try:
            statement = read_statement(leaf)
            end_min, end_before = end_before, statement.end
            require(statement.end >= end_min, "the statement before it has a later end")
            checked = _check_statement(statement, log)
        except Refused as fault:
            yield FALSE, str(fault)
        else:
            yield (RIGHT, "") if checked else (NOT_CHECKED, "a record was erased later")


def _check_statement(statement: Statement, log: list[Leaf]) -> bool:
    """Raises `Refused` for a false statement. Returns whether all its maps could be built."""
    leaves = log[: statement.end]
    require(leaves[-1].kind == Kind.HEADER, "leaf E - 1 is not a block header")
    erased, counted = _erased(leaves)
    require(counted == statement.erased, "the erasure leaves count other records")
    _check_revisions(leaves)
    check_expiry(leaves)

    later = [
        read_erasure(leaf)
        for leaf in log[statement.end :]
        if leaf.kind == Kind.ERASURE and leaf.body is not None
    ]
    checked = True
    for each in statement.maps:
        needed = [
            leaf
            for leaf in leaves
            if leaf.kind == Kind.RECORD
            and leaf.seq not in erased
            and (each.fields or leaf.key is None)
        ]
        gone = {leaf.seq for leaf in needed if any(erasure.names(leaf.seq) for erasure in later)}
        missing = [leaf.seq for leaf in needed if leaf.body is None and leaf.seq not in gone]
        require(not missing, f"the documents of {missing} are missing")
        if gone:
            checked = False
        else:
            _check_map(each, leaves, erased)
    return checked


def _erased(leaves: list[Leaf]) -> tuple[set[int], int]:
    """Checks the erasure leaves. Returns the records that they name, and the sum of `records`."""
    erased: set[int] = set()
    counted = 0
    for erasure in (read_erasure(leaf) for leaf in leaves if leaf.kind == Kind.ERASURE):
        named = [leaves[seq] for span in erasure.spans for seq in span]
        records = [leaf for leaf in named if leaf.kind != Kind.HEADER]
        require(all(leaf.kind == Kind.RECORD for leaf in records), "an erasure names other leaves")
        new = {leaf.seq for leaf in records} - erased
        require(len(new) <= erasure.records, "an erasure names more records than it counts")
        erased |= new
        counted += erasure.records
        earlier = {leaf.prev_seq for leaf in records if leaf.key is None} - {None}
        require(earlier <= erased, "an erased personal key keeps an earlier revision")
    return erased, counted


def _check_revisions(leaves: list[Leaf]) -> None:
    used: set[int] = set()
    for leaf in leaves:
        if leaf.kind != Kind.RECORD or leaf.prev_seq is None:
            continue
        require(leaf.prev_seq < leaf.seq, "prev_seq is not an earlier leaf")
        require(leaf.prev_seq not in used, "prev_seq is used twice")
        used.add(leaf.prev_seq)
        earlier = leaves[leaf.prev_seq]
        same = earlier.kind == Kind.RECORD and earlier.key == leaf.key
        if same and leaf.key is None and leaf.body is not None and earlier.body is not None:
            same = earlier.record_key() == leaf.record_key()
        require(same, "prev_seq is not a record of the same key")


def _check_map(claimed: Map, leaves: list[Leaf], erased: set[int]) -> None:
    require(leaves[0].body is not None, "the salt of leaf 0 is missing")
    definition = cbor2.dumps([claimed.fields, claimed.sum], canonical=True)
    secret = sha256(b"blockdb/map-key/v1\n", leaves[0].salt, definition)[:16]
    trees = []
    kinds = [0] * len(claimed.fields)
    for run in claimed.runs():
        records = [leaves[seq] for seq in run if leaves[seq].kind == Kind.RECORD]
        added = [each for leaf in records for each in _entries(claimed, leaf, leaves, erased)]
        for each in added if claimed.fields else []:
            values = claimed.field_values(leaves[each.entry.seq])
            kinds = [bits | kinds_of(value) for bits, value in zip(kinds, values, strict=True)]
        added += [_Added(Entry(b"\x00", 0, 0)), _Added(Entry(b"\xff", 0, 0))]
        added.sort(key=lambda each: each.entry)
        trees.append((run.stop, len(added), _tree(secret, run, added, bool(claimed.fields))))
    require(map_root(trees) == claimed.root, f"the map {claimed.fields} has another root")
    require(kinds == claimed.kinds, f"the map {claimed.fields} has the kinds {kinds}")


def _entries(within: Map, record: Leaf, leaves: list[Leaf], erased: set[int]) -> Iterator[_Added]:
    """The entries that a record adds to its run."""
    if not within.fields and record.key is not None:
        yield _Added(Entry(within.value(record), record.seq, 0))
        return
    if record.seq not in erased:
        entry = Entry(within.value(record), record.seq, 0)
        yield _Added(entry, record.salt, 1, within.amount(record))
    if within.fields and record.prev_seq is not None and record.prev_seq not in erased:
        earlier = leaves[record.prev_seq]
        ending = Entry(within.value(earlier), earlier.seq, record.seq)
        yield _Added(ending, earlier.salt, -1, -within.amount(earlier))


def _tree(secret: bytes, run: range, added: list[_Added], indexed: bool) -> bytes:
    run_secret = secret + be64(run.start, run.stop, len(added))
    count = int.from_bytes(sha256(b"\x13", run_secret)[:8], "big")
    total = int.from_bytes(sha256(b"\x17", run_secret), "big")
    hashes = []
    for i, each in enumerate(added):
        value, seq, by = each.entry
        blind = sha256(b"\x10", secret, each.salt, be64(seq, by))[:16]
        digest = chain_start(value, chain_end(blind, seq, by))
        if indexed:
            count, total = (count + each.count) % 2**64, (total + each.amount) % 2**256
            mask = sha256(b"\x14", run_secret, be64(i))[:16]
            digest = index_hash(digest, totals_hash(mask + be64(count) + total.to_bytes(32, "big")))
        hashes.append(digest)
    return root_of(hashes)

"""Definitions of maps, their hashes, and the statements that publish them."""

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise

from encoding import Refused, array, fields_of, optional, require, sized, typed, unsigned
from fields import check_field, value_at
from log import Kind, Leaf
from tree import sha256
from values import as_amount, encode

# An amount is an integer with this many decimals.
DECIMALS = 30


@dataclass(frozen=True)
class Map:
    """A map of a statement. The key map has an empty list of fields."""

    fields: list[str]
    sum: str | None
    kinds: list[int]
    ends: list[int]
    root: bytes

    def runs(self) -> list[range]:
        return [range(first, end) for first, end in pairwise([0, *self.ends])]

    def field_values(self, record: Leaf) -> list[object]:
        document = record.document()
        return [value_at(field, document, record.actor) for field in self.fields]

    def value(self, record: Leaf) -> bytes:
        if not self.fields:
            return encode(record.record_key())
        parts = [encode(value) for value in self.field_values(record)]
        require(max(map(len, parts)) <= 1024, f"a value of record {record.seq} is too long")
        return b"".join(parts)

    def amount(self, record: Leaf) -> int:
        value = None if self.sum is None else value_at(self.sum, record.document(), record.actor)
        amount = as_amount(0 if value is None else value)
        if amount is None:
            raise Refused(f"record {record.seq} has a value that is not an amount")
        if not amount:
            return 0
        digits = "".join(map(str, amount.as_tuple().digits)).rstrip("0")
        zeros = amount.adjusted() + 1 - len(digits) + DECIMALS
        fits = amount.adjusted() < 30 and zeros >= 0 and len(digits) <= 38
        require(fits, f"the amount of record {record.seq} has too many digits")
        return int(digits + "0" * zeros) * (-1 if amount < 0 else 1)


@dataclass(frozen=True)
class Statement:
    end: int
    erased: int
    maps: list[Map]


def is_statement(leaf: Leaf) -> bool:
    try:
        return leaf.kind == Kind.SETTINGS and "blockdb/maps" in leaf.document()
    except Refused:
        # A statement has a document as its body.
        return False


def read_statement(leaf: Leaf) -> Statement:
    """Reads a statement, and checks the rules that need only its own leaf."""
    version, end, erased, maps = fields_of(leaf.document(), "blockdb/maps", "end", "erased", "maps")
    require(unsigned(version) == 1, "unknown version of a statement")
    statement = Statement(unsigned(end), unsigned(erased), [_map(each) for each in array(maps)])
    require(0 < statement.end <= leaf.seq, "a statement ends after its own leaf, or at 0")
    require(len(statement.maps) <= 65, "a statement has more than 65 maps")
    require(all(each.ends[-1] == end for each in statement.maps), "a map has another end")
    return statement


def _map(item: object) -> Map:
    fields, added, kinds, ends, root = fields_of(item, "fields", "sum", "kinds", "ends", "root")
    found = Map(
        [typed(field, str) for field in array(fields)],
        optional(added, str),
        [unsigned(bits) for bits in array(kinds, len(array(fields)))],
        [unsigned(end) for end in array(ends)],
        sized(root, 32),
    )
    require(len(set(found.fields)) == len(found.fields) <= 16, "too many or repeated fields")
    require(bool(found.fields) or found.sum is None, "the key map has a sum")
    for field in found.fields if found.sum is None else [*found.fields, found.sum]:
        check_field(field)
    require(all(bits < 16 for bits in found.kinds), "unknown bits in kinds")
    require(1 <= len(found.ends) <= 1024 and all(found.runs()), "the ends of a map are invalid")
    return found


def be64(*numbers: int) -> bytes:
    return b"".join(number.to_bytes(8, "big") for number in numbers)


def chain_end(blind: bytes, seq: int, by: int) -> bytes:
    """`c[L]`."""
    return sha256(b"\x11", blind, be64(seq, by))


def chain_start(beginning: bytes, link: bytes) -> bytes:
    """`c[0]`, from the first `j` bytes of a value and `c[j]`."""
    for byte in reversed(beginning):
        link = sha256(bytes([0x12, byte]), link)
    return link


def totals_hash(opened: bytes) -> bytes:
    """`T[i]`, from `mask || count || sum`."""
    return sha256(b"\x15", opened)


def index_hash(chain: bytes, totals: bytes) -> bytes:
    """`hash[i]` of an index map."""
    return sha256(b"\x16", chain, totals)


def map_root(runs: Iterable[tuple[int, int, bytes]]) -> bytes:
    """The root of a map, from `end`, `n` and `tree` of each run."""
    return sha256(b"blockdb/map/v1\n", *(be64(end, n) + tree for end, n, tree in runs))

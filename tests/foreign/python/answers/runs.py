"""Checks what a page shows of one run: steps 5 to 7 of answer.md."""

from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

from encoding import Refused, array, require, sized, typed, unsigned
from maps import Map, chain_end, chain_start, index_hash, totals_hash
from tree import root_from

Bound = tuple[bytes, int]


class Entry(NamedTuple):
    value: bytes
    seq: int
    by: int


@dataclass(frozen=True)
class Run:
    """The tree of a run, and its entries or its totals between the bounds."""

    n: int
    tree: bytes
    entries: list[Entry]
    count: int
    sum: int


@dataclass(frozen=True)
class _Shown:
    """An entry in the file. If it is cut, `whole` is `None`."""

    beginning: bytes
    whole: Entry | None
    hash: bytes
    t: bytes

    def below(self, bound: Bound) -> bool:
        if self.whole:
            return (self.whole.value, self.whole.seq) < bound
        return self.beginning < bound[0] and not bound[0].startswith(self.beginning)

    def at_or_above(self, bound: Bound) -> bool:
        return (self.beginning, self.whole.seq if self.whole else 0) >= bound


def read_run(
    item: object, within: Map, leaves: range, bounds: tuple[Bound, Bound], totals: bool
) -> Run:
    *numbers, items, path = array(item, 5)
    n, i, m = map(unsigned, numbers)
    require(i + m + 1 < n, "the upper neighbour is outside the run")
    ends = sorted({i, i + 1, i + m, i + m + 1})
    items = array(items, len(ends) if totals else m + 2)
    opened = (i, i + m) if totals and m else ()
    shown = {
        at: _shown(each, bool(within.fields), at in opened)
        for at, each in zip(ends if totals else range(i, i + m + 2), items, strict=True)
    }
    tree = root_from(n, [(at, each.hash) for at, each in shown.items()], path)

    start, stop = bounds
    lower, *others, upper = shown.values()
    require(lower.below(start), "the lower neighbour is not below the page")
    require(upper.at_or_above(stop), "the upper neighbour is not above the page")
    inside = all(each.at_or_above(start) and each.below(stop) for each in others)
    require(inside, "an entry is outside the page")

    if not totals:
        entries = [_whole(each, leaves) for each in others]
        require(all(a < b for a, b in pairwise(entries)), "the entries do not ascend")
        return Run(n, tree, entries, 0, 0)
    if not m:
        return Run(n, tree, [], 0, 0)
    count, total = (
        int.from_bytes(shown[i + m].t[part], "big") - int.from_bytes(lower.t[part], "big")
        for part in (slice(16, 24), slice(24, 56))
    )
    return Run(n, tree, [], count, total)


def _shown(item: object, indexed: bool, opened: bool) -> _Shown:
    parts = array(item, 3, 5)
    beginning, whole = typed(parts[0], bytes), None
    require(bool(beginning), "a value is empty")
    if len(parts) == 5:
        whole = Entry(beginning, unsigned(parts[1]), unsigned(parts[2]))
        link = chain_end(sized(parts[3], 16), whole.seq, whole.by)
    else:
        link = sized(parts[1], 32)
    digest = chain_start(beginning, link)
    t = sized(parts[-1], 56 if opened else 32 if indexed else 0)
    if indexed:
        digest = index_hash(digest, totals_hash(t) if opened else t)
    return _Shown(beginning, whole, digest, t)


def _whole(shown: _Shown, leaves: range) -> Entry:
    entry = shown.whole
    if entry is None:
        raise Refused("an entry between the bounds is cut")
    belongs = entry.by in leaves and entry.seq < entry.by if entry.by else entry.seq in leaves
    require(belongs, "an entry belongs to another run")
    return entry

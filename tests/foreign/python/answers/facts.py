"""The leaf with the facts of a statement: "Facts" in answer.md."""

import re
from dataclasses import dataclass

from encoding import Timestamp, require
from log import Kind, Leaf, read_erasure

MARK = "blockdb/facts"


@dataclass(frozen=True)
class Facts:
    """The ended field, and the number of expired records with the time of the last one."""

    ended: str | None = None
    expired: int = 0
    expired_until: int = 0


def read_facts(leaf: Leaf) -> Facts | None:
    """Returns `None` for any other leaf."""
    if leaf.kind != Kind.SETTINGS or leaf.body is None or MARK not in leaf.document():
        return None
    ended, expired, until = map(leaf.document().get, ("ended", "expired", "expired_until"))
    field = ended if isinstance(ended, str) else None
    if type(expired) is int and expired > 0 and isinstance(until, Timestamp):
        return Facts(field, expired, until.microseconds)
    return Facts(field)


def check_expiry(leaves: list[Leaf]) -> None:
    """Raises `Refused` if a leaf with facts states more expiry than the leaves before it have."""
    # The sums of the first expiry leaves, each with the last position that these name.
    sums = [(0, 0)]
    for leaf in leaves:
        if leaf.kind == Kind.ERASURE and leaf.actor is None:
            erasure, (records, last) = read_erasure(leaf), sums[-1]
            if re.fullmatch("older than [0-9]+ days", str(leaf.document()["reason"])):
                sums.append((records + erasure.records, max(last, erasure.spans[-1][-1])))
        facts = read_facts(leaf)
        if facts is not None and facts.expired:
            lasts = [last for records, last in sums if records >= facts.expired]
            is_true = bool(lasts) and leaves[lasts[0]].time_us <= facts.expired_until
            require(is_true, f"leaf {leaf.seq} states more expiry than the log has")

"""The differences that `Collection.diff` and `Collection.diff_revisions` return."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal

from blockdb.models import build
from blockdb.results.reading import time


@dataclass(frozen=True, slots=True, kw_only=True)
class FieldChange:
    """A field with two values. Objects are compared field by field, and arrays as a whole."""

    field: str
    """The path, as a filter takes it."""
    change: Literal["added", "changed", "removed"]
    before: Any = None
    """The earlier value; `None` also if the field was added."""
    after: Any = None
    """The later value; `None` also if the field was removed."""
    revision: int
    """The last revision that changed this field. `timestamp` and `actor` belong to it."""
    timestamp: datetime
    actor: str | None
    migrated: bool = False
    """Whether a migration of a followed table has changed it. It then has no actor."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """The difference of one key, with the attributes of its last revision or of the erasure."""

    collection: str
    key: str | None
    """`None` for erased records with personal keys."""
    change: Literal["added", "changed", "ended", "erased"]
    from_revision: int | None
    """The earlier revision; `None` for a new key and for an erasure."""
    revision: int | None
    """The later revision; `None` for an erasure."""
    seq: int
    timestamp: datetime
    actor: str | None
    transaction: str | None
    fields: list[FieldChange]
    """The fields that differ, sorted by name."""
    erased_revisions: list[int] = field(default_factory=list)
    """The revisions that the erasure names, or that are missing in the comparison."""
    unknown_fields: list[str] = field(default_factory=list)
    """The columns of a followed table whose value is unknown in one of the two revisions."""


def change_of(given: dict[str, Any]) -> Change:
    """Converts a change of the engine, which leaves out the values of missing fields."""
    for each in given["fields"]:
        kind = "added" if "before" not in each else "changed" if "after" in each else "removed"
        each["change"] = kind
    change: Change = build(Change, given, lambda kind, it: time(it) if kind is datetime else it)
    return change

"""The results of erasures, legal holds, and records that expire."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Any


@dataclass(frozen=True, slots=True, kw_only=True)
class EraseResult:
    """The result of an erasure."""

    records: int
    """Number of records that the call has erased. Those that were erased before are not counted."""
    seq: int | None
    """The position of the leaf that names them; `None` if there was nothing to erase."""
    is_removed: bool
    """Whether no file of this node contains the documents any more. Otherwise they are removed in
    the background."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ErasureEntry:
    """An erasure in the log of a collection."""

    seq: int
    """The position of its leaf, which can be proved."""
    time: datetime
    records: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ErasedFrom:
    """The erasures in one collection."""

    collection: str
    erasures: list[ErasureEntry]
    retained: int
    """Number of records that a retention rule or a legal hold still protects."""
    is_removed: bool
    """As in `EraseResult`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SubjectReport:
    """The report of erasing all records about a person. It does not name the person."""

    reason: str
    made_at: datetime
    collections: list[ErasedFrom]
    """The collections whose schema marks the subject."""
    not_searched: list[str]
    """The other collections, because no field of their schema is marked with `x-subject`.

    Dropped collections whose documents are still in the files follow as `NAME (dropped)`.
    """

    @property
    def records(self) -> int:
        """Number of erased records in all collections."""
        return sum(each.records for found in self.collections for each in found.erasures)


@dataclass(frozen=True, slots=True, kw_only=True)
class HoldInfo:
    """A legal hold."""

    name: str
    set_at: datetime
    keys: list[str]
    """The keys of records that it protects."""
    filter: Any
    """The filter for further records; `None` if there is none."""
    is_hidden: bool
    """Whether keys and filter are left out, because the caller may not read the records."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DueRecords:
    """Number of records that expire soon."""

    records: int
    """Number of records that will be erased."""
    held: int
    """Number of others of the same age that a legal hold protects."""
    first_at: datetime | None
    """When the first of them expires or has expired."""

"""The results of writes and queries."""

from dataclasses import dataclass
from datetime import datetime
from typing import Any

from blockdb._native import Record
from blockdb.results.generated import (
    BulkCause,
    BulkError,
    BulkResult,
    CommitInfo,
    Explain,
    WrittenInfo,
)

__all__ = [
    "BulkCause",
    "BulkError",
    "BulkResult",
    "CommitInfo",
    "Explain",
    "Page",
    "RunResult",
    "WrittenInfo",
]


@dataclass(frozen=True, slots=True, kw_only=True)
class RunResult:
    """The result of a list of operations."""

    transaction: str
    timestamp: datetime | None
    results: list[WrittenInfo | Record | None]
    """One result per operation: the written position, or the record that was read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Page[D = dict[str, Any]]:
    """A page of a query result."""

    records: list[Record[D]]
    next_cursor: str | None
    """Cursor for the next page; `None` after the last page."""

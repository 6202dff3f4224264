"""The results of answers, which prove that nothing was left out."""

from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from typing import Any, Literal

from blockdb._native import Record
from blockdb.results.generated import Assessment

__all__ = ["CheckedAnswer", "ErasedRevision", "VerifiedCount"]


@dataclass(frozen=True, slots=True, kw_only=True)
class VerifiedCount:
    """The proven totals of the records of a filter."""

    count: int
    sum: Decimal | None
    """The exact sum. `None` if it was not requested."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ErasedRevision:
    """A revision in an answer whose document was erased."""

    key: str
    seq: int
    revision: int
    erasure_seq: int
    """The position of the leaf that orders the erasure."""
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckedAnswer:
    """The verified content of an answer.

    Without `auditor`, its completeness is the operator's signed word.
    """

    origin: str
    """Origin of the log: `<name>/<database>/<collection>`."""
    collection: str
    """Compare it with the requested collection."""
    filter: dict[str, Any]
    """The filter of the question. Compare it with yours, or give yours to the check."""
    form: Literal["records", "history", "totals"]
    as_of_seq: int | None
    """The leaves after this one were ignored."""
    records: list[Record]
    """The records, in the order of their keys or of the index's fields. Totals have none."""
    erased_revisions: list[ErasedRevision]
    """The revisions of keys that belong to the result, but whose documents were erased."""
    count: int
    """The number of `records`, or the count of totals."""
    sum: Decimal | None
    """The exact sum, if totals have one."""
    sum_field: str | None
    """The field of this sum."""
    covered: int
    """The answer is complete for this many leaves of the log."""
    time: datetime
    """The time of the last leaf that the statement covers."""
    size: int
    """Size of the signed checkpoint in leaves. If it equals `covered`, the answer is current."""
    statement_seq: int
    """The position of the statement in the log."""
    erased: int
    """Number of erased records of the collection. Indexes and personal keys leave them out."""
    witnesses: int
    """Number of configured witnesses that cosigned the checkpoint. Witnesses do not audit."""
    auditor: str | None
    """The name of the auditor who has signed the statement, if the check has required one."""
    since: Literal["same", "ahead", "behind"] | None
    """Position of the answer's checkpoint relative to the caller's checkpoint."""
    replaces: str | None
    """Which earlier log of this name the log replaces, and whether it continues it, in words."""
    assessment: Assessment | None = None
    """What is proven and what is not. A check always sets it."""

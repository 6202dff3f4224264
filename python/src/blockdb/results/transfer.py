"""The results of imports and exports of files."""

from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True, kw_only=True)
class RejectedLine:
    """A document, a row or a whole file that an import has rejected."""

    file: str | None
    """The file; `None` if the call names a single one."""
    line: int | None
    """The line in which the document begins, from 1; `None` if the whole file is rejected."""
    code: str
    detail: str
    reason: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ImportReport:
    """The result of an import."""

    inserted: int
    """New records. With `on_existing="reject"`, also the later revisions in an export."""
    revised: int
    """Documents that became the next revision of an existing key."""
    unchanged: int
    """Documents that changed nothing, because their keys exist or were erased."""
    ended: int
    """Records that `mark_missing` has ended."""
    rejected: int
    """Documents and files that `on_error="skip"` has left out."""
    rounded: int
    """Decimals that `round_decimals` has rounded."""
    errors: list[RejectedLine]
    """The first 100 rejected lines."""
    notes: list[str]
    """Sentences about guesses and conversions, such as the types of columns."""
    seconds: float
    read: int = 0
    """The sum of `inserted`, `revised`, `unchanged`, `left_out` and `rejected`."""
    left_out: int = 0
    """Rows of tables that are not records, such as titles, empty rows and totals."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PreviewField:
    """A field in the documents of an input."""

    name: str
    documents: int
    """Number of documents that have it."""
    types: dict[str, int]
    """Number of values of each type."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PreviewRecord:
    """A document of an input."""

    key: str | None
    """`None` if the key is generated."""
    document: dict[str, Any]
    """The document as in JSON, so a time is `{"$timestamp": ...}`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ImportPreview:
    """The documents of an input, as an import would store them."""

    documents: int
    rejected: int
    formats: list[str]
    """The formats of the files, in words."""
    key_field: str | None
    has_keys: bool
    """Whether the input has keys. Otherwise they are generated."""
    repeated_keys: int
    """Documents whose key occurs earlier in the input."""
    ended: int | None
    """Records that `mark_missing` would end; `None` without this option."""
    fields: list[PreviewField]
    """The first 1,000 fields, sorted by name."""
    has_more_fields: bool
    first: list[PreviewRecord]
    """The first three documents."""
    errors: list[RejectedLine]
    """The first 100 rejected lines."""
    notes: list[str]
    left_out: int = 0
    """Rows of tables that are not records, such as titles, empty rows and totals."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ExportReport:
    """The result of an export."""

    exported: int
    next: str | None
    """Pass it as `after` to export only later records. `None` for the state of one moment."""
    notes: list[str]
    """Sentences about things that may be unintended, such as a field that no document has."""
    seconds: float

"""The warning of reads."""

from datetime import datetime

from blockdb._warnings import warn_caller


class QueryWarning(UserWarning):
    """A read has left values out, has a misspelt field, or is not covered by a history."""

    __module__ = "blockdb"

    code: str
    """The kind, such as `unfit_values`, `unknown_field`, `gap` or `follower_behind`."""
    field: str
    """The field with these values."""
    count: int
    """The number of records."""
    is_exact: bool
    """False if `count` is a lower bound."""
    since: datetime | None
    """The beginning of the period that the history of a followed table does not cover."""
    until: datetime | None
    """The end of that period."""


def _time(text: str | None) -> datetime | None:
    return datetime.fromisoformat(text) if text else None


def warn(
    message: str,
    field: str,
    count: int,
    is_exact: bool,
    code: str = "unknown_field",
    since: str | None = None,
    until: str | None = None,
) -> None:
    """Emits a `QueryWarning` at the line that has called the package."""
    warning = QueryWarning(message)
    warning.field, warning.count, warning.is_exact = field, count, is_exact
    warning.code = code
    warning.since = _time(since)
    warning.until = _time(until)
    warn_caller(warning)

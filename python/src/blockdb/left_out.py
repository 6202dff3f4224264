"""The warning about values that a query could not compare, sort or add."""

from __future__ import annotations

import inspect
import warnings


class QueryWarning(UserWarning):
    """A query could not compare, sort or add some values, or has a misspelt field."""

    __module__ = "blockdb"

    field: str
    """The field with these values."""
    count: int
    """The number of records."""
    is_exact: bool
    """False if `count` is a lower bound."""


def warn(message: str, field: str, count: int, is_exact: bool) -> None:
    """Emits a `QueryWarning` at the line that has called the package."""
    warning = QueryWarning(message)
    warning.field, warning.count, warning.is_exact = field, count, is_exact
    frame, level = inspect.currentframe(), 1
    while frame is not None and frame.f_globals.get("__name__", "").startswith("blockdb."):
        frame, level = frame.f_back, level + 1
    warnings.warn(warning, stacklevel=level)

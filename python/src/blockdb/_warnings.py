"""The warnings of declarations and feeds."""

import warnings
lazy import inspect


class DeclarationWarning(UserWarning):
    """`create_collection` has not applied a part of its declaration."""

    __module__ = "blockdb"

    code: str
    """The kind: `earlier_schema`, `index_not_created` or `index_failed`."""


class FeedWarning(UserWarning):
    """A feed has lost its server, and keeps reconnecting."""

    __module__ = "blockdb"

    code: str
    """The kind: `feed_interrupted`."""


def warn(kind: type[DeclarationWarning | FeedWarning], code: str, message: str) -> None:
    """Emits a warning of the engine."""
    warning = kind(message)
    warning.code = code
    warn_caller(warning)


def warn_caller(warning: Warning) -> None:
    """Emits a warning at the line that has called the package."""
    frame, level = inspect.currentframe(), 1
    while frame is not None and frame.f_globals.get("__name__", "").startswith("blockdb."):
        frame, level = frame.f_back, level + 1
    warnings.warn(warning, stacklevel=level)

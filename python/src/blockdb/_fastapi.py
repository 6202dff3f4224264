"""Makes a route of FastAPI without a return type send only what the model of a record has.

FastAPI encodes an unknown object with `dict`, and if this fails, with `vars`. All other callers
need the stored fields from `dict(record)`. A registered encoder would not get the options of
`jsonable_encoder`, such as `exclude`. The native `Record` calls these functions.
"""

from __future__ import annotations

import functools
import sys
from typing import Any

from blockdb._native import Record, as_stored
from blockdb.models import fields, stored_kinds


def _is_caller() -> bool:
    caller = sys._getframe(1).f_back
    return caller is not None and caller.f_globals.get("__name__") == "fastapi.encoders"


def divert() -> None:
    """Lets `dict(record)` fail in FastAPI."""
    if _is_caller():
        raise TypeError("the record has a model; use vars")


def response(record: Record[Any], read: functools.partial[Any] | None) -> dict[str, Any]:
    """Returns `vars(record)`."""
    if read is None or not _is_caller():
        raise AttributeError("a record has no attribute '__dict__'")
    model = read.args[0]
    try:
        # FastAPI would round the `Decimal` of a dataclass to a float.
        own = fields(record.document) if hasattr(model, "model_dump") else None
        return own or as_stored(record.document)
    except (TypeError, ValueError):
        # The record may be older than a required field of the model.
        declared = getattr(model, "model_fields", {}).items()
        hidden = {it.serialization_alias or name for name, it in declared if it.exclude}
        shown = stored_kinds(model).keys() - hidden
        return {name: each for name, each in record.items() if name in shown}

"""Converts objects and values to what a document stores.

Models, plain documents, keys and filters use the same rules, so a value always finds its record.
`building.py` has the other direction.
"""

import contextlib
import dataclasses
from collections import deque
from collections.abc import Callable
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from pathlib import PurePath
from typing import Any
from uuid import UUID

from blockdb._native import as_stored
from blockdb.errors import InvalidArgument

TEXT_TYPES = (UUID, date, time, IPv4Address, IPv6Address, IPv4Network, IPv6Network, PurePath)
"""The types whose values are stored as text, in the form that pydantic writes in JSON."""


def as_text(value: Any) -> Any:
    """Returns the `str` that documents store for a value. Other values are returned unchanged."""
    if type(value) is str:
        return value
    if isinstance(value, Enum):
        text = as_text(value.value)
        return text if isinstance(text, str) else value
    if isinstance(value, datetime) or not isinstance(value, TEXT_TYPES):
        return value
    return str(value).replace("+00:00", "Z") if isinstance(value, time) else str(value)


def plain(value: Any) -> Any:
    """Converts a value of a type that documents do not have. Returns `None` if there is no rule."""
    if isinstance(value, Enum):
        return value.value
    return as_text(value) if isinstance(value, TEXT_TYPES) else fields(value)


def fields(value: Any) -> dict[str, Any] | None:
    """Returns the fields of a pydantic model or a dataclass; `None` for other values."""
    stored: dict[str, Any] | None = None
    if hasattr(type(value), "model_dump"):
        # With `round_trip`, the model accepts the result: it has no computed fields, for example.
        stored = _storable(value.model_dump(by_alias=True, round_trip=True), _of_pydantic)
    elif dataclasses.is_dataclass(value) and not isinstance(value, type):
        given = {each.name: getattr(value, each.name) for each in dataclasses.fields(value)}
        stored = _storable(given, _of_dataclass)
    return stored


def field_name(name: Any) -> Any:
    """Returns the text for a key of a model's dict. Other values are returned unchanged.

    The type of the field converts the text back. A plain dict has no such type, so a number as one
    of its keys is refused.
    """
    if isinstance(name, Enum):
        return field_name(name.value)
    if isinstance(name, bool):
        return "true" if name else "false"
    if isinstance(name, datetime):
        return name.isoformat().replace("+00:00", "Z")
    return str(name) if isinstance(name, (int, float, Decimal)) else as_text(name)


def _storable(value: Any, convert: Callable[[Any], Any]) -> Any:
    """Converts the containers in the fields of a model. `convert` gets the values of rare types."""
    if value is None or isinstance(value, (str, int, float, bytes, datetime)):
        return value
    if isinstance(value, dict):
        converted = {field_name(name): _storable(each, convert) for name, each in value.items()}
        if len(converted) < len(value):
            raise InvalidArgument("two keys of a dict have the same text; remove one of them")
        return converted
    if isinstance(value, (set, frozenset)):
        # Equal sets can have different orders.
        return sorted((_storable(each, convert) for each in value), key=repr)
    if isinstance(value, (list, tuple, deque)):
        return [_storable(each, convert) for each in value]
    return as_text(value) if isinstance(value, TEXT_TYPES) else convert(value)


def _of_pydantic(value: Any) -> Any:
    if hasattr(value, "get_secret_value"):
        # pydantic would write asterisks. The caller refuses the value, with the path of its field.
        return value
    if isinstance(value, Decimal):
        # pydantic can write an exponent. Its text stays for a value that a dict cannot have.
        with contextlib.suppress(InvalidArgument):
            return as_stored({"value": value})["value"]
    from pydantic_core import to_jsonable_python

    return to_jsonable_python(value)


def _of_dataclass(value: Any) -> Any:
    if isinstance(value, Enum):
        return _storable(value.value, _of_dataclass)
    # The native part converts the remaining types, or refuses them with the path of their field.
    nested = fields(value)
    return value if nested is None else nested

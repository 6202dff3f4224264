"""Converts any Python values to values that a document can hold. Only excessive sizes lose data."""

import dataclasses
import json
import math
import traceback
from collections import deque
from collections.abc import Callable, Collection, Container, Mapping, Set
from datetime import UTC, date, datetime, time
from decimal import Decimal
from enum import Enum
from itertools import islice
from numbers import Integral
from typing import Any

LINE_BYTES_MAX = 4 << 20
"""Larger lines are shortened. This leaves room for their text form in a document of 16 MiB."""
VALUE_BYTES = 64
"""Added to the size of each value, so that sizes approximate the memory that Python needs."""
SHARE_BYTES_MIN = 512
"""The smallest part of a shortened line that a field gets."""
NAME_CHARACTERS_MAX = 256
"""The length of names in a shortened line."""
DEPTH_MAX = 50
"""Deeper levels become JSON text. Documents allow 100, but the caller's stack is limited too."""
DECIMAL_EXPONENT_MAX = 1000
"""A `Decimal` beyond this keeps its exponent, because its digits could fill the memory."""
RESERVED_NAMES = ("$binary", "$timestamp")
TRUNCATED = "truncated"
"""The field that marks a shortened document."""

type Sized = tuple[Any, int]
"""A converted value with its size in bytes."""


def to_document(fields: Mapping[Any, Any]) -> dict[str, Any]:
    """Converts a mapping with any values to a document, as `Handler` does with a line.

    A document of more than 4 MiB is shortened, and gets the field `truncated`. Its largest fields
    lose their ends. Of too many fields, the first ones are kept.

    >>> from blockdb.logging import to_document
    >>> to_document({"id": 10**20, "tags": {"b", "a"}, "$timestamp": float("nan"), 7: None})
    {'id': '100000000000000000000', 'tags': ['a', 'b'], '_$timestamp': 'NaN', '7': None}
    """
    try:
        converter = _Converter(may_shorten=False)
        document, _ = converter.fields(fields, LINE_BYTES_MAX, taken={TRUNCATED})
        return document
    except _TooLarge:
        converter = _Converter(may_shorten=True)
        document, _ = converter.fields(fields, LINE_BYTES_MAX, taken={TRUNCATED})
        return {**document, TRUNCATED: True}


def describe(value: object) -> str:
    """Returns a text for any value, also if its `__str__` and `__repr__` raise."""
    renderers: tuple[Callable[[Any], str], ...] = (str, repr, hex)
    for render in renderers:
        try:
            # `hex` is for integers with more digits than `str` converts.
            return render(value)
        except Exception:
            continue
    return object.__repr__(value)


def free_name(name: str, *taken: Collection[str]) -> str:
    """Returns `name`, or a variant with an underscore if it is reserved or taken."""
    free, number = name, sum(map(len, taken))
    while free in RESERVED_NAMES or any(free in names for names in taken):
        free, number = (f"_{name}" if free == name else f"_{name}_{number}"), number + 1
    return free


class _TooLarge(Exception):
    """The line does not fit without shortening."""


class _Converter:
    """One pass over a line. Each method gets `room`, the bytes that its result may need.

    Time and memory depend on the room, not on the size of the input: a list may occur in itself or
    a million times.
    """

    def __init__(self, *, may_shorten: bool) -> None:
        self._may_shorten = may_shorten
        self._parents: list[int] = []

    def fields(
        self, fields: Mapping[Any, Any], room: int, taken: Collection[str] = ()
    ) -> tuple[dict[str, Any], int]:
        count_max = room // (SHARE_BYTES_MIN if self._may_shorten else VALUE_BYTES)
        count = len(fields)
        items = list(islice(fields.items(), max(count_max, 1)))
        if self._may_shorten:
            # Small values come first, so that large ones get the room that they leave.
            items.sort(key=lambda item: _expected_size(item[1]))
        converted: dict[str, Any] = {}
        size = VALUE_BYTES
        for index, (key, value) in enumerate(items):
            name = key if type(key) is str else describe(key)
            if self._may_shorten:
                name = name[:NAME_CHARACTERS_MAX]
            name = name if name.isascii() else _encode(name).decode()
            if name in converted or name in taken or name in RESERVED_NAMES:
                name = free_name(name, converted, taken)
            size += len(name)
            share = (room - size) // (len(items) - index if self._may_shorten else 1)
            converted[name], used = self._value(value, share)
            size += used
        if count > len(items):
            converted[free_name("…", converted)] = self._omitted(count - len(items), "fields")
        return converted, size

    def _items(self, items: Collection[Any], room: int) -> Sized:
        converted: list[Any] = []
        count, size = len(items), VALUE_BYTES
        for item in list(islice(items, max(room // VALUE_BYTES, 1))):
            if self._may_shorten and converted and room - size < SHARE_BYTES_MIN:
                break
            # One large item leaves half of the room to those that follow.
            must_share = self._may_shorten and len(converted) + 1 < count
            value, used = self._value(item, (room - size) // (2 if must_share else 1))
            converted.append(value)
            size += used
        if count > len(converted):
            converted.append(self._omitted(count - len(converted), "items"))
        return converted, size

    def _value(self, value: Any, room: int) -> Sized:
        if room < VALUE_BYTES and not self._may_shorten:
            raise _TooLarge
        try:
            if type(value) is str:
                return self._text(value, room)
            return self._simple(_simplify(value), id(value), room)
        except _TooLarge:
            raise
        except Exception:
            # The value's own code failed, or another thread has changed it.
            return self._text(describe(value), room)

    def _simple(self, value: Any, identity: int, room: int) -> Sized:
        if value is None or isinstance(value, (int, float, datetime)):
            return value, VALUE_BYTES
        if isinstance(value, str):
            return self._text(value, room)
        if isinstance(value, bytes):
            if len(value) + VALUE_BYTES <= room:
                return value, len(value) + VALUE_BYTES
            return self._text(repr(value[: max(room, VALUE_BYTES)]), room)
        if identity in self._parents:
            return "[circular]", VALUE_BYTES
        if room < 2 * VALUE_BYTES and self._may_shorten and value:
            return self._omitted(len(value), "items"), VALUE_BYTES
        if len(self._parents) >= DEPTH_MAX:
            return self._json(value, room)
        self._parents.append(identity)
        try:
            is_mapping = isinstance(value, Mapping)
            return self.fields(value, room) if is_mapping else self._items(value, room)
        finally:
            self._parents.pop()

    def _text(self, text: str, room: int) -> Sized:
        room = max(room - VALUE_BYTES, VALUE_BYTES)
        if len(text) <= room and text.isascii():
            return text, len(text) + VALUE_BYTES
        encoded = _encode(text[: room + 1])
        if len(encoded) <= room:
            return encoded.decode(), len(encoded) + VALUE_BYTES
        head = encoded[:room].decode(errors="ignore")
        omitted = self._omitted(max(len(text) - len(head), 1), "characters")
        return head + omitted, room + VALUE_BYTES

    def _json(self, value: Any, room: int) -> Sized:
        pieces, size = [], VALUE_BYTES
        try:
            for piece in json.JSONEncoder(default=describe).iterencode(value):
                pieces.append(piece[:room])
                size += len(pieces[-1]) + VALUE_BYTES
                if size > room:
                    break
            else:
                return "".join(pieces), size
        except RecursionError, TypeError, ValueError:
            # The text ends where JSON cannot continue, and the line is marked as shortened.
            pass
        if not self._may_shorten:
            raise _TooLarge
        return "".join(pieces) + "…", size

    def _omitted(self, count: int, unit: str) -> str:
        if not self._may_shorten:
            raise _TooLarge
        return f"… [{count} more {unit}]"


def _encode(text: str) -> bytes:
    """Encodes a text in UTF-8. A lone surrogate becomes its escape sequence."""
    return text.encode(errors="backslashreplace")


def _expected_size(value: object) -> float:
    kind = type(value)
    if isinstance(value, (str, bytes)) and kind in (str, bytes):
        return len(value)
    return math.inf if issubclass(kind, Container) else 0


def _simplify(value: Any) -> Any:
    """Returns a single value of a document, or a container whose items are not yet converted."""
    if value is None or type(value) in (bool, dict, list, tuple):
        return value
    if isinstance(value, Enum):
        return _simplify(value.value)
    if isinstance(value, (int, Integral)):
        return int(value) if -(2**63) <= int(value) < 2**63 else describe(value)
    if isinstance(value, float):
        return float(value) if math.isfinite(value) else json.dumps(value)
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    if isinstance(value, datetime) and value.utcoffset() is not None:
        return datetime.combine((utc := value.astimezone(UTC)).date(), utc.timetz())
    if isinstance(value, (date, time)):
        return value.isoformat()
    if isinstance(value, Decimal) and abs(value.adjusted()) <= DECIMAL_EXPONENT_MAX:
        return format(value, "f")
    if isinstance(value, BaseException):
        return _exception(value)
    if isinstance(value, Set):
        try:
            return sorted(value)
        except TypeError:
            return list(value)
    if isinstance(value, (Mapping, list, tuple, deque)):
        return value
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        # A field with `repr=False` often holds a secret.
        return {it.name: getattr(value, it.name) for it in dataclasses.fields(value) if it.repr}
    return describe(value)


def _exception(error: BaseException) -> dict[str, str]:
    fields = {"type": type(error).__qualname__, "message": describe(error)}
    # An exception that was never raised can still contain others.
    if error.__traceback__ or error.__cause__ or isinstance(error, BaseExceptionGroup):
        fields["traceback"] = "".join(traceback.format_exception(error))
    return fields

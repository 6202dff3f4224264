"""Keeps the stored fields that a model does not know when an update writes its object."""

from __future__ import annotations

import copy
from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, TypeAlias

from blockdb import _native
from blockdb.models.building import Reader
from blockdb.models.conversion import field_name
from blockdb.models.naming import stored_names
from blockdb.models.writing import class_of

_Field: TypeAlias = tuple[dict[str, Any], str, Any]
"""An object of the new document, and the name and the value of a field that belongs into it."""


@dataclass
class _Origin:
    """An object or an array of the document, as it was before the update."""

    value: Any
    written: Any
    """What the model would have written for it."""
    unknown: dict[str, Any]
    parts: dict[Any, _Origin]


class UnknownFields:
    """The fields of `stored` that the model has ignored when it made `document` of them."""

    def __init__(self, read: Reader, document: Any, stored: dict[str, Any]) -> None:
        self._read = read
        self._by_identity: dict[int, _Origin] = {}
        self._root = self._origin(document, _native.as_stored(document), stored)

    def _origin(self, value: Any, written: Any, stored: Any) -> _Origin:
        origin = _Origin(value, written, {}, {})
        if isinstance(written, dict) and isinstance(stored, dict):
            known = written.keys() | _declared_names(value)
            origin.unknown = {name: each for name, each in stored.items() if name not in known}
            self._by_identity[id(value)] = origin
        elif not (isinstance(written, list) and isinstance(stored, list)):
            return origin
        elif len(written) != len(stored):
            return origin
        values = _parts(value)
        stored_parts = _parts(stored)
        for place, each in _parts(written).items():
            if isinstance(each, (dict, list)) and place in values:
                origin.parts[place] = self._origin(values[place], each, stored_parts.get(place))
        return origin

    def add_to(self, written: dict[str, Any], document: Any) -> None:
        """Adds the fields to `written`, which the model has made of the changed `document`."""
        fields = list(self._fields(self._root, document, written))
        if fields and not self._add(fields, written):
            # The model knows some of them, for example as the earlier name of a field.
            for field in fields:
                self._add([field], written)

    def _add(self, fields: list[_Field], written: dict[str, Any]) -> bool:
        """Adds fields, unless the model would then read something else."""
        expected = self._reread(written)
        for target, name, value in fields:
            target[name] = value
        try:
            is_ignored = self._reread(written) == expected
        except ValueError:
            is_ignored = False
        if not is_ignored:
            for target, name, _ in fields:
                del target[name]
        return is_ignored

    def _reread(self, written: dict[str, Any]) -> dict[str, Any]:
        return _native.as_stored(self._read(copy.deepcopy(written)))

    def _fields(self, origin: _Origin | None, value: Any, written: Any) -> Iterator[_Field]:
        """Returns the fields for a value. `origin` is what was in its place."""
        origin = self._by_identity.get(id(value), origin)
        if origin is not None and not _continues(origin, value, written):
            origin = None
        parts = {} if origin is None else origin.parts
        values = _parts(value)
        if isinstance(written, list):
            parts = _same_items(parts, values, written)
        elif origin is not None:
            for name, each in origin.unknown.items():
                if name not in written:
                    yield written, name, each
        for place, each in _parts(written).items():
            if isinstance(each, (dict, list)):
                yield from self._fields(parts.get(place), values.get(place), each)


def _continues(origin: _Origin, value: Any, written: Any) -> bool:
    """Whether a value is of the same kind as its origin, and not another member of a union."""
    if stored_names(value) is not None and stored_names(origin.value) is not None:
        return isinstance(value, class_of(origin.value))
    return type(written) is type(origin.written)


def _same_items(
    origins: dict[int, _Origin], values: dict[int, Any], written: list[Any]
) -> dict[int, _Origin]:
    """Finds the origins of the items of an array: the same object, or else an equal one."""
    left = {id(origin.value): origin for origin in origins.values()}
    found = {place: left.pop(id(each)) for place, each in values.items() if id(each) in left}
    for place, each in enumerate(written):
        if place not in found:
            equal = next((key for key, origin in left.items() if origin.written == each), None)
            if equal is not None:
                found[place] = left.pop(equal)
    return found


def _parts(value: Any) -> dict[Any, Any]:
    """Returns the values in an object or an array, by their stored names or their positions."""
    if getattr(value, "__pydantic_root_model__", False):
        return _parts(value.root)
    if isinstance(value, (list, tuple, deque)):
        return dict(enumerate(value))
    if isinstance(value, Mapping):
        return {field_name(name): each for name, each in value.items()}
    return {stored: getattr(value, name) for name, stored in (stored_names(value) or {}).items()}


def _declared_names(value: Any) -> set[str]:
    """Returns the names of all fields of a model, also of those that it does not write."""
    names = stored_names(value) or {}
    return {*names, *names.values(), *getattr(type(value), "model_computed_fields", ())}

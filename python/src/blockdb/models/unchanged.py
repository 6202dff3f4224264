"""Keeps the stored values of the fields that the function of `update` has not changed.

A model converts values when it reads them, such as the integer 12 to a float. The stored value
replaces the converted one only if all of this holds:

1. The model writes exactly the same for the field before and after the function.
2. The function has not assigned the field, because a repair may assign an equal value.
3. The model reads the same document with the stored value as without it.

In doubt, the model's value is written, as by `put`.
"""

from __future__ import annotations

import copy
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, TypeAlias

from blockdb import _native
from blockdb.models.building import Reader, reader
from blockdb.models.naming import is_model, stored_names
from blockdb.models.unknown import parts_of

_Path: TypeAlias = tuple[Any, ...]

_Kept: TypeAlias = tuple[_Path, Any]
"""A place in the new document, and the stored value that belongs there."""

_SHARED = (str, bytes, int, Enum, type(None))
"""Python can use one object for equal values of these types, so identity shows no assignment."""


class _FieldsSet(set[str]):
    """Replaces the `model_fields_set` of a pydantic object, to which each assignment adds."""

    def __init__(self, names: Iterable[str] = (), assigned: Iterable[str] = ()) -> None:
        super().__init__(names)
        self.assigned = set(assigned)

    def add(self, name: str) -> None:
        self.update([name])

    def update(self, *groups: Iterable[str]) -> None:
        names = set[str]().union(*groups)
        self.assigned |= names
        super().update(names)

    def __copy__(self) -> _FieldsSet:
        return _FieldsSet(self, self.assigned)

    def __reduce__(self) -> tuple[Any, ...]:
        return set, (list(self),)

    def __repr__(self) -> str:
        return repr(set(self))


@dataclass
class _Converted:
    """A value that the model writes in another form than the stored one, before the function."""

    value: Any
    written: Any
    stored: Any
    parts: dict[Any, _Converted] = field(default_factory=dict)
    """The converted fields or items. Without them, the value is only kept as a whole."""
    items: list[Any] = field(default_factory=list)
    """The items of an array without objects."""


class UnchangedValues:
    """The values of `stored` that the model has converted when it made `document` of them."""

    def __init__(self, read: Reader, document: Any, stored: dict[str, Any]) -> None:
        self._read = read
        self._root = _converted(document, _native.as_stored(document), stored)

    def put_into(self, written: dict[str, Any], document: Any) -> dict[str, Any]:
        """Returns `written`, which is made of the changed `document`, with the stored values."""
        if self._root is None or type(document) is not type(self._root.value):
            return written
        kept = list(_unchanged((), self._root, document, written))
        if not kept:
            return written
        if self._reads_alike(whole := _with(written, kept), written, document):
            return whole
        # The model converts one field by another, such as an amount by its unit.
        accepted = written
        for name in dict.fromkeys(path[0] for path, _ in kept):
            candidate = _with(accepted, [each for each in kept if each[0][0] == name])
            if self._reads_alike(candidate, written, document):
                accepted = candidate
        return accepted

    def _reads_alike(
        self, candidate: dict[str, Any], written: dict[str, Any], document: Any
    ) -> bool:
        try:
            found, expected = (self._read(copy.deepcopy(each)) for each in (candidate, written))
            # A serializer can lose a difference, which only the objects show.
            is_equal = bool(found == document or found == expected)
            return is_equal and _is_same(_native.as_stored(found), _native.as_stored(expected))
        except Exception:
            # A validator may raise anything for a mix of stored and new values.
            return False


def _converted(value: Any, written: Any, stored: Any) -> _Converted | None:
    """Notes a value before the function runs. Returns `None` if nothing of it can be kept."""
    if _is_same(written, stored):
        return None
    noted = _Converted(value, written, stored)
    if not _has_objects(written):
        if isinstance(written, list):
            noted.items = list(value) if isinstance(value, Iterable) else []
            # `clear` or `add` could have no visible effect on an array that the model has changed.
            shared = [each for each in noted.items if isinstance(each, _SHARED)]
            is_complete = isinstance(stored, list) and len(stored) == len(written)
            if not is_complete or any(getattr(it, "value", it) not in stored for it in shared):
                return None
        return noted
    values = parts_of(value)
    if isinstance(written, dict) and isinstance(stored, dict):
        places: list[Any] = [name for name in written if name in stored and name in values]
    elif isinstance(stored, list) and len(stored) == len(written) == len(values):
        places = [at for at in values if _is_read_from(values[at], written[at], stored[at])]
    else:
        return None
    for place in places:
        if (part := _converted(values[place], written[place], stored[place])) is not None:
            noted.parts[place] = part
    if not noted.parts:
        return None
    # With `validate_assignment`, pydantic adds to the set without calling its methods.
    if hasattr(value, "model_dump") and not value.model_config.get("validate_assignment"):
        object.__setattr__(value, "__pydantic_fields_set__", _FieldsSet(value.model_fields_set))
    return noted


def _is_read_from(item: Any, written: Any, stored: Any) -> bool:
    """Whether an item of a list comes from this stored item. A model can sort the list."""
    read = reader(type(item)) if is_model(type(item)) else None
    try:
        found = None if read is None else read(copy.deepcopy(stored))
        return bool(found == item) and _is_same(_native.as_stored(found), written)
    except Exception:
        # Only the model around the item can read it.
        return False


def _unchanged(path: _Path, before: _Converted, value: Any, written: Any) -> Iterator[_Kept]:
    """Returns the stored values within `value`, which is `before.value` or a copy of the root."""
    if not before.parts:
        items = list(value) if before.items else []
        has_same_items = list(map(id, items)) == list(map(id, before.items))
        if has_same_items and _is_same(written, before.written):
            yield path, before.stored
        return
    values = parts_of(value)
    if isinstance(before.written, list):
        # The function can move the items, and the model can sort them again.
        origins = {id(part.value): part for part in before.parts.values()}
        is_complete = isinstance(written, list) and len(written) == len(values)
        for place, item in values.items() if is_complete else ():
            if id(item) in origins and _is_read_from(item, _native.as_stored(item), written[place]):
                yield from _unchanged((*path, place), origins[id(item)], item, written[place])
    elif isinstance(written, dict):
        assigned = _assigned_names(value)
        for name, part in before.parts.items():
            may_be_assigned = (
                isinstance(part.value, _SHARED) if assigned is None else name in assigned
            )
            if name in written and values.get(name, ...) is part.value and not may_be_assigned:
                yield from _unchanged((*path, name), part, part.value, written[name])


def _assigned_names(value: Any) -> set[str] | None:
    """The stored names of an object's assigned fields; `None` if its class does not show them."""
    fields_set = getattr(value, "__pydantic_fields_set__", None)
    if not isinstance(fields_set, _FieldsSet) or value.__pydantic_root_model__:
        return None
    names = stored_names(value) or {}
    return {names.get(name, name) for name in fields_set.assigned}


def _with(document: dict[str, Any], kept: list[_Kept]) -> dict[str, Any]:
    result = copy.deepcopy(document)
    for (*outer, last), stored in kept:
        parent: Any = result
        for place in outer:
            parent = parent[place]
        parent[last] = stored
    return result


def _has_objects(value: Any) -> bool:
    return any(map(_has_objects, value)) if isinstance(value, list) else isinstance(value, dict)


def _is_same(one: Any, other: Any) -> bool:
    """Compares stored values. For `==`, 1 is the same as 1.0 and `True`."""
    return repr(one) == repr(other)

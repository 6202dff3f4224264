"""Keeps the stored fields that a model does not know when its changed object is written."""

import contextlib
import copy
from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from blockdb import _native
from blockdb.models.building import Reader
from blockdb.models.conversion import field_name, fields
from blockdb.models.naming import class_of, hidden_names, stored_names
from blockdb.models.pairing import names_in_doubt, pair, refusal

type _Path = tuple[Any, ...]

type Places = dict[_Path, Any]
"""The objects and arrays of a document, by their paths."""

type _Field = tuple[dict[str, Any], str, Any]
"""An object of the new document, and the name and the value of a field that belongs into it."""

_SCALARS = (str, int, float, bytes, type(None))


@dataclass
class _Origin:
    """An object or an array of the document, as it was before the change."""

    value: Any
    written: Any
    """What the model would have written for it."""
    unknown: dict[str, Any]
    parts: dict[Any, _Origin]

    def names(self, kept: set[int]) -> set[str]:
        """Returns the unknown fields on all levels, except in the objects with the ids `kept`."""
        if id(self.value) in kept:
            return set()
        return set(self.unknown).union(*(part.names(kept) for part in self.parts.values()))

    def without_lists(self) -> _Origin:
        objects = {name: it for name, it in self.parts.items() if isinstance(it.written, dict)}
        return replace(self, parts={name: it.without_lists() for name, it in objects.items()})


def places(document: Any) -> Places:
    """Notes where the parts of a document are, so that a write finds them after they have moved."""
    found: list[tuple[_Path, Any]] = [((), document)]
    seen = {id(document)}
    for path, value in found:
        for place, each in parts_of(value).items():
            if not isinstance(each, _SCALARS) and id(each) not in seen:
                seen.add(id(each))
                found.append(((*path, place), each))
    return dict(found)


def is_rearranged(document: Any, before: Places) -> bool:
    """Whether an object of the model is in a place where it was not before."""
    objects = [item for item in places(document).items() if stored_names(item[1]) is not None]
    return any(before.get(path) is not each for path, each in objects)


class UnknownFields:
    """The fields of `stored` that the model has ignored when it made `document` of them.

    If the program changes an equal document in place of this one, `given` has its `places`. With
    `keep_excluded`, the fields that the model reads but does not write count as unknown too.
    """

    def __init__(
        self,
        read: Reader,
        document: Any,
        stored: dict[str, Any],
        given: Places | None = None,
        *,
        keep_excluded: bool = False,
    ) -> None:
        self._read = read
        self._given = given or {}
        self._keep_excluded = keep_excluded
        self._by_identity: dict[int, _Origin] = {}
        self._in_doubt: dict[_Path, set[str]] = {}
        """The lists in which the model's items are not found, each with its unknown fields."""
        self._root = self._origin((), document, as_written(document), stored)

    def __bool__(self) -> bool:
        return bool(self._in_doubt) or any(each.unknown for each in self._by_identity.values())

    def _origin(self, path: _Path, value: Any, written: Any, stored: Any) -> _Origin:
        origin = _Origin(self._given.get(path, value), written, {}, {})
        values = parts_of(value)
        if isinstance(written, dict) and isinstance(stored, dict):
            known = written.keys() | (() if self._keep_excluded else _declared_names(value))
            origin.unknown = {name: each for name, each in stored.items() if name not in known}
            self._by_identity[id(origin.value)] = origin
        elif isinstance(written, list) and isinstance(stored, list):
            paired = pair(values, stored)
            names = names_in_doubt(list(values.values()), stored, paired)
            stored = {place: stored[position] for place, position in paired.items()}
            written = {place: written[each] for place, each in pair(values, written).items()}
            # An item can be written in a form in which it is not found.
            missed = [each for place, each in stored.items() if place not in written]
            if len(written) < len(origin.written):
                names |= names_in_doubt(origin.written, missed, {})
            if names:
                self._in_doubt[path] = names
        else:
            return origin
        for place, each in written.items():
            if isinstance(each, (dict, list)) and place in values:
                part = self._origin((*path, place), values[place], each, stored.get(place))
                origin.parts[place] = part
        return origin

    def add_to(self, written: dict[str, Any], document: Any) -> None:
        """Adds the fields to `written`, which the model has made of the changed `document`."""
        if not self:
            return
        # The items of a record have their own unknown fields.
        root = self._root.without_lists() if isinstance(document, _native.Record) else self._root
        if self._in_doubt:
            raise refusal(*next(iter(self._in_doubt.items())))
        read_back = self._read(copy.deepcopy(written))
        fields = list(self._fields((), root, document, written, read_back))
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

    def _fields(
        self, path: _Path, origin: _Origin | None, value: Any, written: Any, read_back: Any
    ) -> Iterator[_Field]:
        """Returns the fields for a value. `origin` is what was in its place."""
        if id(value) in self._by_identity:
            origin = self._by_identity[id(value)]
        elif origin is not None and class_of(read_back) is not class_of(origin.value):
            # The value is another member of a union.
            origin = None
        parts = {} if origin is None else origin.parts
        values = parts_of(value)
        read_parts = parts_of(read_back)
        if isinstance(written, list):
            values = {each: values[place] for place, each in pair(values, written).items()}
            read_parts |= {each: read_parts[it] for it, each in pair(read_parts, written).items()}
            parts = {} if origin is None else self._same_items(path, origin, value, values, written)
            if len(values) < len(written):
                self._refuse_unpaired(path, value, values)
        elif origin is not None:
            for name, each in origin.unknown.items():
                if name not in written:
                    yield written, name, each
        for place, each in parts_of(written).items():
            if isinstance(each, (dict, list)):
                inner = (parts.get(place), values.get(place), each, read_parts.get(place))
                yield from self._fields((*path, place), *inner)

    def _same_items(
        self, path: _Path, array: _Origin, value: Any, items: dict[int, Any], written: list[Any]
    ) -> dict[int, _Origin]:
        """Finds the origins of an array's items. In a copy of it, equal items count as the same."""
        left = {id(origin.value): origin for origin in array.parts.values()}
        found = {place: left.pop(id(each)) for place, each in items.items() if id(each) in left}
        new = [place for place in range(len(written)) if place not in found]
        new = [place for place in new if self._is_new(items.get(place), written[place])]
        for place in [] if value is array.value else new:
            equal = next((key for key, it in left.items() if it.written == written[place]), None)
            if equal is not None:
                found[place] = left.pop(equal)
        # A new item can be a changed copy of one that has left, or a copy of its equal twin.
        gone = list(left.values())
        forms = [origin.written for origin in gone]
        twins = [found[place] for place in new if place in found and written[place] in forms]
        if twins or any(place not in found for place in new):
            kept = _ids(value)
            if names := {name for origin in gone + twins for name in origin.names(kept)}:
                raise refusal(path, names)
        return found

    def _is_new(self, item: Any, written: Any) -> bool:
        """Whether an item is an object that the document did not have, or an array with one."""
        if isinstance(written, list):
            parts = parts_of(item)
            return any(self._is_new(parts.get(place), each) for place, each in enumerate(written))
        return isinstance(written, dict) and id(item) not in self._by_identity

    def _refuse_unpaired(self, path: _Path, array: Any, paired: dict[int, Any]) -> None:
        """Raises an error if an item has unknown fields, and was not found in the written array."""
        missed = (_ids(array) - _ids(paired)) & self._by_identity.keys()
        if names := {name for key in missed for name in self._by_identity[key].unknown}:
            raise refusal(path, names)


def _ids(value: Any) -> set[int]:
    """Returns the ids of all objects and arrays in a value."""
    return {id(each) for each in places(value).values()}


def parts_of(value: Any) -> dict[Any, Any]:
    """Returns the values in an object or an array, by their stored names or their positions."""
    if getattr(value, "__pydantic_root_model__", False):
        return parts_of(value.root)
    if isinstance(value, (list, tuple, deque)):
        return dict(enumerate(value))
    if isinstance(value, Mapping):
        return {field_name(name): each for name, each in value.items()}
    names = stored_names(value) or {}
    return {stored: getattr(value, name, None) for name, stored in names.items()}


def as_written(value: Any) -> Any:
    """Returns what the model writes for a value that it has read.

    A part that it cannot write, such as a time without a zone, stays. The program may replace it.
    """
    # A serializer may raise anything.
    with contextlib.suppress(Exception):
        return _native.as_stored({"value": value})["value"]
    with contextlib.suppress(Exception):
        value = fields(value) or value
    hidden = hidden_names(type(value))
    parts = {place: as_written(it) for place, it in parts_of(value).items() if place not in hidden}
    return list(parts.values()) if isinstance(value, (list, tuple, deque)) else parts or value


def _declared_names(value: Any) -> set[str]:
    """Returns the names of all fields of a model, also of those that it does not write."""
    names = stored_names(value) or {}
    return {*names, *names.values(), *getattr(type(value), "model_computed_fields", ())}

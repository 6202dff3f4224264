"""Keeps the stored values of the fields that the function of `update` has not changed.

A model converts values when it reads them, and can lose a part of them, as a mask does. A value is
unchanged if the model writes the same for it before and after the function. Its stored value is
then kept, provided that the model reads from the result the document that the function has made.
"""

from __future__ import annotations

import copy
import functools
import operator
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, TypeAlias, get_args

from blockdb import _native
from blockdb.models.building import Reader
from blockdb.models.naming import class_of, hidden_names, stored_kinds
from blockdb.models.pairing import pair, pair_all
from blockdb.models.unknown import parts_of
from blockdb.models.writing import validated

_Path: TypeAlias = tuple[Any, ...]

Kept: TypeAlias = dict[_Path, Any]
"""Places in the new document, each with the stored value that belongs there."""


@dataclass
class _Before:
    """A value before the function: as the model has read it, as it writes it, and as stored."""

    value: Any
    written: Any
    stored: Any
    is_map: bool
    """Whether the value is a dict whose keys are data, and not the fields of a class."""
    parts: dict[Any, _Before] = field(default_factory=dict)
    """The fields by their names, or the items by their positions in `stored`."""


class UnchangedValues:
    """The values of `stored`, of which the model has made `document`."""

    def __init__(self, read: Reader, document: Any, stored: dict[str, Any]) -> None:
        self._read = read
        self._by_identity: dict[int, _Before] = {}
        written = _native.as_stored(document)
        self._root = None if _is_same(written, stored) else self._note(document, written, stored)

    def _note(self, value: Any, written: Any, stored: Any, kind: Any = None) -> _Before:
        content = value.root if getattr(value, "__pydantic_root_model__", False) else value
        is_map = isinstance(content, Mapping) and not _has_typed_dict(kind)
        before = _Before(value, written, stored, is_map)
        if isinstance(written, dict) or isinstance(value, list):
            self._by_identity[id(value)] = before
        if isinstance(written, dict) and isinstance(stored, dict):
            values, kinds = parts_of(value), stored_kinds(type(value))
            for name in filter(stored.__contains__, written):
                forms = (values.get(name, written[name]), written[name], stored[name])
                before.parts[name] = self._note(*forms, kinds.get(name, kind))
        elif isinstance(written, list) and isinstance(stored, list):
            items = _items(value, written)
            for at, position in sorted(pair_all(items, written, stored).items()):
                before.parts[position] = self._note(items[at], written[at], stored[position], kind)
        return before

    def find(self, document: Any, written: dict[str, Any], whole: dict[str, Any]) -> Kept:
        """Returns the stored values that belong into `whole`.

        The model writes `written` for the changed `document`. `whole` also has the unknown fields.
        """
        if self._root is None:
            return {}
        return self.harmless(self._kept((), self._root, document, written, whole), document, whole)

    def _kept(self, path: _Path, before: _Before, value: Any, written: Any, whole: Any) -> Kept:
        is_unchanged = _is_same(written, before.written)
        stored = before.stored
        if isinstance(written, dict) and isinstance(stored, dict):
            if is_unchanged and before.is_map and not stored.keys() <= written.keys():
                return {path: stored}
            values, origins = parts_of(value), before.parts
        elif isinstance(written, list) and isinstance(stored, list):
            values = _items(value, written)
            origins = dict(_same_items(list(before.parts.values()), values, written))
        else:
            return {path: stored} if is_unchanged and not _is_same(written, stored) else {}

        kept: Kept = {}
        for place, each in parts_of(written).items():
            # An object takes its stored values along when the function moves it.
            origin = self._by_identity.get(id(values.get(place)), origins.get(place))
            if origin is not None:
                kept |= self._kept((*path, place), origin, values.get(place), each, whole)

        is_list = is_unchanged and isinstance(stored, list)
        if is_list and not (list(before.parts) == [*range(len(stored))] == [*range(len(written))]):
            # The model has sorted or filtered the list. Its items still get their defaults.
            inner = {place[len(path) :]: each for place, each in kept.items()}
            items = with_kept(functools.reduce(operator.getitem, path, whole), inner)
            found = {id(origin): items[at] for at, origin in origins.items()}
            parts = {position: id(part) for position, part in before.parts.items()}
            return {path: [found.get(parts.get(at, 0), each) for at, each in enumerate(stored)]}
        return kept

    def harmless(self, kept: Kept, document: Any, whole: dict[str, Any]) -> Kept:
        """Returns the part of `kept` with which the model still reads `document` from `whole`."""
        if not kept:
            return kept
        made, read = validated(self._read, document)
        expected = read(copy.deepcopy(whole))
        accepted: Kept = {}
        groups = [kept]
        while groups:
            group = groups.pop()
            if _reads_alike(read, with_kept(whole, accepted | group), made, expected):
                accepted |= group
            elif len(group) > 1:
                groups += _halves(group)
        return accepted


def with_kept(whole: Any, kept: Kept) -> Any:
    """Returns a copy of a written value with the stored values."""
    holder = [copy.deepcopy(whole)]
    for path, stored in kept.items():
        *outer, last = (0, *path)
        functools.reduce(operator.getitem, outer, holder)[last] = copy.deepcopy(stored)
    return holder[0]


def _items(value: Any, written: list[Any]) -> dict[int, Any]:
    """Returns the items of a list by their positions in `written`. The model can sort them."""
    values = parts_of(value)
    found = {at: values[place] for place, at in pair(values, written).items()}
    return dict(enumerate(written)) | found


def _same_items(
    before: list[_Before], items: dict[int, Any], written: list[Any]
) -> Iterator[tuple[int, _Before]]:
    """Finds the items that a list had before: the same objects, then equal ones in their order."""
    counts = Counter(id(each.value) for each in before)
    unique = {id(each.value): each for each in before if counts[id(each.value)] == 1}
    places: dict[str, list[int]] = defaultdict(list)
    taken = set()
    for at, form in enumerate(written):
        origin = unique.get(id(items[at]))
        if origin and (isinstance(form, (dict, list)) or _is_same(form, origin.written)):
            taken.add(id(origin))
            yield at, origin
        else:
            places[repr(form)].append(at)
    equals: dict[str, list[_Before]] = defaultdict(list)
    for each in before:
        if id(each) not in taken:
            equals[repr(each.written)].append(each)
    for text, origins in equals.items():
        # If one of several equal items has left, nothing shows which one it was.
        if len(places[text]) >= len(origins) or len({repr(it.stored) for it in origins}) == 1:
            yield from zip(places[text], origins, strict=False)


def _halves(kept: Kept) -> list[Kept]:
    """Splits values between objects first, because the fields of one can depend on each other."""
    levels = (list(dict.fromkeys(places)) for places in zip(*kept, strict=False))
    depth, places = next((depth, it) for depth, it in enumerate(levels) if len(it) > 1)
    halves = (set(places[len(places) // 2 :]), set(places[: len(places) // 2]))
    return [{path: it for path, it in kept.items() if path[depth] in half} for half in halves]


def _reads_alike(read: Reader, candidate: dict[str, Any], made: Any, expected: Any) -> bool:
    try:
        return _is_either(read(candidate), made, expected)
    except Exception:
        # A validator may raise anything for a mix of stored and new values.
        return False


def _is_either(found: Any, made: Any, expected: Any) -> bool:
    """Whether each part of `found` is as the function has made it, or as the model corrects it.

    This compares objects, because a serializer can lose a difference. `==` is not enough: a class
    can lack it, or compare attributes that are not stored.
    """
    if not (parts := parts_of(found)):
        return any(found == each or _is_same(found, each) for each in (made, expected))

    def parts_if_alike(other: Any) -> dict[Any, Any]:
        own = parts_of(other)
        return own if class_of(other) is class_of(found) and own.keys() == parts.keys() else {}

    made_parts, expected_parts = parts_if_alike(made), parts_if_alike(expected)
    return all(
        _is_either(parts[place], made_parts.get(place, ...), expected_parts.get(place, ...))
        for place in parts.keys() - hidden_names(type(found))
    )


def _has_typed_dict(kind: Any) -> bool:
    return hasattr(kind, "__required_keys__") or any(map(_has_typed_dict, get_args(kind)))


def _is_same(one: Any, other: Any) -> bool:
    """Compares stored values. For `==`, 1 is the same as 1.0 and `True`."""
    return repr(one) == repr(other)

"""Keeps the stored values of the fields that the function of `update` has not changed.

A model converts values when it reads them, and can lose a part of them, as a mask does. A value is
unchanged if the function leaves an equal one, and the model writes the same for it. Its stored
value is then kept, provided that the model reads from the result the document that the function
has made.
"""

import copy
import functools
import operator
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, get_args

from blockdb.errors import InvalidArgument
from blockdb.models.building import Reader
from blockdb.models.naming import class_of, hidden_names, stored_kinds
from blockdb.models.pairing import pair_all, pair_written
from blockdb.models.unknown import as_written, parts_of, places
from blockdb.models.writing import validated

type _Path = tuple[Any, ...]

type Kept = dict[_Path, Any]
"""Places in the new document, each with the stored value that belongs there."""

_SEARCH_READS_MAX = 64
"""How many reads of the whole document may search for the values that cannot be kept."""


@dataclass
class _Before:
    """A value before the function: as the model has read it, as it writes it, and as stored."""

    value: Any
    content: Any
    """The `_content` of the value, which the function can change in place."""
    written: Any
    stored: Any
    is_map: bool
    """Whether the value is a dict whose keys are data, and not the fields of a class."""
    parts: dict[Any, _Before] = field(default_factory=dict)
    """The fields by their names, or the items by their positions in `stored`."""

    def is_content_of(self, value: Any) -> bool:
        """Whether the function has left this value. It may return the fields of `model_dump`."""
        found = _content(value)
        forms = (self.content, _content(self.written))
        return any(found == each or _is_same(found, each) for each in forms)


class UnchangedValues:
    """The values of `stored`, of which the model has made `document`."""

    def __init__(self, read: Reader, document: Any, stored: dict[str, Any]) -> None:
        self._read = read
        self._by_identity: dict[int, _Before] = {}
        self._remaining: set[int] = set()
        """The ids in `_by_identity` that the document still has after the function."""
        written = as_written(document)
        self._root = None if _is_same(written, stored) else self._note(document, written, stored)

    def _note(self, value: Any, written: Any, stored: Any, kind: Any = None) -> _Before:
        content = value.root if getattr(value, "__pydantic_root_model__", False) else value
        is_map = isinstance(content, Mapping) and not _has_typed_dict(kind)
        before = _Before(value, _content(value), written, stored, is_map)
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
        self._remaining = self._by_identity.keys() & map(id, places(document).values())
        return self.harmless(self._kept((), self._root, document, written, whole), document, whole)

    def _kept(self, path: _Path, before: _Before, value: Any, written: Any, whole: Any) -> Kept:
        is_unchanged = _is_same(written, before.written)
        stored = before.stored
        if isinstance(written, dict) and isinstance(stored, dict):
            is_filtered = before.is_map and not stored.keys() <= written.keys()
            if is_unchanged and is_filtered and before.is_content_of(value):
                return {path: stored}
            values, origins = parts_of(value), before.parts
        elif isinstance(written, list) and isinstance(stored, list):
            values = _items(value, written)
            origins = dict(_same_items(list(before.parts.values()), values, written))
            if not is_unchanged:
                origins |= self._copies(path, before, origins, values, written)
        else:
            is_converted = is_unchanged and not _is_same(written, stored)
            return {path: stored} if is_converted and before.is_content_of(value) else {}

        kept: Kept = {}
        for place, each in parts_of(written).items():
            # An object takes its stored values along when the function moves it.
            origin = self._by_identity.get(id(values.get(place)), origins.get(place))
            if origin is not None:
                kept |= self._kept((*path, place), origin, values.get(place, each), each, whole)

        is_list = is_unchanged and isinstance(stored, list)
        if is_list and not (list(before.parts) == [*range(len(stored))] == [*range(len(written))]):
            # The model has sorted or filtered the list. Its items still get their defaults.
            inner = {place[len(path) :]: each for place, each in kept.items()}
            items = with_kept(functools.reduce(operator.getitem, path, whole), inner)
            found = {id(origin): items[at] for at, origin in origins.items()}
            parts = {position: id(part) for position, part in before.parts.items()}
            return {path: [found.get(parts.get(at, 0), each) for at, each in enumerate(stored)]}
        return kept

    def _copies(
        self,
        path: _Path,
        before: _Before,
        origins: dict[int, _Before],
        items: dict[int, Any],
        written: list[Any],
    ) -> dict[int, _Before]:
        """Finds the new objects of a list that are changed copies of vanished items.

        Raises an error if another new object could be such a copy, and would lose a value.
        """
        earlier = before.written if isinstance(before.written, list) else []
        texts = set(map(repr, earlier))
        new = {
            at: form
            for at, form in enumerate(written)
            if isinstance(form, dict) and id(items[at]) not in self._by_identity
            if repr(form) not in texts
        }
        if not new:
            return {}
        taken = self._remaining | {id(each.value) for each in origins.values()}
        objects = [each for each in before.parts.values() if isinstance(each.written, dict)]
        vanished = [each for each in objects if id(each.value) not in taken]
        found = _pair_copies(vanished, new, _unique_fields(earlier) & _unique_fields(written))

        paired = set(map(id, found.values()))
        lossy = {it for each in vanished for it in self._lossy((), each)}
        left = {it for each in vanished if id(each) not in paired for it in self._lossy((), each)}
        for at in new if lossy else ():
            # A pair can be wrong, so a copy must not have the lossy value of any other item.
            inherited = set(_values((), found[at].written)) if at in found else set()
            at_risk = lossy if at in found else left
            for names, text in _values((), new[at]):
                if (names, text) in at_risk and (names, text) not in inherited:
                    raise InvalidArgument(
                        f"field {'.'.join(map(str, (*path, at, *names)))}: cannot tell whether "
                        "this item is a copy of a removed one, whose stored value the model reads "
                        "with a loss; change the item in place, or remove and add items in two "
                        "writes"
                    )
        return found

    def _lossy(self, names: _Path, before: _Before) -> Iterator[tuple[_Path, str]]:
        """Yields those `_values` of a vanished item that the model has read with a loss."""
        if id(before.value) in self._remaining:
            return
        if _is_lossy(before):
            yield names, repr(before.written)
        for place, part in before.parts.items():
            yield from self._lossy((*names, place) if isinstance(place, str) else names, part)

    def harmless(self, kept: Kept, document: Any, whole: dict[str, Any]) -> Kept:
        """Returns the part of `kept` with which the model still reads `document` from `whole`."""
        if not kept:
            return kept
        made, read = validated(self._read, document)
        expected = read(copy.deepcopy(whole))
        accepted: Kept = {}

        def accept(group: Kept) -> bool:
            is_alike = _reads_alike(read, with_kept(whole, accepted | group), made, expected)
            if is_alike:
                accepted.update(group)
            return is_alike

        groups = [kept]
        for _ in range(_SEARCH_READS_MAX):
            if groups and not accept(group := groups.pop()) and len(group) > 1:
                groups += _halves(group)

        # The values that are left get one more read for each top-level field.
        by_field: dict[_Path, Kept] = defaultdict(dict)
        for group in reversed(groups):
            for path, stored in group.items():
                by_field[path[:1]][path] = stored
        for group in by_field.values():
            accept(group)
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
    found = {at: values[place] for place, at in pair_written(values, written).items()}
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


def _pair_copies(
    vanished: list[_Before], new: dict[int, dict[str, Any]], unique: set[tuple[str, str]]
) -> dict[int, _Before]:
    """Pairs objects by the fields that the model does not convert.

    They must share one of the `unique` values, and at least half of these fields must be equal.
    """
    plain = [
        {(name, repr(it.stored)) for name, it in parts.items() if _is_same(it.written, it.stored)}
        for parts in (each.parts for each in vanished)
    ]
    owners = {each: owner for owner, own in enumerate(plain) for each in own & unique}
    pairs = []
    for at, form in new.items():
        own = {(name, repr(each)) for name, each in form.items()}
        candidates = {owners[each] for each in own if each in owners}
        if len(candidates) == 1:
            (owner,) = candidates
            if 2 * len(own & plain[owner]) >= len(plain[owner]):
                pairs.append((at, owner))
    by_owner = Counter(owner for _, owner in pairs)
    return {at: vanished[owner] for at, owner in pairs if by_owner[owner] == 1}


def _unique_fields(items: list[Any]) -> set[tuple[str, str]]:
    """Returns the names and values that only one object of a written list has."""
    objects = [each for each in items if isinstance(each, dict)]
    counts = Counter((name, repr(it)) for each in objects for name, it in each.items())
    return {each for each, count in counts.items() if count == 1}


def _values(names: _Path, written: Any) -> Iterator[tuple[_Path, str]]:
    """Yields the values on all levels, each with the names of the fields that lead to it."""
    yield names, repr(written)
    for place, each in parts_of(written).items():
        yield from _values((*names, place) if isinstance(place, str) else names, each)


def _is_lossy(before: _Before) -> bool:
    """Whether the model has read a text as a different text, or a list as a shorter one."""
    written, stored = before.written, before.stored
    if isinstance(written, str) and isinstance(stored, str):
        # A `Decimal` or a `UUID` only gets another spelling.
        is_text = isinstance(before.value, (str, Enum))
        return is_text and written.strip().casefold() != stored.strip().casefold()
    return isinstance(written, list) and isinstance(stored, list) and len(written) < len(stored)


def _content(value: Any) -> Any:
    """Copies the fields and items of a value, without a validator or a serializer."""
    if isinstance(value, (str, int, float)) or not (parts := parts_of(value)):
        return value
    hidden = hidden_names(type(value))
    return {place: _content(each) for place, each in parts.items() if place not in hidden}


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

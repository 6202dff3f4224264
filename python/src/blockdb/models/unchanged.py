"""Keeps the stored values of the fields that the function of `update` has not changed.

A model converts values when it reads them, such as the integer 12 to a float. In this module,
`before` and `after` are what the model writes before and after the function has run.
"""

from __future__ import annotations

import copy
from collections import defaultdict, deque
from typing import Any, TypeAlias

from blockdb import _native
from blockdb.models.building import Reader
from blockdb.models.pairing import pair
from blockdb.models.unknown import places

_Path: TypeAlias = tuple[Any, ...]


class UnchangedValues:
    """The values of `stored`, of which the model has made `document`."""

    def __init__(self, read: Reader, document: Any, stored: dict[str, Any]) -> None:
        self._read = read
        self._stored = stored
        self._before = _native.as_stored(document)
        # These references keep the ids of removed items from being used again.
        self._places = places(document)
        self._moves: dict[_Path, Any] = {}
        """The earlier position of each item, by its path in the changed document."""

    def put_into(self, after: dict[str, Any], document: Any) -> dict[str, Any]:
        """Returns `after`, which is made of the changed `document`, with the unchanged values.

        The model must still read the same. It could convert an amount by the unit in another field.
        """
        earlier = {id(each): path[-1] for path, each in self._places.items() if path}
        self._moves = {path: earlier.get(id(each)) for path, each in places(document).items()}
        kept: dict[str, Any] = self._kept((), self._stored, self._before, after)
        names = [name for name in after if not _is_same(kept[name], after[name])]
        if not names or _reads_alike(self._read, kept, after):
            return kept
        accepted = after
        for name in names:
            candidate = accepted | {name: kept[name]}
            if _reads_alike(self._read, candidate, after):
                accepted = candidate
        return accepted

    def _kept(self, path: _Path, stored: Any, before: Any, after: Any) -> Any:
        if _is_same(stored, before):
            return after
        if isinstance(stored, dict) and isinstance(before, dict) and isinstance(after, dict):
            fields = dict(after)
            for name in stored.keys() & before.keys() & after.keys():
                fields[name] = self._kept((*path, name), stored[name], before[name], after[name])
            return fields
        is_unchanged = _is_same(before, after)
        if not (isinstance(stored, list) and isinstance(before, list) and isinstance(after, list)):
            return stored if is_unchanged else after
        if is_unchanged and not any(isinstance(each, (dict, list)) for each in before):
            return stored

        items = list(after)
        moves = [self._moves.get((*path, place)) for place in range(len(after))]
        stored_positions = _positions(before, stored, [None] * len(before))
        for place, earlier in _positions(after, before, moves).items():
            if earlier in stored_positions:
                source = stored[stored_positions[earlier]]
                items[place] = self._kept((*path, place), source, before[earlier], after[place])
        return items


def _positions(items: list[Any], earlier: list[Any], guesses: list[Any]) -> dict[int, int]:
    """Maps the positions of items to those in `earlier`. `guesses` has those of known objects."""
    left = dict(enumerate(items))
    free = dict(enumerate(earlier))
    found: dict[int, int] = {}

    def take(place: int, position: int) -> None:
        found[place] = position
        del left[place], free[position]

    # Equal items come first, because the model can sort the list.
    for place, guess in enumerate(guesses):
        if guess in free and _is_same(left[place], free[guess]):
            take(place, guess)
    equal: defaultdict[str, deque[int]] = defaultdict(deque)
    for position, each in free.items():
        equal[repr(each)].append(position)
    for place, each in list(left.items()):
        if same := equal[repr(each)]:
            take(place, same.popleft())

    # The others were changed or converted.
    for place in list(left):
        if guesses[place] in free:
            take(place, guesses[place])
    positions = list(free)
    for place, index in pair(left, list(free.values())).items():
        take(place, positions[index])
    for place in list(left):
        if place in free:
            take(place, place)
    return found


def _is_same(one: Any, other: Any) -> bool:
    """Compares stored values. For `==`, 1 is the same as 1.0 and `True`."""
    return repr(one) == repr(other)


def _reads_alike(read: Reader, candidate: dict[str, Any], document: dict[str, Any]) -> bool:
    expected = read(copy.deepcopy(document))
    try:
        found = read(copy.deepcopy(candidate))
        is_written_alike = _is_same(_native.as_stored(found), _native.as_stored(expected))
    except Exception:
        # A validator may raise anything for a mix of stored and new values.
        return False
    # A serializer can lose a difference. Only the objects show it, if their class compares them.
    return is_written_alike and (found == expected or read(copy.deepcopy(document)) != expected)

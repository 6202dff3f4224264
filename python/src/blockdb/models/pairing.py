"""Finds the items of a list in its stored form. A model can sort, filter and convert them.

This decides only what a record or a difference shows. Writes use `merging`.
"""

import copy
import functools
from collections import Counter, deque
from collections.abc import Mapping
from typing import Any

from blockdb import _native
from blockdb.models.building import reader
from blockdb.models.conversion import field_name
from blockdb.models.naming import is_model


def pair(items: dict[Any, Any], stored: list[Any]) -> dict[Any, int]:
    """Maps the places of items to their positions in `stored`. Leaves out those in doubt."""
    in_order = dict(zip(items, range(len(stored)), strict=False))
    is_complete = len(items) == len(stored)
    has_parts = any(isinstance(each, (dict, list)) for each in stored)
    if not has_parts or list(items.values()) == stored:
        return in_order
    forms = {place: _converted(type(each), _form(each)) for place, each in items.items()}
    found: dict[Any, int] = {}
    free = set(range(len(stored)))

    @functools.cache
    def converted(kind: type, position: int) -> Any:
        return _converted(kind, stored[position])

    def is_equal(place: Any, position: int) -> bool:
        kind: type = type(items[place])
        return bool(forms[place] == converted(kind, position))

    def agrees(place: Any, position: int) -> bool:
        return _agree(forms[place], stored[position])

    def is_only_match(place: Any, position: int) -> bool:
        """Whether the item is the last one, or has a value that only this stored item has."""
        own = _shared(forms[place], stored[position])
        others = (_shared(forms[place], stored[each]) for each in free if each != position)
        return is_complete and (len(free) == 1 or bool(own and own.difference(*others)))

    for matches in (is_equal, agrees, is_only_match):
        left = [place for place in items if place not in found]
        is_unmoved = is_complete and found.items() <= in_order.items()
        if is_unmoved and all(matches(place, in_order[place]) for place in left):
            return in_order
        pairs = [(place, each) for place in left for each in free if matches(place, each)]
        places = Counter(place for place, _ in pairs)
        positions = Counter(each for _, each in pairs)
        found |= {place: each for place, each in pairs if places[place] == positions[each] == 1}
        free -= set(found.values())
    return found


def _form(value: Any) -> Any:
    """Returns a value as it would be stored by itself."""
    if getattr(value, "__pydantic_root_model__", False):
        return _form(value.root)
    if isinstance(value, Mapping):
        return {field_name(name): _form(each) for name, each in value.items()}
    if isinstance(value, (list, tuple, deque)):
        return [_form(each) for each in value]
    try:
        return _native.as_stored({"value": value})["value"]
    except Exception:
        # Only the model around this value can write it, or its serializer refuses it.
        return value


def _converted(kind: type, stored: Any) -> Any:
    """Returns a stored value with the conversions and the defaults of a class that accepts it."""
    read = reader(kind) if is_model(kind) else None
    try:
        return stored if read is None else _form(read(copy.deepcopy(stored)))
    except Exception:
        # The value can be of another class, for which a validator may raise anything.
        return stored


def _agree(form: Any, stored: Any) -> bool:
    """Whether two values are equal, except for the fields that only one of them has."""
    if isinstance(form, dict) and isinstance(stored, dict):
        names = form.keys() & stored.keys()
        return bool(names or not form) and all(_agree(form[name], stored[name]) for name in names)
    if isinstance(form, list) and isinstance(stored, list):
        return len(form) == len(stored) and all(map(_agree, form, stored, strict=True))
    return bool(form == stored)


def _shared(form: Any, stored: Any) -> set[str]:
    """Returns the names of the fields in which two objects agree."""
    if not (isinstance(form, dict) and isinstance(stored, dict)):
        return set()
    return {name for name in form.keys() & stored.keys() if _agree(form[name], stored[name])}

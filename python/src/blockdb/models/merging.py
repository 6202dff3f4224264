"""Prepares the change of a model's object for the engine's three-way merge.

The engine gets the stored document, and what the model would write for it before and after the
change. It applies their difference to the stored document.
"""

import contextlib
import copy
from collections import deque
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from blockdb._native import as_stored, merge
from blockdb.errors import InvalidArgument
from blockdb.models.building import Reader
from blockdb.models.conversion import field_name, fields
from blockdb.models.naming import hidden_names, stored_names


class Change(NamedTuple):
    """The arguments of the merge."""

    stored: dict[str, Any]
    before: dict[str, Any]
    after: dict[str, Any]


class Original:
    """A stored document, and the model's form of it.

    `document` is the model's object, which must still be unchanged. With `keep_excluded`, a field
    with `exclude=True` stays stored. Otherwise a write removes it.
    """

    def __init__(
        self, read: Reader, document: Any, stored: dict[str, Any], *, keep_excluded: bool = False
    ) -> None:
        self._read, self._stored = read, stored
        self._before = _as_written(document, stored)
        _add_unwritten(self._before, document, stored, keep_excluded)

    def change_to(self, document: Any, after: dict[str, Any]) -> Change:
        """Returns the change to `document`, for which the model writes `after`."""
        change = Change(self._stored, self._before, after)
        if isinstance(document, self._read.args[0]) and (assigned := as_stored(document)) != after:
            # The model corrects an assigned value, perhaps to the earlier one, as a mask can. So
            # the assignments and the corrections are two changes.
            change = Change(merge(self._stored, self._before, assigned), assigned, after)
        merged = merge(*change)
        if merged != after and self._reread(merged) != self._reread(after):
            raise InvalidArgument(
                "the model would read other values than the changed ones, because its code "
                "converts or renames fields of the stored record; first store the model's form "
                "with put(key, record.document)"
            )
        return change

    def _reread(self, stored: dict[str, Any]) -> dict[str, Any]:
        document = self._read(copy.deepcopy(stored))
        written: dict[str, Any] = _as_written(document, stored)
        return written


def _as_written(value: Any, stored: Any) -> Any:
    """Returns what the model writes for a value that it has made of `stored`.

    A part that it cannot write, such as a time without a zone, has its stored value. The program
    may replace it.
    """
    # A serializer may raise anything.
    with contextlib.suppress(Exception):
        return as_stored({"value": value})["value"]
    with contextlib.suppress(Exception):
        value = fields(value) or value
    parts, stored_parts, hidden = _parts(value), _parts(stored), hidden_names(type(value))
    written = {
        place: _as_written(each, stored_parts.get(place))
        for place, each in parts.items()
        if place not in hidden
    }
    return list(written.values()) if isinstance(value, (list, tuple, deque)) else written or stored


def _add_unwritten(before: Any, value: Any, stored: Any, keep_excluded: bool) -> None:
    """Adds the stored fields that the model declares but does not write, so that they go."""
    if isinstance(before, dict) and isinstance(stored, dict):
        names = set(_declared_names(value)) - (
            hidden_names(type(value)) if keep_excluded else set()
        )
        before |= {name: stored[name] for name in names & stored.keys() - before.keys()}
    values, stored_parts = _parts(value), _parts(stored)
    for place, each in _parts(before).items():
        if isinstance(each, (dict, list)) and place in values:
            _add_unwritten(each, values[place], stored_parts.get(place), keep_excluded)


def _declared_names(value: Any) -> Iterator[str]:
    """Yields the names under which a pydantic model reads or computes a field."""
    kind = type(value)
    yield from getattr(kind, "model_computed_fields", ())
    for name, field in getattr(kind, "model_fields", {}).items():
        alias = field.validation_alias
        yield from (each for each in getattr(alias, "choices", [alias]) if isinstance(each, str))
        is_read_by_name = any(map(kind.model_config.get, ("validate_by_name", "populate_by_name")))
        if alias is None or is_read_by_name:
            yield name


def _parts(value: Any) -> dict[Any, Any]:
    """Returns the values in an object or an array, by their stored names or their positions."""
    if getattr(value, "__pydantic_root_model__", False):
        return _parts(value.root)
    if isinstance(value, (list, tuple, deque)):
        return dict(enumerate(value))
    if isinstance(value, Mapping):
        return {field_name(name): each for name, each in value.items()}
    names = stored_names(value) or {}
    return {stored: getattr(value, name, None) for name, stored in names.items()}

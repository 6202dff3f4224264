"""The fields that a record with a model shows when it is iterated.

`dict(record)` and `**record` take the names from the iteration and the values from `record[name]`.
So `record[name]` must have the model's value too, or a response would contain nested fields that
the model hides. On each level, a stored field that the model lacks is still found by its name.
"""

import contextlib
import copy
from typing import Any

from blockdb import _native
from blockdb.errors import InvalidArgument
from blockdb.models.building import Reader
from blockdb.models.conversion import fields
from blockdb.models.declared import declared
from blockdb.models.pairing import pair


class View:
    """The model's fields of one record.

    `document` is `None` if the model refuses the record, or if a query has chosen its fields.
    The native record owns its view, so the view must not refer to the record.
    """

    def __init__(self, read: Reader, document: Any, stored: dict[str, Any]) -> None:
        self._document = document
        self._model = read.args[0]
        if document is None:
            self._show(declared(self._model, stored, is_refused=True), stored)
        else:
            self._show(self._dump(), stored)

    def _show(self, dumped: dict[str, Any], stored: dict[str, Any]) -> None:
        self._dumped = dumped
        self._saved = dict(dumped)
        """`fields` as they were when their changes were last applied to the stored fields."""
        self.fields = {name: _shown(each, stored.get(name)) for name, each in dumped.items()}
        """The fields that the program gets. It may change their lists and dicts."""

    def _dump(self) -> Any:
        dumped = fields(self._document)
        if not hasattr(self._document, "model_dump"):
            # FastAPI would round a `Decimal` to a float. A value that no document can have stays.
            with contextlib.suppress(InvalidArgument):
                return _native.as_stored(dumped)
        return dumped

    def refresh(self, stored: dict[str, Any]) -> None:
        """Takes over the program's changes of `record.document`.

        The native record calls this before each use of chosen fields, and never for a refused one.
        """
        if self._document is None:
            self.save_changes(stored)
            if (chosen := declared(self._model, stored, is_refused=False)) != self.fields:
                self._show(chosen, stored)
        elif (dumped := self._dump()) != self._dumped:
            self.save_changes(stored)
            self._show(dumped, stored)

    def save_changes(self, stored: dict[str, Any]) -> None:
        """Applies the program's changes of `fields` to the stored fields."""
        for name, each in self.fields.items():
            if each != self._saved[name]:
                forms = (stored.get(name), self._saved[name], each)
                stored |= _native.merge(*({name: form} for form in forms))
                self._saved[name] = copy.deepcopy(each)


class Part(dict[str, Any]):
    """A nested object that has further stored fields. Only their names reach them."""

    __slots__ = ("_stored",)

    def __init__(self, shown: dict[str, Any], stored: dict[str, Any]) -> None:
        super().__init__(shown)
        self._stored = {name: each for name, each in stored.items() if name not in shown}

    def __missing__(self, name: str) -> Any:
        return self._stored[name]

    def __contains__(self, name: object) -> bool:
        return super().__contains__(name) or name in self._stored

    def get(self, name: str, default: Any = None, /) -> Any:
        return self[name] if name in self else default

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)


def _shown(value: Any, stored: Any) -> Any:
    """Copies a value of the model. `stored` is the value that the model has read."""
    if isinstance(value, list):
        paired = pair(dict(enumerate(value)), stored) if isinstance(stored, list) else {}
        origins = {place: stored[position] for place, position in paired.items()}
        return [_shown(each, origins.get(place)) for place, each in enumerate(value)]
    if not isinstance(value, dict):
        return value
    stored = stored if isinstance(stored, dict) else {}
    shown = {name: _shown(each, stored.get(name)) for name, each in value.items()}
    return shown if stored.keys() <= shown.keys() else Part(shown, stored)

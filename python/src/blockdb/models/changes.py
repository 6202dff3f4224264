"""Limits a difference to the fields that a model shows.

Only a whole document reveals them, because they can depend on the member of a union or on a
serializer. So the model reads both revisions.
"""

import copy
import re
from collections.abc import Callable, Generator
from typing import Any

from blockdb.models.building import Reader
from blockdb.models.declared import declared
from blockdb.models.pairing import pair
from blockdb.models.view import View

_MISSING = object()

_MASK = "**********"

_PATH_TOKEN = re.compile(r"\\[.$\\, -]|.", re.DOTALL)
"""A character of a path, with the backslash that makes it a part of a name."""


def hide_in_change(
    change: dict[str, Any], read: Reader, get: Callable[[str, int], Any]
) -> Generator[Any, Any]:
    """Removes the hidden fields from a change of the engine. Yields the calls of `get`."""
    fields = change["fields"]
    shown: dict[str, Any] = {}
    visible: dict[str, Any] = {}
    for side, revision in (("before", "from_revision"), ("after", "revision")):
        if not any(side in field for field in fields):
            continue
        # The change of a new key has its whole document.
        is_new = change["from_revision"] is None
        record = None if is_new else (yield get(change["key"], change[revision]))
        stored = _document(fields, side) if record is None else record.stored
        shown[side], visible[side] = _shown_and_visible(read, stored)
    changed = [_shown_field(each, shown) for each in fields if _is_visible(each, visible)]
    change["fields"] = list({each["field"]: each for each in changed}.values())


def _shown_and_visible(read: Reader, stored: dict[str, Any]) -> tuple[Any, Any]:
    """Returns the fields of a revision that the model does not hide, with and without masks."""
    try:
        document = read(copy.deepcopy(stored))
    except Exception:
        # The model cannot mask a revision that it refuses.
        masked = declared(read.args[0], stored, is_refused=True, mask=lambda _: _MASK)
        return masked, declared(read.args[0], stored, is_refused=True, mask=lambda text: text)
    viewed = View(read, document, stored).fields
    return _shown(stored, viewed), _visible(stored, viewed)


def _shown(stored: Any, viewed: Any) -> Any:
    """Returns the part of a stored value that the model shows in `viewed`."""
    if isinstance(stored, dict) and isinstance(viewed, dict):
        return {name: _shown(stored[name], it) for name, it in viewed.items() if name in stored}
    if isinstance(viewed, list):
        paired = pair(dict(enumerate(viewed)), stored) if isinstance(stored, list) else {}
        origins = {place: stored[position] for place, position in paired.items()}
        return [_shown(origins.get(place, each), each) for place, each in enumerate(viewed)]
    # A model can mask a text, or blank a value.
    is_text = isinstance(stored, str) and isinstance(viewed, str)
    is_masked = is_text or viewed is None or hasattr(viewed, "get_secret_value")
    return viewed if is_masked or isinstance(stored, (dict, list)) else stored


def _visible(stored: Any, viewed: Any) -> Any:
    """Returns a stored value without its hidden fields. It has no masks, so it is only compared."""
    if isinstance(stored, dict) and isinstance(viewed, dict):
        return {name: _visible(stored[name], it) for name, it in viewed.items() if name in stored}
    if isinstance(stored, list) and isinstance(viewed, list):
        items = {at: viewed[place] for place, at in pair(dict(enumerate(viewed)), stored).items()}
        return [_visible(each, items.get(at)) for at, each in enumerate(stored)]
    return stored


def _is_visible(field: dict[str, Any], visible: dict[str, Any]) -> bool:
    """Whether a change is more than one of hidden fields."""
    values = _values(field, visible)
    hides_nothing = all(value == field[side] for side, value in values.items())
    return hides_nothing or values.get("before", _MISSING) != values.get("after", _MISSING)


def _values(field: dict[str, Any], documents: dict[str, Any]) -> dict[str, Any]:
    """Returns the values of a changed field in the documents before and after the change."""
    names = _names(field["field"])
    return {side: _value_at(each, names) for side, each in documents.items() if side in field}


def _shown_field(field: dict[str, Any], shown: dict[str, Any]) -> dict[str, Any]:
    """Returns the change of a field with the values that the model shows. They can be equal."""
    tokens = _PATH_TOKEN.findall(field["field"])
    for outer in ("".join(tokens[:at]) for at, token in enumerate(tokens) if token == "."):
        # A model can show a whole object as one value, such as an amount as a text.
        found = [_value_at(each, _names(outer)) for each in shown.values()]
        if any(each is not _MISSING and not isinstance(each, dict) for each in found):
            field = field | {"field": outer} | dict.fromkeys(shown)
            break
    values = _values(field, shown)
    return {name: each for name, each in (field | values).items() if each is not _MISSING}


def _document(fields: list[dict[str, Any]], side: str) -> dict[str, Any]:
    """Builds a document from the values of one side."""
    document: dict[str, Any] = {}
    for field in fields:
        if side not in field:
            continue
        *outer, last = _names(field["field"])
        parent = document
        for name in outer:
            parent = parent.setdefault(name, {})
        parent[last] = field[side]
    return document


def _value_at(value: Any, names: list[str]) -> Any:
    for name in names:
        value = value.get(name, _MISSING) if isinstance(value, dict) else _MISSING
    return value


def _names(path: str) -> list[str]:
    """Returns the field names in a path that the engine has written, outermost first."""
    names = [""]
    if path == "$empty":
        return names
    for token in _PATH_TOKEN.findall(path):
        if token == ".":
            names.append("")
        else:
            names[-1] += token[-1]
    return names

"""Documents as objects of the caller's classes: pydantic models, dataclasses and TypedDicts.

`db.collection("events", Event)` returns such objects and accepts them. pydantic is not required.
"""

from __future__ import annotations

import copy
import dataclasses
import functools
from collections import deque
from collections.abc import Callable, Mapping, MutableMapping, MutableSequence, Sequence
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from ipaddress import IPv4Address, IPv6Address
from pathlib import PurePath
from types import UnionType
from typing import Annotated, Any, NewType, Union, get_args, get_origin, get_type_hints
from uuid import UUID

from blockdb import _native
from blockdb.errors import InvalidArgument, NotFound
from blockdb.left_out import warn

_ARRAYS = (list, tuple, Sequence, MutableSequence)
_OBJECTS = (dict, Mapping, MutableMapping)


def reader(model: type[Any] | None) -> Callable[[dict[str, Any]], Any] | None:
    """Returns the function that converts a dict to an object of `model`; `None` for dicts."""
    if model is None or (isinstance(model, type) and issubclass(model, dict)):
        return None
    if hasattr(model, "model_validate"):
        return functools.partial(_validate, model)
    if isinstance(model, type) and dataclasses.is_dataclass(model):
        return functools.partial(build, model)
    raise InvalidArgument(
        f"model must be a pydantic model, a dataclass or a TypedDict, got {model!r}"
    )


def _validate(model: Any, document: dict[str, Any]) -> Any:
    """Returns an object of a pydantic model."""
    # A strict model would refuse what it has written, such as the string of a UUID.
    return model.model_validate(document, strict=False)


def fields(value: Any) -> dict[str, Any] | None:
    """Returns the fields of a pydantic model or a dataclass; `None` for other values."""
    if hasattr(type(value), "model_dump"):
        # With `round_trip`, the model accepts the result: it has no computed fields, for example.
        stored: dict[str, Any] = _storable(value.model_dump(by_alias=True, round_trip=True))
        return stored
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {each.name: getattr(value, each.name) for each in dataclasses.fields(value)}
    return None


def validated(read: functools.partial[Any], given: Any) -> tuple[Any, Any]:
    """Returns a value for a write as an object of the model, and the `reader` that checks it."""
    model = read.args[0]
    if not isinstance(given, model):
        is_record = isinstance(given, _native.Record)
        if isinstance(given, Mapping) and hasattr(model, "model_validate") and not is_record:
            return read(_plain(dict(given))), read
        return read(_native.as_stored(given)), read
    own = None if type(given) is model else stored_names(given)
    if own is None or set(own.values()) <= stored_kinds(model).keys():
        return given, read
    # The further fields of a subclass are stored too, for the handles that have this class.
    read(_native.as_stored(given))
    return given, reader(type(given))


def _plain(value: Any) -> Any:
    """Replaces the records in a value. pydantic would read them without the caller's changes."""
    if type(value) is dict:
        return {name: _plain(each) for name, each in value.items()}
    if type(value) is list:
        return [_plain(each) for each in value]
    return _native.as_stored(value) if type(value) is _native.Record else value


def edited(record: _native.Record[Any]) -> dict[str, Any]:
    """Returns the stored fields of a record, with the caller's changes of `record.document`."""
    unchanged = copy.copy(record)
    before, after = fields(unchanged.document), fields(record.document)
    if after == before:
        return dict(record)
    if dict(record) != dict(unchanged):
        raise InvalidArgument(
            "the fields of the record were changed, and differ from record.document; write "
            "record.document or dict(record)"
        )
    before = _native.as_stored(before)
    after = _native.as_stored(record.document, reader(type(record.document)))
    # Another model may have stored fields that the record's own model lacks.
    kept = {name: each for name, each in record.items() if name in after or name not in before}
    return kept | {name: each for name, each in after.items() if before.get(name, ...) != each}


def refuse_lost(given: Any, read: Any, stored: Any, path: str = "") -> None:
    """Raises an error if `read`, which the model has made of `stored`, lacks a part of `given`."""
    if isinstance(given, (list, tuple, deque)) and isinstance(read, (list, tuple, deque)):
        values = stored if isinstance(stored, list) else [None] * len(given)
        for index, parts in enumerate(zip(given, read, values, strict=False)):
            refuse_lost(*parts, f"{path}{index}.")
        return
    if isinstance(given, Decimal) and isinstance(read, float) and Decimal(str(read)) != given:
        raise InvalidArgument(
            f"field {path[:-1]}: the Decimal {given} would be read as the float {read}; give the "
            "field the type Decimal, without float"
        )
    stored = stored if isinstance(stored, dict) else {}
    if isinstance(given, Mapping) and isinstance(read, Mapping):
        for name in given.keys() & read.keys():
            refuse_lost(given[name], read[name], stored.get(name), f"{path}{name}.")
    elif (own := stored_names(given)) is not None and (kept := stored_names(read)) is not None:
        lost = sorted(own.keys() - kept.keys())
        # At the top, the caller has chosen the class that reads return.
        if lost or (path and not isinstance(given, _class_of(read))):
            raise InvalidArgument(
                f"{f'field {path[:-1]}' if path else 'the document'}: a {type(given).__name__} "
                f"would be read as a {type(read).__name__}"
                f"{', without ' + ', '.join(lost) if lost else ''}; name its class in the model, "
                "for example in a union"
            )
        for name, written in kept.items():
            if written in stored and name not in getattr(read, "model_fields_set", kept):
                raise InvalidArgument(
                    f"the model {type(read).__name__} writes the field {written!r} but does not "
                    f"read it; give {name!r} the same alias for both, with Field(alias=...)"
                )
            if name in own:
                parts = (getattr(given, name), getattr(read, name), stored.get(written))
                refuse_lost(*parts, f"{path}{name}.")


def stored_names(value: Any) -> dict[str, str] | None:
    """The fields that a pydantic model or a dataclass stores, each with its name in a document."""
    if hasattr(type(value), "model_dump"):
        declared = type(value).model_fields.items()
        names = {name: it.serialization_alias or name for name, it in declared if not it.exclude}
        return {**names, **{name: name for name in value.model_extra or ()}}
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {each.name: each.name for each in dataclasses.fields(value)}
    return None


def _class_of(value: Any) -> Any:
    """The class of a value. For pydantic, `Box[int]` is another class than `Box`, but not here."""
    return getattr(value, "__pydantic_generic_metadata__", {}).get("origin") or type(value)


def add_note(error: BaseException, note: str) -> None:
    """Python 3.10 does not have this method."""
    vars(error).setdefault("__notes__", []).append(note)


def before_update(document: Any, default: Any, key: str, name: str) -> Any:
    """Returns the document for the function of `update`. The function may change it."""
    if document is not None:
        return document
    if default is None:
        raise NotFound(f"there is no key {key!r} in {name!r}")
    return copy.deepcopy(default)


def operand(value: Any) -> Any:
    """Returns what a model stores for an operand of a filter; `None` for other values."""
    if isinstance(value, (UUID, date, IPv4Address, IPv6Address, PurePath)):
        return str(value)
    return value.value if isinstance(value, Enum) else fields(value)


def warn_of_aliases(model: type[Any] | None, filter: object) -> None:
    """Warns if a filter has the name of an attribute that the model stores under an alias."""
    if model is None or not isinstance(filter, (Mapping, list, tuple)):
        return
    if not isinstance(filter, Mapping):
        for part in filter:
            warn_of_aliases(model, part)
        return
    for path, condition in filter.items():
        if str(path).startswith("$"):
            warn_of_aliases(model, condition)
        else:
            _warn_of_alias(model, str(path))


def _warn_of_alias(kind: Any, path: str) -> None:
    for name in path.split("."):
        declared = getattr(kind, "model_fields", {})
        stored = stored_kinds(kind)
        if name in declared and name not in stored:
            alias = declared[name].serialization_alias
            message = f"the model stores {name!r} as {alias!r}; use this name in place of it"
            warn(f"{message} in {path!r}", path, 0, False)
        kind = _bare(stored.get(name))


def sort_key(model: type[Any] | None, key: str) -> str:
    """Returns a key of a sort. A `Decimal` is stored as text, so its field is read as a number."""
    if model is None or not isinstance(key, str):
        return key
    sign, path = ("-", key[1:]) if key.startswith("-") else ("", key)
    _warn_of_alias(model, path)
    kind: Any = model
    for name in path.split("."):
        kind = _bare(stored_kinds(kind).get(name))
    return f"{sign}$number({path})" if kind is Decimal else key


def stored_kinds(kind: Any) -> dict[str, Any]:
    """The field types of a pydantic model or a dataclass, by their names in a document."""
    if hasattr(kind, "model_fields"):
        declared = kind.model_fields.items()
        return {it.serialization_alias or name: it.annotation for name, it in declared}
    return _kinds(kind)[0] if isinstance(kind, type) and dataclasses.is_dataclass(kind) else {}


def _bare(kind: Any) -> Any:
    """Returns a type without `Annotated` and without `| None`."""
    origin, parts = get_origin(kind), get_args(kind)
    if origin is Annotated:
        return _bare(parts[0])
    return _bare(_member(parts, None)) if origin is Union or origin is UnionType else kind


def _storable(value: Any) -> Any:
    """Converts values that a document cannot contain as pydantic writes them in JSON.

    For example, a UUID becomes a string. The model converts it back.
    """
    if isinstance(value, dict):
        return {name: _storable(each) for name, each in value.items()}
    if isinstance(value, (set, frozenset)):
        # Equal sets can have different orders.
        return sorted(map(_storable, value), key=repr)
    if isinstance(value, (list, tuple, deque)):
        return [_storable(each) for each in value]
    if value is None or isinstance(value, (str, int, float, bytes, datetime)):
        return value
    if hasattr(value, "get_secret_value"):
        # pydantic would write asterisks. The caller refuses the value, with the path of its field.
        return value
    from pydantic_core import to_jsonable_python

    return to_jsonable_python(value)


def build(kind: Any, value: Any, leaf: Callable[[Any, Any], Any] | None = None) -> Any:
    """Converts decoded JSON or a document to an object of the type `kind`.

    Dataclasses can be nested, also in containers and unions. `leaf` converts the other values.
    """
    if value is None:
        return None
    if isinstance(kind, NewType):
        return build(kind.__supertype__, value, leaf)
    origin, parts = get_origin(kind) or kind, get_args(kind)
    if origin is Union or origin is UnionType:
        return build(_member(parts, value), value, leaf)
    if isinstance(value, list) and origin in _ARRAYS:
        is_fixed = origin is tuple and parts and parts[-1] is not ...
        kinds = parts if is_fixed else (parts[:1] or (Any,)) * len(value)
        items = [build(each, item, leaf) for each, item in zip(kinds, value, strict=True)]
        return tuple(items) if origin is tuple else items
    if isinstance(value, dict) and origin in _OBJECTS and parts:
        return {name: build(parts[1], each, leaf) for name, each in value.items()}
    if isinstance(origin, type):
        if dataclasses.is_dataclass(origin):
            return _instance(origin, value, leaf)
        if hasattr(origin, "model_validate"):
            return _validate(origin, value)
        if issubclass(origin, Enum):
            return origin(value)
        if issubclass(origin, Decimal):
            # By its text, the float 0.1 stays 0.1.
            return origin(str(value))
    return value if leaf is None else leaf(kind, value)


def _instance(kind: type, value: dict[str, Any], leaf: Callable[[Any, Any], Any] | None) -> Any:
    """Returns an object of a dataclass. Ignores unknown fields, which a newer program may write."""
    kinds, later = _kinds(kind)
    known = {name: build(kinds[name], each, leaf) for name, each in value.items() if name in kinds}
    assigned = {name: known.pop(name) for name in later if name in known}
    instance = kind(**known)
    for name, each in assigned.items():
        # The class may be frozen.
        object.__setattr__(instance, name, each)
    return instance


@functools.cache
def _kinds(kind: type) -> tuple[dict[str, Any], list[str]]:
    """Returns the field types of a dataclass, and the fields that `__init__` does not take."""
    hints, described = get_type_hints(kind), dataclasses.fields(kind)
    kinds = {each.name: hints[each.name] for each in described}
    return kinds, [each.name for each in described if not each.init]


def _member(members: tuple[Any, ...], value: Any) -> Any:
    """Returns the member of a union to which a value belongs. `Any` leaves the value unchanged."""
    present = [each for each in members if each is not type(None)]
    if len(present) == 1:
        return present[0]
    if isinstance(value, str) and Decimal in present and set(present) <= {Decimal, int, float}:
        return Decimal
    if not isinstance(value, (list, dict)):
        return Any
    fitting = [each for each in present if _has_shape(each, value)]
    if len(fitting) > 1 and isinstance(value, dict):
        # A document does not contain the name of its class, so only the fields can decide.
        classes: list[Any] = [each for each in fitting if dataclasses.is_dataclass(each)]
        same = [each for each in classes if _kinds(each)[0].keys() == value.keys()]
        if len(same) != 1 and len(classes) == len(fitting):
            names = " or ".join(each.__name__ for each in classes)
            raise InvalidArgument(
                f"the fields {sorted(value)} do not show whether an object is {names}; give these "
                "classes different fields, or use pydantic models with a discriminator"
            )
        fitting = same
    return fitting[0] if len(fitting) == 1 else Any


def _has_shape(kind: Any, value: list[Any] | dict[str, Any]) -> bool:
    """Whether values of the type `kind` are stored like `value`: as arrays or as objects."""
    origin = get_origin(kind) or kind
    if isinstance(value, list):
        return origin in _ARRAYS
    is_model = dataclasses.is_dataclass(origin) or hasattr(origin, "model_validate")
    return is_model or origin in _OBJECTS

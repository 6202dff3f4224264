"""Decides what a write with a model stores, and refuses a write that would lose a value."""

import copy
from collections import deque
from collections.abc import Mapping
from decimal import Decimal
from typing import Any

from blockdb import _native
from blockdb.errors import InvalidArgument, NotFound
from blockdb.models.building import SINGLE_VALUES, Reader, reader
from blockdb.models.conversion import field_name, fields
from blockdb.models.merging import Original
from blockdb.models.naming import class_of, hidden_names, stored_kinds, stored_names


def validated(read: Reader, given: Any) -> tuple[Any, Any]:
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


def whole(read: Reader, record: _native.Record[Any]) -> dict[str, Any]:
    """Returns all stored fields of a record, and the model's defaults. The model checks them."""
    stored = _native.as_stored(record)
    return _native.as_stored(read(copy.deepcopy(stored))) | stored


def refuse_part(given: object) -> None:
    """Raises an error for a record with chosen fields, which is to replace a whole document."""
    if isinstance(given, _native.Record) and _is_part(given):
        raise InvalidArgument(
            f"the record {given.key!r} was read with fields=..., so the write would lose its other "
            "fields; use update, read it without fields, or write record.document"
        )


def _is_part(record: Any) -> bool:
    _, (_, is_part, *_) = record.__reduce__()
    return bool(is_part)


def edited(read: Reader, record: _native.Record[Any]) -> dict[str, Any]:
    """Returns the stored fields of a record, with the caller's changes of `record.document`."""
    unchanged = _as_read(record)
    if record.document == unchanged.document:
        return record.stored
    if fields(record.document) == fields(unchanged.document):
        # The change can be in a field that the model does not write.
        refuse_lost(record.document, unchanged.document, record.stored)
        return record.stored
    if record.stored != unchanged.stored:
        raise InvalidArgument(
            "the fields of the record were changed, and differ from record.document; write "
            "record.document or record.stored"
        )

    original = Original(read, unchanged.document, record.stored, keep_excluded=True)
    # The object has the values of its excluded fields, so the model checks only the others here.
    after = _native.as_stored(_native.as_stored(record.document), read)
    merged = _native.merge(*original.change_to(record.document, after))
    refuse_lost(record.document, read(copy.deepcopy(merged)), merged)
    return merged


def _as_read(record: Any) -> _native.Record[Any]:
    """Returns a copy of a record without the caller's changes."""
    create, (state, *_) = record.__reduce__()
    unchanged: _native.Record[Any] = create(state)
    return unchanged


def refuse_lost(given: Any, read: Any, stored: Any, path: str = "") -> None:
    """Raises an error if `read`, which the model has made of `stored`, lacks a part of `given`."""
    if type(given) in SINGLE_VALUES:
        return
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
    is_object = isinstance(stored, dict)
    stored = stored if is_object else {}
    if isinstance(given, Mapping) and isinstance(read, Mapping):
        for name in given.keys() & read.keys():
            refuse_lost(given[name], read[name], stored.get(field_name(name)), f"{path}{name}.")
    elif (own := stored_names(given)) is not None and (kept := stored_names(read)) is not None:
        excluded = hidden_names(type(given))
        lost = sorted(name for name in own.keys() - kept.keys() if own[name] not in excluded)
        # At the top, the caller has chosen the class that reads return.
        if lost or (path and not isinstance(given, class_of(read))):
            raise InvalidArgument(
                f"{f'field {path[:-1]}' if path else 'the document'}: a {type(given).__name__} "
                f"would be read as a {type(read).__name__}"
                f"{', without ' + ', '.join(lost) if lost else ''}; name its class in the model, "
                "for example in a union"
            )
        hidden = hidden_names(type(read))
        for name, written in kept.items():
            if name in own and (written in hidden or (is_object and written not in stored)):
                _refuse_unwritten(given, read, name, path)
                continue
            if written in stored and name not in getattr(read, "model_fields_set", kept):
                raise InvalidArgument(
                    f"the model {type(read).__name__} writes the field {written!r} but does not "
                    f"read it; give {name!r} the same alias for both, with Field(alias=...)"
                )
            if name in own:
                parts = (getattr(given, name), getattr(read, name), stored.get(written))
                refuse_lost(*parts, f"{path}{name}.")


def _refuse_unwritten(given: Any, read: Any, name: str, path: str) -> None:
    """Raises an error if the caller has given a value to a field that the model does not write."""
    value = getattr(given, name)
    # A default can differ between objects. A container can be changed without an assignment.
    is_set = name in getattr(given, "model_fields_set", [name])
    if (is_set or isinstance(value, (list, dict, set))) and value != getattr(read, name):
        raise InvalidArgument(
            f"field {path}{name}: the model {type(given).__name__} does not write this field, so "
            "its value would be lost; to keep the value, write with a model that does not exclude "
            "the field; to remove it, set the field to its default"
        )


def before_update(document: Any, default: Any, key: object, name: str) -> Any:
    """Returns the document for the function of `update`. The function may change it."""
    if document is not None:
        return document
    if default is None:
        raise NotFound(f"there is no key {key!r} in {name!r}")
    return copy.deepcopy(default)

"""Converts a document to an object of a model."""

import dataclasses
import functools
from collections import deque
from collections.abc import (
    Callable,
    Iterator,
    Mapping,
    MutableMapping,
    MutableSequence,
    MutableSet,
    Sequence,
    Set,
)
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from typing import Any, Literal, NewType, TypeAliasType, Union, get_args, get_origin, get_type_hints

from blockdb.errors import InvalidArgument
from blockdb.models.conversion import TEXT_TYPES, as_text, field_name

type Reader = functools.partial[Any]
"""A function that converts a dict to an object. Its first argument is the model."""

ARRAYS: dict[Any, Callable[[list[Any]], Any]] = {
    list: list,
    tuple: tuple,
    set: set,
    frozenset: frozenset,
    deque: deque,
    Sequence: list,
    MutableSequence: list,
    Set: set,
    MutableSet: set,
}
"""The types that are stored as arrays, each with the class of the value that a read returns."""
OBJECTS = (dict, Mapping, MutableMapping)
SINGLE_VALUES = {str, int, float, bool, bytes, datetime}
"""The types that are stored and read as they are."""


def reader(model: type[Any] | None) -> Reader | None:
    """Returns the function that converts a dict to an object of `model`; `None` for dicts."""
    if model is None or (isinstance(model, type) and issubclass(model, dict)):
        return None
    if hasattr(model, "model_validate"):
        return functools.partial(validate, model)
    if isinstance(model, type) and dataclasses.is_dataclass(model):
        return functools.partial(build, model)
    raise InvalidArgument(
        f"model must be a pydantic model, a dataclass or a TypedDict, got {model!r}"
    )


def validate(model: Any, document: dict[str, Any]) -> Any:
    """Returns an object of a pydantic model."""
    # A strict model would refuse what it has written, such as the string of a UUID.
    return model.model_validate(document, strict=False)


def is_same_model(read: Reader, other: Reader) -> bool:
    """Whether two readers return objects of the same class."""
    return read.args[0] is other.args[0]


def build(kind: Any, value: Any, leaf: Callable[[Any, Any], Any] | None = None) -> Any:
    """Converts decoded JSON or a document to an object of the type `kind`.

    Dataclasses can be nested, also in containers and unions. `leaf` converts the other values.
    """
    if value is None or (type(value) is kind and kind in SINGLE_VALUES):
        return value
    if isinstance(kind, NewType):
        return build(kind.__supertype__, value, leaf)
    if isinstance(kind, TypeAliasType):
        return build(kind.__value__, value, leaf)
    origin, parts = get_origin(kind) or kind, get_args(kind)
    if origin is Union:
        return build(member(parts, value), value, leaf)
    if isinstance(value, list) and origin in ARRAYS:
        is_fixed = origin is tuple and parts and parts[-1] is not ...
        kinds = parts if is_fixed else (parts[:1] or (Any,)) * len(value)
        items = [build(each, item, leaf) for each, item in zip(kinds, value, strict=True)]
        return ARRAYS[origin](items)
    if isinstance(value, dict) and origin in OBJECTS and parts:
        return {_key(parts[0], name): build(parts[1], each, leaf) for name, each in value.items()}
    if isinstance(origin, type):
        if dataclasses.is_dataclass(origin):
            return _instance(origin, value, leaf)
        if hasattr(origin, "model_validate"):
            return validate(origin, value)
        if issubclass(origin, Enum):
            # The value of a member can itself be stored as text.
            texts = (each for each in origin if isinstance(value, str) and as_text(each) == value)
            return origin(next(texts, value))
        if issubclass(origin, Decimal):
            # By its text, the float 0.1 stays 0.1.
            return origin(str(value))
        if isinstance(value, str) and _is_text_type(origin):
            return _parse(origin, value)
    if origin is Literal:
        members = (each for each in parts if isinstance(each, Enum) and each.value == value)
        return next(members, value)
    return value if leaf is None else leaf(kind, value)


def _is_text_type(kind: Any) -> bool:
    """Whether the values of a type are stored as text. A `datetime` is stored as a timestamp."""
    is_class = isinstance(kind, type) and get_origin(kind) is None
    return is_class and issubclass(kind, TEXT_TYPES) and not issubclass(kind, datetime)


def _parse(kind: Any, text: str) -> Any:
    """Reverses `as_text`."""
    if issubclass(kind, (date, time)):
        return kind.fromisoformat(text)
    return kind(text)


def _key(kind: Any, name: str) -> Any:
    """Reverses `field_name`."""
    if isinstance(kind, NewType):
        return _key(kind.__supertype__, name)
    if isinstance(kind, TypeAliasType):
        return _key(kind.__value__, name)
    if kind is bool:
        return name == "true"
    if kind in (int, float):
        return kind(name)
    if kind is datetime:
        return _parse(kind, name)
    if get_origin(kind) is None and isinstance(kind, type) and issubclass(kind, Enum):
        return kind(next((each for each in kind if field_name(each) == name), name))
    return build(kind, name)


def _instance(kind: type, value: dict[str, Any], leaf: Callable[[Any, Any], Any] | None) -> Any:
    """Returns an object of a dataclass. Ignores unknown fields, which a newer program may write."""
    kinds, later = dataclass_kinds(kind)
    known = {name: build(kinds[name], each, leaf) for name, each in value.items() if name in kinds}
    assigned = {name: known.pop(name) for name in later if name in known}
    instance = kind(**known)
    for name, each in assigned.items():
        # The class may be frozen.
        object.__setattr__(instance, name, each)
    return instance


@functools.cache
def dataclass_kinds(kind: type) -> tuple[dict[str, Any], list[str]]:
    """Returns the field types of a dataclass, and the fields that `__init__` does not take."""
    hints, described = get_type_hints(kind), dataclasses.fields(kind)
    kinds = {each.name: hints[each.name] for each in described}
    return kinds, [each.name for each in described if not each.init]


def member(members: tuple[Any, ...], value: Any) -> Any:
    """Returns the member of a union to which a value belongs. `Any` leaves the value unchanged."""
    present = [each for each in _without_aliases(members) if each is not type(None)]
    if len(present) == 1:
        return present[0]
    if isinstance(value, str) and Decimal in present and set(present) <= {Decimal, int, float}:
        return Decimal
    if isinstance(value, str) and str not in present:
        texts = [each for each in present if _is_text_type(each)]
        return texts[0] if len(texts) == 1 else Any
    if not isinstance(value, (list, dict)):
        return Any
    fitting = [each for each in present if _has_shape(each, value)]
    if len(fitting) > 1 and isinstance(value, dict):
        # A document does not contain the name of its class, so only the fields can decide.
        classes: list[Any] = [each for each in fitting if dataclasses.is_dataclass(each)]
        same = [each for each in classes if dataclass_kinds(each)[0].keys() == value.keys()]
        if len(same) != 1 and len(classes) == len(fitting):
            names = " or ".join(each.__name__ for each in classes)
            raise InvalidArgument(
                f"the fields {sorted(value)} do not show whether an object is {names}; give these "
                "classes different fields, or use pydantic models with a discriminator"
            )
        fitting = same
    return fitting[0] if len(fitting) == 1 else Any


def _without_aliases(members: tuple[Any, ...]) -> Iterator[Any]:
    """Returns the members of a union, with the aliases of `type` statements replaced."""
    for each in members:
        if isinstance(each, TypeAliasType):
            meant = each.__value__
            yield from _without_aliases(get_args(meant) if get_origin(meant) is Union else (meant,))
        else:
            yield each


def _has_shape(kind: Any, value: list[Any] | dict[str, Any]) -> bool:
    """Whether values of the type `kind` are stored like `value`: as arrays or as objects."""
    origin = get_origin(kind) or kind
    if isinstance(value, list):
        return origin in ARRAYS
    is_model = dataclasses.is_dataclass(origin) or hasattr(origin, "model_validate")
    return is_model or origin in OBJECTS

"""The names under which a model stores its fields, and the types of these fields."""

import dataclasses
import functools
import re
from collections.abc import Iterator, Mapping
from typing import Annotated, Any, NewType, Union, get_args, get_origin

from blockdb.left_out import warn
from blockdb.models.building import ARRAYS, dataclass_kinds

_INDEX_FIELD = re.compile(r"(-?(?:\$\w+\()?)([^$()][^()]*)(\)?)")
"""A field of an index, such as `-$number(price)`: what precedes its path, the path, and the end."""


def members(kind: Any) -> list[Any]:
    """Returns the types that a value of the type `kind` can have, except `None`."""
    origin = get_origin(kind)
    if isinstance(kind, NewType):
        return members(kind.__supertype__)
    if origin is Annotated:
        return members(get_args(kind)[0])
    if origin is Union:
        return [each for part in get_args(kind) for each in members(part)]
    if origin is None and hasattr(kind, "__value__"):
        # An alias from a `type` statement.
        return members(kind.__value__)
    if is_model(origin):
        return [origin]
    return [] if kind is type(None) else [kind]


def item_kinds(kind: Any) -> list[Any]:
    """Returns the types of the items if `kind` is stored as an array, and otherwise none."""
    parts = get_args(kind) if get_origin(kind) in ARRAYS else ()
    return [each for part in parts if part is not ... for each in members(part)]


def is_model(kind: Any) -> bool:
    """Whether a type is a pydantic model or a dataclass."""
    is_dataclass = isinstance(kind, type) and dataclasses.is_dataclass(kind)
    return is_dataclass or hasattr(kind, "model_fields")


def stored_kinds(kind: Any) -> dict[str, Any]:
    """The field types of a pydantic model or a dataclass, by their names in a document."""
    if hasattr(kind, "model_fields"):
        declared = kind.model_fields.items()
        return {it.serialization_alias or name: it.annotation for name, it in declared}
    return dataclass_kinds(kind)[0] if is_model(kind) else {}


def hidden_names(kind: Any) -> set[str]:
    """The fields that a pydantic model reads but never writes, by their names in a document."""
    declared = getattr(kind, "model_fields", {}).items()
    return {it.serialization_alias or name for name, it in declared if it.exclude}


def class_of(value: Any) -> Any:
    """The class of a value. For pydantic, `Box[int]` is another class than `Box`, but not here."""
    return getattr(value, "__pydantic_generic_metadata__", {}).get("origin") or type(value)


def stored_names(value: Any) -> dict[str, str] | None:
    """The attributes of a pydantic model or a dataclass, each with its name in a document."""
    if hasattr(type(value), "model_dump"):
        declared = type(value).model_fields.items()
        names = {name: it.serialization_alias or name for name, it in declared}
        return {**names, **{name: name for name in value.model_extra or ()}}
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {each.name: each.name for each in dataclasses.fields(value)}
    return None


def stored_paths(model: Any) -> list[str] | None:
    """Returns the dotted paths of the fields that a model stores; `None` if it can store others."""
    return list(_paths(model, ())) if _has_fixed_names(model) else None


def _has_fixed_names(kind: Any) -> bool:
    if not hasattr(kind, "model_fields"):
        return is_model(kind)
    is_open = kind.model_config.get("extra") == "allow" or kind.__pydantic_root_model__
    return not is_open and not kind.__pydantic_decorators__.model_serializers


def _paths(model: Any, parents: tuple[Any, ...]) -> Iterator[str]:
    """Returns the paths of a model. A field whose own fields are not certain ends its path."""
    parents = (*parents, model)
    hidden = hidden_names(model)
    for name, kind in stored_kinds(model).items():
        if name in hidden:
            continue
        kinds = _value_kinds(kind)
        is_known = all(_has_fixed_names(each) and each not in parents for each in kinds)
        inner = is_known and not _has_serializers(model)
        paths = [path for each in kinds for path in _paths(each, parents)] if inner else []
        yield from [f"{name}.{path}" for path in paths] or [name]


def _has_serializers(model: Any) -> bool:
    """Whether functions of a pydantic model can write its fields in another form."""
    if not hasattr(model, "model_fields"):
        return False
    marks = [mark for field in model.model_fields.values() for mark in field.metadata]
    has_marks = any(hasattr(mark, "when_used") for mark in marks)
    return has_marks or bool(model.__pydantic_decorators__.field_serializers)


def _value_kinds(kind: Any) -> list[Any]:
    """Returns the types that a path reaches in a field. A path leads through an array."""
    return [item for each in members(kind) for item in item_kinds(each) or [each]]


def stored_path(model: Any, path: str) -> str:
    """Replaces the attributes in a dotted path by the aliases under which they are stored."""
    kinds = [model]
    names = []
    for name in path.split("."):
        if not any(name in stored_kinds(kind) for kind in kinds):
            declared = (getattr(kind, "model_fields", {}).get(name) for kind in kinds)
            name = next((it.serialization_alias for it in declared if it is not None), name)
        names.append(name)
        inner = [stored_kinds(kind)[name] for kind in kinds if name in stored_kinds(kind)]
        kinds = [each for kind in inner for each in _value_kinds(kind)]
    return ".".join(names)


def index_field(model: Any, field: str) -> str:
    """Like `stored_path`, for a field of an index."""
    found = _INDEX_FIELD.fullmatch(field)
    return field if found is None else found[1] + stored_path(model, found[2]) + found[3]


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


def _warn_of_alias(model: Any, path: str) -> None:
    if message := _alias_advice(model, path):
        warn(message, path, 0, False)


@functools.lru_cache(maxsize=1024)
def _alias_advice(model: Any, path: str) -> str | None:
    for name, alias in zip(path.split("."), stored_path(model, path).split("."), strict=False):
        if name != alias:
            advice = f"use this name in place of it in {path!r}"
            return f"the model stores {name!r} as {alias!r}; {advice}"
    return None


def check_sort_key(model: type[Any] | None, key: str) -> None:
    """Warns if a key of a sort names a field that the model stores under another name."""
    if model is not None and isinstance(key, str):
        _warn_of_alias(model, key.removeprefix("-"))

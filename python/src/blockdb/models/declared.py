"""Limits stored fields to those that a model declares, where the model cannot read them.

This is for a record that the model refuses, and for one whose fields a query has chosen.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Annotated, Any, Literal, NewType, Union, get_args, get_origin, get_type_hints

from blockdb.models.building import ARRAYS
from blockdb.models.naming import hidden_names, is_model, stored_kinds

_CODE = object()
"""Annotates the type of a field that a method of its class can convert."""

_QUALIFIERS = ("Required", "NotRequired", "ReadOnly", "Final")


def declared(
    model: Any,
    stored: dict[str, Any],
    *,
    is_refused: bool,
    mask: Callable[[str], str] | None = None,
) -> dict[str, Any]:
    """Copies stored fields without those that the model lacks or hides.

    `mask` replaces each text that would pass through the user's code, and each secret. Without
    it, secrets are left out.
    """

    def shown(given: list[Any], value: Any, has_code: bool) -> Any:
        layers = [layer for kind in given for layer in _layers(kind)]
        has_code = has_code or any(map(_is_code, layers))
        kinds = [kind for kind in layers if not _wrapped(kind)]
        items = [each for kind in kinds for each in _item_kinds(kind)]
        entries = [each for kind in kinds for each in _entry_kinds(kind)]
        if not isinstance(value, (list, dict)):
            if mask is None or not isinstance(value, str):
                return value
            # An earlier version can have had one text in place of a list of them.
            return mask(value) if has_code or _holds_code(given) else value
        if isinstance(value, list):
            # An earlier version can have had a list in place of one object or of a dict.
            return [shown(items or entries or kinds, each, has_code) for each in value]
        if models := [kind for kind in kinds if _has_fields(kind)]:
            fields = _fields(models, with_secrets=mask is not None)
            names = [name for name in value if name in fields]
            return {name: shown(fields[name], value[name], has_code) for name in names}
        if items and not entries and not any(map(_is_open, kinds)):
            # It can also have had one object in place of a list. A list can be of its own type.
            inner = [each for each in items if each not in given]
            return shown(inner, value, has_code)
        if not entries:
            is_open = not is_refused or any(map(_is_open, kinds))
            return {name: shown([Any], it, has_code) for name, it in value.items() if is_open}
        # An earlier version can have had one object in place of a dict of objects.
        names = [name for name, each in value.items() if _fits(entries, each)]
        return {name: shown(entries, value[name], has_code) for name in names}

    result: dict[str, Any] = shown([model], stored, False)
    return result


def _holds_code(given: list[Any]) -> bool:
    """Whether types have the user's code, also for their items or entries on any level."""
    kinds = list(given)
    for kind in kinds:
        inner = _wrapped(kind) or _item_kinds(kind) + _entry_kinds(kind)
        kinds += [each for each in inner if each not in kinds]
    return any(map(_is_code, kinds))


def _wrapped(kind: Any) -> list[Any]:
    """Returns the types for which a union, an annotation or an alias stands."""
    origin = get_origin(kind)
    if isinstance(kind, NewType):
        return [kind.__supertype__]
    if origin is Union:
        return list(get_args(kind))
    if origin is Annotated or getattr(origin, "_name", None) in _QUALIFIERS:
        return [get_args(kind)[0]]
    if getattr(kind, "__pydantic_root_model__", False):
        return _fields([kind], with_secrets=True)["root"]
    if is_model(origin):
        return [origin]
    if hasattr(kind, "__value__"):
        # An alias from a `type` statement. Its parameters can have annotations too.
        return [kind.__value__, *get_args(kind)]
    return []


def _layers(kind: Any) -> Iterator[Any]:
    yield kind
    for each in _wrapped(kind):
        yield from _layers(each)


def _item_kinds(kind: Any) -> list[Any]:
    is_array = (get_origin(kind) or kind) in list(ARRAYS)
    return [each for each in get_args(kind) or [Any] if each is not ...] if is_array else []


def _entry_kinds(kind: Any) -> list[Any]:
    origin = get_origin(kind) or kind
    is_map = isinstance(origin, type) and issubclass(origin, Mapping) and not _has_fields(kind)
    return list(get_args(kind)[-1:] or [Any]) if is_map else []


def _has_fields(kind: Any) -> bool:
    return is_model(kind) or hasattr(kind, "__required_keys__")


def _is_open(kind: Any) -> bool:
    """Whether a type says nothing about its values, as `Any` and a type variable do."""
    origin = get_origin(kind) or kind
    return kind is Any or kind is object or not (isinstance(origin, type) or origin is Literal)


def _fits(given: list[Any], value: Any) -> bool:
    """Whether a value can be an entry of a dict. A plain value cannot stand for an object."""
    if value is None or isinstance(value, (dict, list)):
        return True
    kinds = [it for kind in given for it in _layers(kind) if not _wrapped(it)]
    nested = [it for it in kinds if _has_fields(it) or _item_kinds(it) or _entry_kinds(it)]
    return any(it not in nested and it is not type(None) for it in kinds)


def _fields(models: list[Any], *, with_secrets: bool) -> dict[str, list[Any]]:
    """Returns the visible fields of classes by their stored names, with their annotated types."""
    found: dict[str, list[Any]] = {}
    for model in models:
        if hasattr(model, "model_fields"):
            described = model.model_fields.items()
            own = [(n, it.serialization_alias or n, it.rebuild_annotation()) for n, it in described]
        else:
            hints = get_type_hints(model, include_extras=True)
            names = stored_kinds(model) if is_model(model) else hints
            own = [(name, name, hints[name]) for name in names]
        for attribute, name, kind in own:
            is_decorated = not {attribute, "*"}.isdisjoint(_decorated_fields(model))
            found.setdefault(name, []).append(Annotated[kind, _CODE] if is_decorated else kind)
    hidden = {name for model in models for name in hidden_names(model)}
    if not with_secrets:
        layers = [(name, it) for name in found for kind in found[name] for it in _layers(kind)]
        hidden |= {name for name, kind in layers if _has_secret(kind)}
    return {name: kinds for name, kinds in found.items() if name not in hidden}


def _decorated_fields(model: Any) -> set[str]:
    """Returns the attributes that methods of a class can convert. `*` stands for all."""
    hooks = [getattr(model, name, None) for name in ("__post_init__", "model_post_init")]
    if any(map(_is_users, hooks)) or getattr(model, "__pydantic_custom_init__", False):
        return {"*"}
    if (found := getattr(model, "__pydantic_decorators__", None)) is None:
        return set()
    if found.model_validators or found.model_serializers or found.root_validators:
        return {"*"}
    groups = (found.field_validators, found.field_serializers, found.validators)
    return {name for group in groups for each in group.values() for name in each.info.fields}


def _is_code(kind: Any) -> bool:
    """Whether a type is a secret, or has a validator or a serializer of the user."""
    if get_origin(kind) is Annotated:
        marks = get_args(kind)[1:]
        return any(it is _CODE or hasattr(it, "func") or _has_own_schema(it) for it in marks)
    return hasattr(kind, "get_secret_value") or _has_own_schema(kind)


def _has_own_schema(kind: Any) -> bool:
    return _is_users(getattr(kind, "__get_pydantic_core_schema__", None))


def _is_users(method: Any) -> bool:
    return method is not None and not getattr(method, "__module__", "").startswith("pydantic.")


def _has_secret(kind: Any) -> bool:
    """Whether a type is a secret of pydantic, or a container of secrets."""
    return hasattr(kind, "get_secret_value") or any(map(_has_secret, get_args(kind)))

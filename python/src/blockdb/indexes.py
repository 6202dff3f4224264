"""The indexes that a program declares, and their form for the engine."""

from collections.abc import Mapping, Sequence
from typing import Any, Required, TypedDict

from blockdb._native import flag, split_fields, text, texts
from blockdb.errors import InvalidArgument
from blockdb.models.naming import index_field
from blockdb.records import names


class Index(TypedDict, total=False):
    """The fields of an index with its options, as `Collection.create_index` takes them."""

    fields: Required[str | Sequence[str]]
    unique: bool
    sparse: bool
    background: bool


type Indexes = Mapping[str, str | Sequence[str] | Index]
"""The fields of indexes, alone or with options, by the names of the indexes."""


def stored_fields(model: type[Any] | None, fields: str | Sequence[str]) -> list[str]:
    """Returns the fields of an index, with the names under which the model stores them."""
    listed = split_fields(fields) if isinstance(fields, str) else names("fields", fields)
    return [index_field(model, field) for field in texts("fields", listed)]


def declarations(model: type[Any] | None, indexes: Indexes | None) -> list[dict[str, Any]]:
    """Converts the argument `indexes` of `create_collection`."""
    if indexes is None:
        return []
    if not isinstance(indexes, Mapping):
        raise InvalidArgument(
            f'indexes must be a dict, got {type(indexes).__name__}; write {{"by_user": "user"}}'
        )
    return [_declaration(model, text("indexes", name), index) for name, index in indexes.items()]


def _declaration(model: type[Any] | None, name: str, index: Any) -> dict[str, Any]:
    options = dict(index) if isinstance(index, Mapping) else {"fields": index}
    if "fields" not in options or not options.keys() <= Index.__annotations__.keys():
        raise InvalidArgument(
            f"index {name!r} has the options {list(options)}; it needs fields, and can have "
            "unique, sparse and background"
        )
    fields = stored_fields(model, options.pop("fields"))
    flags = {option: flag(option, value) for option, value in options.items()}
    return {"name": name, "fields": fields, **flags}

"""The types of the operations of `Database.run`, for type checkers."""

from collections.abc import Mapping
from decimal import Decimal
from typing import Any, Literal, NotRequired, TypedDict

from blockdb._types import Key


class Insert(TypedDict):
    """Inserts a document under a new key."""

    op: Literal["insert"]
    collection: str
    key: NotRequired[Key]
    document: Any


class Put(TypedDict):
    """Appends the next revision of a key."""

    op: Literal["put"]
    collection: str
    key: Key
    document: Any
    expect: NotRequired[int]


class Update(TypedDict):
    """Appends the newest revision of a key with some fields changed. Each name is a path."""

    op: Literal["update"]
    collection: str
    key: Key
    add: NotRequired[Mapping[str, int | float | Decimal | str]]
    """Amounts to add exactly. Each field must already have a number or a decimal text."""
    set: NotRequired[Mapping[str, Any]]
    expect: NotRequired[int]


class Get(TypedDict):
    """Reads the newest revision of a key."""

    op: Literal["get"]
    collection: str
    key: Key


type Operation = Insert | Put | Update | Get
"""An item of the list for `Database.run`. Annotate the list with it to have its fields checked."""

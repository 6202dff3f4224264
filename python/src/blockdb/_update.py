"""The document that the function of `update` gets, and the document that is written after it."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextvars import ContextVar
from typing import Any, Generic, TypeVar

from blockdb import results
from blockdb._calls import then
from blockdb._native import Record, Transaction, as_stored
from blockdb._types import D, Key
from blockdb.errors import InvalidArgument
from blockdb.models import before_update
from blockdb.models.building import Reader
from blockdb.models.conversion import as_text
from blockdb.models.naming import stored_names
from blockdb.models.unchanged import UnchangedValues
from blockdb.models.unknown import UnknownFields
from blockdb.models.writing import refuse_part

_T = TypeVar("_T")

_updating: ContextVar[RunningUpdates | None] = ContextVar("blockdb_updating", default=None)
"""Set in an awaited update, and in the tasks that its function starts."""


class RunningUpdates:
    """The keys that one transaction is updating. Its locks do not separate its own calls."""

    def __init__(self) -> None:
        self._calls: dict[tuple[str, str], object] = {}
        self._turns: dict[tuple[str, str], asyncio.Lock] = {}

    @contextlib.asynccontextmanager
    async def in_turn(self, collection: str, key: Key) -> AsyncIterator[None]:
        """Surrounds an awaited update, which begins after the earlier ones of its key."""
        turn = self._turns.setdefault((collection, str(as_text(key))), asyncio.Lock())
        # An update within the function of another one could wait for itself.
        async with contextlib.nullcontext() if _updating.get() is self else turn:
            outer = _updating.set(self)
            try:
                with self.only(collection, key):
                    yield
            finally:
                _updating.reset(outer)

    @contextlib.contextmanager
    def only(self, collection: str, key: Key) -> Iterator[None]:
        """Surrounds an update. Refuses it if another one has read the key and not yet written."""
        place, call = (collection, str(as_text(key))), object()
        if self._calls.setdefault(place, call) is not call:
            raise InvalidArgument(
                f"the transaction is already updating {key!r} in {collection!r}, so one of the "
                "changes would be lost; run the updates of a key one after the other"
            )
        try:
            yield
        finally:
            del self._calls[place]


class Update(Generic[D]):
    """One attempt of an update."""

    def __init__(
        self, found: Record[D] | None, default: D | None, key: Key, name: str, read: Reader | None
    ) -> None:
        stored = None if found is None else found.document
        self.document: Any = before_update(stored, default, key, name)
        """The argument of the function, which may change it."""
        self._before = _parts(self.document)
        self._read = read
        self._name = name
        self._unknown: UnknownFields | None = None
        self._unchanged: UnchangedValues | None = None
        if read is not None and found is not None:
            self._unknown = UnknownFields(read, self.document, found.stored)
            self._unchanged = UnchangedValues(read, self.document, found.stored)
        self.needs_schema = bool(self._unknown) and found is not None and found.schema is None
        """Whether the caller must call `look_up_schema`, because the record does not name one."""

    def look_up_schema(self, transaction: Transaction) -> None:
        """Drops the unknown fields unless the collection has a schema.

        With a schema, they belong to another version of the model.
        """

        def decide(answer: str) -> None:
            if results.read(results.CollectionInfo, answer).schema is None:
                self._unknown = None

        return then(transaction.describe(self._name), decide)

    def call(self, function: Callable[[D], _T]) -> _T:
        """Calls the function. pymongo takes a dict such as `{"$set": …}` in its place."""
        if not callable(function):
            raise InvalidArgument(
                f"update needs a function, got {type(function).__name__}; "
                'write lambda it: {**it, "n": 1}'
            )
        return function(self.document)

    def result(self, returned: Any) -> Any:
        """Returns the fields to store, given what the function has returned.

        The model has checked them, so the write needs none.
        """
        refuse_part(returned)
        document = self._changed(returned)
        if self._read is None:
            return document
        written = as_stored(document, self._read)
        if self._unknown is not None:
            self._unknown.add_to(written, document)
        return written if self._unchanged is None else self._unchanged.put_into(written, document)

    def _changed(self, returned: Any) -> Any:
        if returned is None or returned is self.document:
            return self.document
        if inspect.iscoroutine(returned):
            returned.close()
            raise InvalidArgument("update cannot wait for an async function; use blockdb.aio")
        # `lambda it: it.pop("address")` returns a part by accident.
        if any(returned is part for part in self._before + _parts(self.document)):
            raise InvalidArgument(
                "the function of update returned a part of its argument, which would replace the "
                "whole document; return None if it has changed its argument, or a copy of the part"
            )
        return returned


def _parts(document: object) -> list[Any]:
    """Returns a document and its values at all levels."""
    parts: list[Any] = [document]
    seen = set()
    for each in parts:
        if isinstance(each, (str, int, float)) or id(each) in seen:
            continue
        seen.add(id(each))
        if isinstance(each, (Mapping, list, tuple)):
            parts += each.values() if isinstance(each, Mapping) else each
        else:
            parts += [getattr(each, name) for name in stored_names(each) or ()]
    return parts

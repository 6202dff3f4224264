"""The document that the function of `update` gets, and the document that is written after it."""

import contextlib
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextvars import ContextVar
from types import CoroutineType
from typing import Any
lazy import asyncio

from blockdb._native import Record, Transaction, as_stored
from blockdb._types import Key
from blockdb.errors import InvalidArgument
from blockdb.models import before_update
from blockdb.models.building import Reader
from blockdb.models.conversion import as_text
from blockdb.models.merging import Original
from blockdb.models.naming import stored_names
from blockdb.models.writing import refuse_part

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


class Update[D = dict[str, Any]]:
    """One run of the function of an update."""

    def __init__(
        self, found: Record[D] | None, default: D | None, key: Key, name: str, read: Reader | None
    ) -> None:
        stored = None if found is None else found.document
        self.document: Any = before_update(stored, default, key, name)
        """The argument of the function, which may change it."""
        self._before = _parts(self.document)
        self._read = read
        self._key, self._name = key, name
        self._original: Original | None = None
        if read is not None and found is not None:
            self._original = Original(read, self.document, found.stored)

    def call[T](self, function: Callable[[D], T]) -> T:
        """Calls the function. pymongo takes a dict such as `{"$set": …}` in its place."""
        if not callable(function):
            raise InvalidArgument(
                f"update needs a function, got {type(function).__name__}; "
                'write lambda it: {**it, "n": 1}'
            )
        return function(self.document)

    def write(self, transaction: Transaction, returned: Any) -> str:
        """Writes the next revision, given what the function has returned. Returns the key."""
        refuse_part(returned)
        document = self._changed(returned)
        if self._original is None:
            return transaction.put(self._name, self._key, document, None, self._read)
        change = self._original.change_to(document, as_stored(document, self._read))
        return transaction.put_change(self._name, self._key, *change)

    def _changed(self, returned: Any) -> Any:
        if returned is None or returned is self.document:
            return self.document
        if isinstance(returned, CoroutineType):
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

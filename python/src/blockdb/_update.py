"""The document that the function of `update` gets, and the document that is written after it."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import dataclasses
import inspect
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextvars import ContextVar
from typing import Any, Generic, TypeVar

from blockdb._native import Record
from blockdb._types import D
from blockdb.errors import InvalidArgument
from blockdb.models import before_update

_T = TypeVar("_T")

_updating: ContextVar[RunningUpdates | None] = ContextVar("blockdb_updating", default=None)
"""Set in an awaited update, and in the tasks that its function starts."""


def refuse_unfinished(result: object, call: str) -> None:
    """Refuses a result whose code has not run yet, such as a coroutine or a generator."""
    if inspect.isawaitable(result) or inspect.isasyncgen(result):
        advice = "await it, in an async function with blockdb.aio"
    elif inspect.isgenerator(result):
        advice = "return a list"
    else:
        return
    if inspect.iscoroutine(result):
        result.close()
    raise InvalidArgument(
        f"the function of {call} returned a {type(result).__name__}, whose code would run "
        f"after the commit; {advice}"
    )


class RunningUpdates:
    """The keys that one transaction is updating. Its locks do not separate its own calls."""

    def __init__(self) -> None:
        self._calls: dict[tuple[str, str], object] = {}
        self._turns: dict[tuple[str, str], asyncio.Lock] = {}

    @contextlib.asynccontextmanager
    async def in_turn(self, collection: str, key: str) -> AsyncIterator[None]:
        """Surrounds an awaited update, which begins after the earlier ones of its key."""
        turn = self._turns.setdefault((collection, str(key)), asyncio.Lock())
        # An update within the function of another one could wait for itself.
        async with contextlib.nullcontext() if _updating.get() is self else turn:
            outer = _updating.set(self)
            try:
                with self.only(collection, key):
                    yield
            finally:
                _updating.reset(outer)

    @contextlib.contextmanager
    def only(self, collection: str, key: str) -> Iterator[None]:
        """Surrounds an update. Refuses it if another one has read the key and not yet written."""
        place, call = (collection, str(key)), object()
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

    def __init__(self, found: Record[D] | None, default: D | None, key: str, name: str) -> None:
        stored = None if found is None else found.document
        self.document: Any = before_update(stored, default, key, name)
        """The argument of the function, which may change it."""
        self._before = copy.deepcopy(self.document)

    def call(self, function: Callable[[D], _T]) -> _T:
        """Calls the function. pymongo takes a dict such as `{"$set": …}` in its place."""
        if not callable(function):
            raise InvalidArgument(
                f"update needs a function, got {type(function).__name__}; "
                'write lambda it: {**it, "n": 1}'
            )
        return function(self.document)

    def result(self, returned: Any) -> Any:
        """Returns the document to write, given what the function has returned."""
        if returned is None or returned is self.document:
            return self.document
        refuse_unfinished(returned, "update")
        if self.document != self._before and not self._is_copy(returned):
            raise InvalidArgument(
                "the function of update changed its argument and returned another object, which "
                "would replace the whole document; return the argument or None"
            )
        if isinstance(returned, Mapping) and any(
            returned is each for each in _fields(self.document).values()
        ):
            raise InvalidArgument(
                "the function of update returned a field of its argument, which would replace the "
                "whole document; return the argument or None, or a copy of the field"
            )
        return returned

    def _is_copy(self, returned: Any) -> bool:
        """Whether a result has all fields of the argument, and is not the value of a field."""
        before, after = _fields(self._before), _fields(self.document)
        is_part = returned in [*before.values(), *after.values()]
        return not is_part and after.keys() <= _fields(returned).keys()


def _fields(document: Any) -> Mapping[str, Any]:
    if isinstance(document, Mapping):
        return document
    if dataclasses.is_dataclass(document):
        return {each.name: getattr(document, each.name) for each in dataclasses.fields(document)}
    return getattr(document, "__dict__", {})

"""The document that the function of `update` gets, and the document that is written after it."""

import asyncio
import contextlib
import copy
import inspect
import re
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextvars import ContextVar
from typing import Any

from blockdb import results
from blockdb._calls import then
from blockdb._native import Record, Transaction, as_stored
from blockdb._types import Key
from blockdb.errors import Error, InvalidArgument, SchemaViolation
from blockdb.models import before_update
from blockdb.models.building import Reader
from blockdb.models.conversion import as_text
from blockdb.models.naming import stored_names
from blockdb.models.unchanged import Kept, UnchangedValues, with_kept
from blockdb.models.unknown import UnknownFields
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


_REFUSALS = (SchemaViolation,)
"""The errors after which a kept value is given up. A transaction continues after them."""

_SUSPECTS_MAX = 16
"""How many kept values a refused update leaves out one by one. Each costs a write."""


class Attempt:
    """Surrounds a write of `fields`, and notes an error after which another write is tried."""

    def __init__(self, fields: Any, tolerated: tuple[type[Error], ...]) -> None:
        self.fields = fields
        self.refusal: Error | None = None
        self._tolerated = tolerated

    def __enter__(self) -> Any:
        return self.fields

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        self.refusal = error if isinstance(error, self._tolerated) else None
        return self.refusal is not None


def _reduced(kept: Kept, refusal: Error) -> Iterator[Kept]:
    """Yields the kept values without each suspect, and then without all suspects.

    An error can name a whole object, or nothing, although only one value is its cause.
    """
    named = [_dotted(each.path) for each in refusal.errors]

    def is_named(path: tuple[Any, ...]) -> bool:
        own = _dotted(".".join(map(str, path)))
        return any(own.startswith(each) or each.startswith(own) for each in named)

    suspects = list(filter(is_named, kept)) or list(kept)
    for dropped in [*({path} for path in suspects[:_SUSPECTS_MAX]), set(suspects)]:
        if rest := {path: each for path, each in kept.items() if path not in dropped}:
            yield rest


def _dotted(path: str) -> str:
    """Writes the path of an error with dots only, as in `lines.0.count.`."""
    return re.sub(r"[./\[\]\\]+", ".", f"{path}.").lstrip(".")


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

    def call[T](self, function: Callable[[D], T]) -> T:
        """Calls the function. pymongo takes a dict such as `{"$set": …}` in its place."""
        if not callable(function):
            raise InvalidArgument(
                f"update needs a function, got {type(function).__name__}; "
                'write lambda it: {**it, "n": 1}'
            )
        return function(self.document)

    def attempts(self, returned: Any) -> Iterator[Attempt]:
        """Yields the writes to try, given what the function has returned.

        The schema can refuse a kept value, for example if it relates this value to a changed
        one. The next attempt then has the model's value. The model has checked each attempt.
        """
        refuse_part(returned)
        document = self._changed(returned)
        written = document if self._read is None else as_stored(document, self._read)
        whole = written
        if self._unknown:
            whole = copy.deepcopy(written)
            self._unknown.add_to(whole, document)
        if self._unchanged is not None:
            kept = self._unchanged.find(document, written, whole)
            if kept:
                yield (attempt := Attempt(with_kept(whole, kept), _REFUSALS))
                if attempt.refusal is None:
                    return
                for fewer in _reduced(kept, attempt.refusal):
                    harmless = self._unchanged.harmless(fewer, document, whole)
                    yield (attempt := Attempt(with_kept(whole, harmless), _REFUSALS))
                    if attempt.refusal is None:
                        return
        yield Attempt(whole, ())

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

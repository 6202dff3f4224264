"""Transactions with awaitable methods."""

import asyncio
import functools
import inspect
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, cast, overload

import blockdb
from blockdb import results
from blockdb._calls import awaited, enter, leave, start
from blockdb._lazy import read_ahead_async
from blockdb._native import Record
from blockdb._types import Key
from blockdb._unfinished import refuse_unfinished, values_in
from blockdb._update import Update
from blockdb.aio.records import Query, Records, TransactionFind, TransactionScan
from blockdb.errors import InvalidArgument
from blockdb.filters import Filter
from blockdb.transaction import WRITTEN, Handle, Item, StatementEnd, keyed


def _noted[Method: Callable[..., Coroutine[Any, Any, Any]]](method: Method) -> Method:
    """Notes each call of a method, so that the commit can see whether it has been awaited."""

    @functools.wraps(method)
    def call(self: Any, /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        while self._calls and _has_ended(self._calls[-1]):
            self._calls.pop()
        started = method(self, *args, **kwargs)
        self._calls.append(started)
        return started

    return cast(Method, call)


def _has_ended(call: Coroutine[Any, Any, Any]) -> bool:
    return inspect.getcoroutinestate(call) == inspect.CORO_CLOSED


class TransactionCollection[D = dict[str, Any]]:
    """Like `blockdb.TransactionCollection`, with awaitable methods."""

    def __init__(
        self, twin: blockdb.TransactionCollection[D], calls: list[Coroutine[Any, Any, Any]]
    ) -> None:
        self._twin = twin
        self._calls = calls
        self.name = twin.name

    count = _noted(awaited(blockdb.TransactionCollection.count))
    aggregate = _noted(awaited(blockdb.TransactionCollection.aggregate))

    @overload
    async def insert(
        self: TransactionCollection[dict[str, Any]],
        document: Mapping[str, Any],
        key: Key | None = ...,
    ) -> str: ...

    @overload
    async def insert(self, document: D | Record[Any], key: Key | None = ...) -> str: ...

    @_noted
    async def insert(self, document: Any, key: Key | None = None) -> str:
        """`blockdb.TransactionCollection.insert`"""
        return await start(self._twin.insert, document, key)

    @overload
    async def put(
        self: TransactionCollection[dict[str, Any]],
        key: Key,
        document: Mapping[str, Any],
        expect: int | None = ...,
    ) -> str: ...

    @overload
    async def put(self, key: Key, document: D | Record[Any], expect: int | None = ...) -> str: ...

    @_noted
    async def put(self, key: Key, document: Any, expect: int | None = None) -> str:
        """`blockdb.TransactionCollection.put`"""
        return await start(self._twin.put, key, document, expect)

    @overload
    async def insert_many(
        self: TransactionCollection[dict[str, Any]], items: Iterable[Item[Mapping[str, Any]]]
    ) -> list[str]: ...

    @overload
    async def insert_many(self, items: Iterable[Item[D]]) -> list[str]: ...

    @_noted
    async def insert_many(self, items: Iterable[Any]) -> list[str]:
        """`blockdb.TransactionCollection.insert_many`"""
        keys: list[str] = []
        try:
            for key, document in map(keyed, items):
                keys.append(await start(self._twin.insert, document, key))
        except BaseException as error:
            error.add_note(WRITTEN.format(len(keys)))
            raise
        return keys

    @_noted
    async def update(
        self,
        key: Key,
        function: Callable[[D], D | None | Awaitable[D | None]],
        default: D | None = None,
    ) -> str:
        """`blockdb.TransactionCollection.update`. The function may be asynchronous."""
        async with self._twin._updates.in_turn(self.name, key):
            found = await self.get(key, for_update=True)
            update = Update(found, default, key, self.name, self._twin._model)
            changed = update.call(function)
            changed = await changed if isinstance(changed, Awaitable) else changed
            return await start(update.write, self._twin._native, changed)

    @_noted
    async def get_or_insert(self, key: Key, document: D | Record[Any]) -> Record[D]:
        """`blockdb.TransactionCollection.get_or_insert`"""
        found = await self.get(key, for_update=True)
        if found is None:
            found = await self.get(await start(self._twin.insert, document, key))
            assert found is not None
        return found

    @_noted
    async def get(self, key: Key, *, for_update: bool = False) -> Record[D] | None:
        """`blockdb.TransactionCollection.get`"""
        return await start(self._twin.get, key, for_update=for_update)

    @_noted
    async def find_one(self, filter: Filter, *, sort: str | Sequence[str] = ()) -> Record[D] | None:
        """`blockdb.TransactionCollection.find_one`"""
        return await self.find(filter, sort=sort).first()

    def scan(
        self,
        *,
        prefix: str | None = None,
        start: str | None = None,
        end: str | None = None,
        limit: int | None = None,
        reverse: bool = False,
    ) -> Records[D]:
        """`blockdb.TransactionCollection.scan`"""
        twin = self._twin.scan(prefix=prefix, start=start, end=end, limit=limit, reverse=reverse)
        return TransactionScan(twin)

    @overload
    def find(
        self,
        filter: Filter | None = ...,
        *,
        sort: str | Sequence[str] = ...,
        skip: int = ...,
        limit: int | None = ...,
    ) -> Query[D]: ...

    @overload
    def find(
        self,
        filter: Filter | None = ...,
        *,
        sort: str | Sequence[str] = ...,
        fields: str | Sequence[str],
        skip: int = ...,
        limit: int | None = ...,
    ) -> Query[dict[str, Any]]: ...

    def find(
        self,
        filter: Filter | None = None,
        *,
        sort: str | Sequence[str] = (),
        fields: str | Sequence[str] = (),
        skip: int = 0,
        limit: int | None = None,
    ) -> Query[Any]:
        """`blockdb.TransactionCollection.find`"""
        twin = self._twin.find(filter, sort=sort, fields=fields, skip=skip, limit=limit)
        return TransactionFind(twin)


class Transaction:
    """Like `blockdb.Transaction`, with awaitable methods."""

    def __init__(self, twin: blockdb.Transaction) -> None:
        self._twin = twin
        self._calls: list[Coroutine[Any, Any, Any]] = []
        self.id = twin.id

    @property
    def state(self) -> str:
        """`active`, `committed` or `rolled_back`."""
        return self._twin.state

    @property
    def committed(self) -> results.CommitInfo | None:
        """The result of the commit; `None` before the commit."""
        return self._twin.committed

    @overload
    def collection(self, name: str = ..., model: None = None) -> TransactionCollection: ...

    @overload
    def collection[D](self, name: str, model: type[D]) -> TransactionCollection[D]: ...

    @overload
    def collection[D](self, name: Handle[D]) -> TransactionCollection[D]: ...

    def collection(self, name: Any = "default", model: Any = None) -> TransactionCollection[Any]:
        """`blockdb.Transaction.collection`"""
        return TransactionCollection(self._twin.collection(name, model), self._calls)

    @overload
    def __getitem__(self, name: str) -> TransactionCollection: ...

    @overload
    def __getitem__[D](self, name: Handle[D]) -> TransactionCollection[D]: ...

    def __getitem__(self, name: Any) -> TransactionCollection[Any]:
        return self.collection(name)

    async def again(self) -> Transaction:
        """`blockdb.Transaction.again`"""
        return Transaction(await start(self._twin.again))

    async def retry(self, error: Exception) -> Transaction | None:
        """`blockdb.Transaction.retry`"""
        twin = await start(self._twin.retry, error)
        return None if twin is None else Transaction(twin)

    async def commit(self) -> results.CommitInfo:
        """`blockdb.Transaction.commit`. If a call has not been awaited, it rolls back instead."""
        await self._refuse_running_calls()
        return await start(self._twin.commit)

    async def _refuse_running_calls(self) -> None:
        try:
            # A task that was only created makes its first call now.
            await asyncio.sleep(0)
            if not all(map(_has_ended, self._calls)) and self.state == "active":
                raise InvalidArgument(
                    "a call of the transaction has not ended, so nothing was committed; await each "
                    "call of tx, and each task that makes one"
                )
        except BaseException:
            await asyncio.shield(start(self._twin.rollback))
            raise

    rollback = awaited(blockdb.Transaction.rollback)

    @property
    def _open_statements(self) -> int:
        return self._twin._open_statements

    async def __aenter__(self) -> Transaction:
        if self._twin._enter():
            enter(self._twin._native)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, *_: object, is_first: bool = False
    ) -> None:
        if is_outermost := self._twin._leave(is_first):
            leave(self._twin._native)
            if kind is None:
                await self._refuse_running_calls()
        ending = start(self._twin._end, kind, is_outermost)
        # It is missing if the caller has ended the transaction, or an outer statement will.
        if ending is not None:
            # Cancelling the caller must not leave the transaction open.
            await asyncio.shield(ending)

    if not TYPE_CHECKING:
        __aexit__ = StatementEnd(__aexit__)

    def __repr__(self) -> str:
        return repr(self._twin)


class Beginning:
    """A transaction that starts when `async with` is entered."""

    def __init__(self, begin: Callable[[], Awaitable[Transaction]], is_named: bool = False) -> None:
        self._begin = begin
        self._is_named = is_named
        self._is_used = False
        self._transaction: Transaction | None = None

    async def __aenter__(self) -> Transaction:
        # A second block would end with `AlreadyCommitted`, although its own writes are not stored.
        if self._is_named and self._is_used:
            raise InvalidArgument(
                "this transaction has a request_id and was already entered; call db.transaction "
                "for each block"
            )
        self._is_used = True
        self._transaction = await self._begin()
        return await self._transaction.__aenter__()

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        assert self._transaction is not None
        await self._transaction.__aexit__(kind, is_first=True)


async def transact[T](
    begin: Callable[[], Awaitable[Transaction]],
    function: Callable[[Transaction], Awaitable[T]],
) -> T:
    """Runs an async function in a transaction, and again if the transaction was aborted."""
    tx = await begin()
    while True:
        try:
            async with tx:
                result = await function(tx)
                refuse_unfinished(values_in(result))
                await tx._refuse_running_calls()
                result = await read_ahead_async(result, tx._twin._native)
            return result
        except Exception as error:
            following = await tx.retry(error)
            if following is None:
                raise
            tx = following

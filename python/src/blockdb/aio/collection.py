"""Collections with awaitable methods."""

import time
from collections.abc import AsyncIterable, Awaitable, Callable, Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any, Literal, overload

import blockdb
from blockdb import results
from blockdb._calls import awaited, remaining_ms, start
from blockdb._native import Record
from blockdb._types import Key
from blockdb._update import Update
from blockdb.aio._sources import blocking
from blockdb.aio.feeds import Changes, Watch
from blockdb.aio.records import Find, Records
from blockdb.aio.transaction import Transaction, transact
from blockdb.errors import AlreadyCommitted, DuplicateKey
from blockdb.filters import Filter
from blockdb.transaction import Item


class Collection[D = dict[str, Any]]:
    """Like `blockdb.Collection`, with awaitable methods."""

    def __init__(self, twin: blockdb.Collection[D]) -> None:
        self._twin = twin
        self.name, self._kind, self._database = twin.name, twin._kind, twin._database

    diff = awaited(blockdb.Collection.diff)
    diff_revisions = awaited(blockdb.Collection.diff_revisions)
    count = awaited(blockdb.Collection.count)
    aggregate = awaited(blockdb.Collection.aggregate)
    seal = awaited(blockdb.Collection.seal)
    block = awaited(blockdb.Collection.block)
    checkpoint = awaited(blockdb.Collection.checkpoint)
    prove = awaited(blockdb.Collection.prove)
    make_provable = awaited(blockdb.Collection.make_provable)
    prove_find = awaited(blockdb.Collection.prove_find)
    prove_period = awaited(blockdb.Collection.prove_period)
    count_verified = awaited(blockdb.Collection.count_verified)
    consistency = awaited(blockdb.Collection.consistency)
    ask_witnesses = awaited(blockdb.Collection.ask_witnesses)
    verify = awaited(blockdb.Collection.verify)
    verify_against = awaited(blockdb.Collection.verify_against)
    describe = awaited(blockdb.Collection.describe)
    stats = awaited(blockdb.Collection.stats)
    configure = awaited(blockdb.Collection.configure)
    set_schema = awaited(blockdb.Collection.set_schema)
    create_index = awaited(blockdb.Collection.create_index)
    drop_index = awaited(blockdb.Collection.drop_index)
    indexes = awaited(blockdb.Collection.indexes)
    erase = awaited(blockdb.Collection.erase)
    hold = awaited(blockdb.Collection.hold)
    release = awaited(blockdb.Collection.release)
    holds = awaited(blockdb.Collection.holds)
    due = awaited(blockdb.Collection.due)
    export_tlog = awaited(blockdb.Collection.export_tlog)

    @overload
    async def insert(
        self: Collection[dict[str, Any]],
        document: Mapping[str, Any],
        key: Key | None = ...,
        *,
        timeout_ms: int | None = ...,
        request_id: Key | None = ...,
    ) -> Record: ...

    @overload
    async def insert(
        self,
        document: D | Record[Any],
        key: Key | None = ...,
        *,
        timeout_ms: int | None = ...,
        request_id: Key | None = ...,
    ) -> Record[D]: ...

    async def insert(
        self,
        document: Any,
        key: Key | None = None,
        *,
        timeout_ms: int | None = None,
        request_id: Key | None = None,
    ) -> Record[Any]:
        """`blockdb.Collection.insert`"""
        return await start(self._twin._native.insert, document, key, timeout_ms, request_id)

    @overload
    async def put(
        self: Collection[dict[str, Any]],
        key: Key,
        document: Mapping[str, Any],
        expect: int | None = ...,
        *,
        timeout_ms: int | None = ...,
        request_id: Key | None = ...,
    ) -> Record: ...

    @overload
    async def put(
        self,
        key: Key,
        document: D | Record[Any],
        expect: int | None = ...,
        *,
        timeout_ms: int | None = ...,
        request_id: Key | None = ...,
    ) -> Record[D]: ...

    async def put(
        self,
        key: Key,
        document: Any,
        expect: int | None = None,
        *,
        timeout_ms: int | None = None,
        request_id: Key | None = None,
    ) -> Record[Any]:
        """`blockdb.Collection.put`"""
        put = self._twin.put
        return await start(put, key, document, expect, timeout_ms=timeout_ms, request_id=request_id)

    @overload
    async def insert_many(
        self: Collection[dict[str, Any]],
        items: Iterable[Item[Mapping[str, Any]]] | AsyncIterable[Item[Mapping[str, Any]]],
        *,
        batch: int | None = ...,
        on_error: Literal["stop", "skip"] = ...,
    ) -> results.BulkResult: ...

    @overload
    async def insert_many(
        self,
        items: Iterable[Item[D]] | AsyncIterable[Item[D]],
        *,
        batch: int | None = ...,
        on_error: Literal["stop", "skip"] = ...,
    ) -> results.BulkResult: ...

    async def insert_many(
        self,
        items: Iterable[Any] | AsyncIterable[Any],
        *,
        batch: int | None = None,
        on_error: Literal["stop", "skip"] = "stop",
    ) -> results.BulkResult:
        """`blockdb.Collection.insert_many`. The items may come from an asynchronous generator."""
        with blocking(items) as source:
            return await start(
                lambda: self._twin.insert_many(source, batch=batch, on_error=on_error)
            )

    async def get(
        self,
        key: Key,
        revision: int | None = None,
        *,
        as_of: datetime | str | None = None,
        as_of_seq: int | None = None,
        timeout_ms: int | None = None,
    ) -> Record[D] | None:
        """`blockdb.Collection.get`"""
        return await start(
            self._twin.get, key, revision, as_of=as_of, as_of_seq=as_of_seq, timeout_ms=timeout_ms
        )

    async def get_many(self, keys: Sequence[Key]) -> list[Record[D] | None]:
        """`blockdb.Collection.get_many`"""
        return await start(self._twin.get_many, keys)

    async def history(self, key: Key) -> list[Record[D]]:
        """`blockdb.Collection.history`"""
        return await start(self._twin.history, key)

    async def get_verified(self, key: Key, *, timeout_ms: int | None = None) -> Record[D]:
        """`blockdb.Collection.get_verified`"""
        return await start(self._twin.get_verified, key, timeout_ms=timeout_ms)

    async def update(
        self,
        key: Key,
        function: Callable[[D], D | None | Awaitable[D | None]],
        default: D | None = None,
        *,
        timeout_ms: int | None = None,
        request_id: Key | None = None,
        request: object = None,
    ) -> Record[D]:
        """`blockdb.Collection.update`. The function may be asynchronous."""
        twin = self._twin

        async def change(tx: Transaction) -> Record[D]:
            native = tx._twin._native
            found = await start(native.get, twin.name, key, True, twin._model)
            update = Update(found, default, key, twin.name, twin._model)
            changed = update.call(function)
            changed = await changed if isinstance(changed, Awaitable) else changed
            await start(update.write, native, changed)
            return await start(tx._twin._commit_record, twin.name, key, twin._model)

        async def begin() -> Transaction:
            begun = await start(twin._database.begin_update, timeout_ms, request_id, request)
            return Transaction(blockdb.Transaction(begun, twin._database))

        started_s = time.monotonic()
        try:
            return await transact(begin, change)
        except AlreadyCommitted:
            if request_id is None:
                raise
        rest_ms = remaining_ms(timeout_ms, started_s)
        return await start(twin._native.record_of_update, key, rest_ms, request_id, request)

    async def get_or_insert(self, key: Key, document: D | Record[Any]) -> Record[D]:
        """`blockdb.Collection.get_or_insert`"""
        found = await self.get(key)
        if found is not None:
            return found
        try:
            return await start(self._twin._native.insert, document, key, None, None)
        except DuplicateKey:
            found = await self.get(key)
            if found is None:
                raise
            return found

    async def find_one(self, filter: Filter, *, sort: str | Sequence[str] = ()) -> Record[D] | None:
        """`blockdb.Collection.find_one`"""
        return await self.find(filter, sort=sort).first()

    def scan(
        self,
        *,
        prefix: str | None = None,
        start: str | None = None,
        end: str | None = None,
        limit: int | None = None,
        reverse: bool = False,
        as_of: datetime | str | None = None,
        as_of_seq: int | None = None,
    ) -> Records[D]:
        """`blockdb.Collection.scan`"""
        twin = self._twin.scan(
            prefix=prefix,
            start=start,
            end=end,
            limit=limit,
            reverse=reverse,
            as_of=as_of,
            as_of_seq=as_of_seq,
        )
        return Records(twin)

    @overload
    def find(
        self,
        filter: Filter | None = ...,
        *,
        sort: str | Sequence[str] = ...,
        skip: int = ...,
        limit: int | None = ...,
        as_of: datetime | str | None = ...,
        as_of_seq: int | None = ...,
        all_revisions: bool = ...,
    ) -> Find[D]: ...

    @overload
    def find(
        self,
        filter: Filter | None = ...,
        *,
        sort: str | Sequence[str] = ...,
        fields: str | Sequence[str],
        skip: int = ...,
        limit: int | None = ...,
        as_of: datetime | str | None = ...,
        as_of_seq: int | None = ...,
        all_revisions: bool = ...,
    ) -> Find[dict[str, Any]]: ...

    def find(
        self,
        filter: Filter | None = None,
        *,
        sort: str | Sequence[str] = (),
        fields: str | Sequence[str] = (),
        skip: int = 0,
        limit: int | None = None,
        as_of: datetime | str | None = None,
        as_of_seq: int | None = None,
        all_revisions: bool = False,
    ) -> Find[Any]:
        """`blockdb.Collection.find`"""
        twin = self._twin.find(
            filter,
            sort=sort,
            fields=fields,
            skip=skip,
            limit=limit,
            as_of=as_of,
            as_of_seq=as_of_seq,
            all_revisions=all_revisions,
        )
        return Find(twin)

    def changes(
        self,
        after: int | datetime | str | None = None,
        until: int | datetime | str | None = None,
        limit: int | None = None,
        filter: Filter | None = None,
    ) -> Changes[D]:
        """`blockdb.Collection.changes`"""
        return Changes(self._twin.changes(after, until, limit, filter))

    def watch(
        self,
        after: int | datetime | str = "now",
        filter: Filter | None = None,
        *,
        timeout_ms: int | None = None,
    ) -> Watch[D]:
        """`blockdb.Collection.watch`"""
        return Watch(lambda: start(self._twin.watch, after, filter, timeout_ms=timeout_ms))

    def scan_verified(self, after: int | None = None, until: int | None = None) -> Records[D]:
        """`blockdb.Collection.scan_verified`"""
        return Records(self._twin.scan_verified(after, until))

    def find_verified(
        self, filter: Filter, *, history: bool = False, as_of_seq: int | None = None
    ) -> Records[D]:
        """`blockdb.Collection.find_verified`"""
        return Records(self._twin.find_verified(filter, history=history, as_of_seq=as_of_seq))

    def __repr__(self) -> str:
        return repr(self._twin)

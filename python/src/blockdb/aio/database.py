"""Databases with awaitable methods."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Generator, Mapping
from datetime import datetime
from typing import Any, Unpack, overload

import blockdb
from blockdb import results
from blockdb._calls import awaited, start
from blockdb._futures import finish_started
from blockdb._types import Key
from blockdb.aio.collection import Collection
from blockdb.aio.feeds import Changes, Watch
from blockdb.aio.transaction import Beginning, Transaction, transact
from blockdb.filters import Filter
from blockdb.indexes import Indexes
from blockdb.settings import Settings


class Database:
    """Like `blockdb.Database`, with awaitable methods."""

    def __init__(self, twin: blockdb.Database) -> None:
        self._twin = twin

    collections = awaited(blockdb.Database.collections)
    drop_collection = awaited(blockdb.Database.drop_collection)
    erase_subject = awaited(blockdb.Database.erase_subject)
    export_subject = awaited(blockdb.Database.export_subject)
    import_files = awaited(blockdb.Database.import_files)
    preview_import = awaited(blockdb.Database.preview_import)
    export_file = awaited(blockdb.Database.export_file)
    run = awaited(blockdb.Database.run)
    verify = awaited(blockdb.Database.verify)
    verify_published = awaited(blockdb.Database.verify_published)
    stats = awaited(blockdb.Database.stats)
    backup = awaited(blockdb.Database.backup)
    archive = awaited(blockdb.Database.archive)
    expire = awaited(blockdb.Database.expire)
    erasures = awaited(blockdb.Database.erasures)
    encryption = awaited(blockdb.Database.encryption)
    encrypt = awaited(blockdb.Database.encrypt)
    rotate_master_key = awaited(blockdb.Database.rotate_master_key)
    verifier_key = awaited(blockdb.Database.verifier_key)

    @overload
    async def create_collection(
        self,
        name: str,
        model: None = None,
        *,
        schema: Mapping[str, Any] | None = ...,
        indexes: Indexes | None = ...,
        if_not_exists: bool = ...,
        **settings: Unpack[Settings],
    ) -> Collection: ...

    @overload
    async def create_collection[D](
        self,
        name: str,
        model: type[D],
        *,
        schema: Mapping[str, Any] | None = ...,
        indexes: Indexes | None = ...,
        if_not_exists: bool = ...,
        **settings: Unpack[Settings],
    ) -> Collection[D]: ...

    async def create_collection(
        self,
        name: str,
        model: Any = None,
        *,
        schema: Mapping[str, Any] | None = None,
        indexes: Indexes | None = None,
        if_not_exists: bool = False,
        **settings: Unpack[Settings],
    ) -> Collection[Any]:
        """`blockdb.Database.create_collection`"""
        create = self._twin.create_collection
        await start(
            lambda: create(
                name, model, schema=schema, indexes=indexes, if_not_exists=if_not_exists, **settings
            )
        )
        return self.collection(name, model)

    @property
    def recovery(self) -> results.Recovery | None:
        """`blockdb.Database.recovery`"""
        return self._twin.recovery

    @overload
    def collection(self, name: str = ..., model: None = None) -> Collection: ...

    @overload
    def collection[D](self, name: str, model: type[D]) -> Collection[D]: ...

    def collection(self, name: str = "default", model: Any = None) -> Collection[Any]:
        """`blockdb.Database.collection`"""
        return Collection(self._twin.collection(name, model))

    def __getitem__(self, name: str) -> Collection:
        return self.collection(name)

    async def begin(
        self,
        *,
        read_only: bool = False,
        timeout_ms: int | None = None,
        lock_timeout_ms: int = 30_000,
        request_id: Key | None = None,
        request: object = None,
    ) -> Transaction:
        """`blockdb.Database.begin`"""
        twin = await start(
            self._twin.begin,
            read_only=read_only,
            timeout_ms=timeout_ms,
            lock_timeout_ms=lock_timeout_ms,
            request_id=request_id,
            request=request,
        )
        return Transaction(twin)

    @overload
    def transaction(
        self,
        function: None = None,
        *,
        read_only: bool = ...,
        timeout_ms: int | None = ...,
        lock_timeout_ms: int = ...,
        request_id: Key | None = ...,
        request: object = ...,
    ) -> Beginning: ...

    @overload
    def transaction[T](
        self,
        function: Callable[[Transaction], Awaitable[T]],
        *,
        read_only: bool = ...,
        timeout_ms: int | None = ...,
        lock_timeout_ms: int = ...,
        request_id: Key | None = ...,
        request: object = ...,
    ) -> Coroutine[Any, Any, T]: ...

    def transaction[T](
        self,
        function: Callable[[Transaction], Awaitable[T]] | None = None,
        *,
        read_only: bool = False,
        timeout_ms: int | None = None,
        lock_timeout_ms: int = 30_000,
        request_id: Key | None = None,
        request: object = None,
    ) -> Beginning | Coroutine[Any, Any, T]:
        """A transaction for `async with`, or one that runs an async function with retries."""

        def begin() -> Awaitable[Transaction]:
            return self.begin(
                read_only=read_only,
                timeout_ms=timeout_ms,
                lock_timeout_ms=lock_timeout_ms,
                request_id=request_id,
                request=request,
            )

        if function is None:
            return Beginning(begin, is_named=request_id is not None)
        return transact(begin, function)

    def changes(
        self,
        prefix: str = "",
        after: datetime | str | None = None,
        until: datetime | str | None = None,
        limit: int | None = None,
        filter: Filter | None = None,
    ) -> Changes:
        """`blockdb.Database.changes`"""
        return Changes(self._twin.changes(prefix, after, until, limit, filter))

    def watch(
        self,
        prefix: str = "",
        after: datetime | str = "now",
        filter: Filter | None = None,
        *,
        timeout_ms: int | None = None,
    ) -> Watch:
        """`blockdb.Database.watch`"""
        watch = self._twin.watch
        return Watch(lambda: start(watch, prefix, after, filter, timeout_ms=timeout_ms))

    async def close(self) -> None:
        """`blockdb.Database.close`. Reads and writes of records that have started end first."""
        try:
            await finish_started()
        finally:
            # A cancelled call would leave the folder locked.
            await asyncio.shield(start(self._twin.close))

    async def __aenter__(self) -> Database:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __repr__(self) -> str:
        return repr(self._twin)


class Opening:
    """A database being opened: `db = await open(…)`, or `async with open(…) as db`."""

    def __init__(self, begin: Callable[[], Awaitable[blockdb.Database]]) -> None:
        self._begin = begin
        self._database: Database | None = None

    async def _open(self) -> Database:
        return Database(await self._begin())

    def __await__(self) -> Generator[Any, None, Database]:
        return self._open().__await__()

    async def __aenter__(self) -> Database:
        self._database = await self
        return self._database

    async def __aexit__(self, *_: object) -> None:
        assert self._database is not None
        await self._database.close()

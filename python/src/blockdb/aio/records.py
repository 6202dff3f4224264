"""Results that are read with `async for`."""

from __future__ import annotations

import asyncio
import copy
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Self

import blockdb
from blockdb import _native, results, tables
from blockdb._calls import remaining_ms, start
from blockdb._native import Record
from blockdb._unfinished import TransactionQuery
from blockdb._warnings import FeedWarning, warn
from blockdb.errors import Error, Unsupported
from blockdb.parquet import CHUNK_ROWS, ParquetFile
from blockdb.records import feed_timeout
from blockdb.tables import ArrowStream

if TYPE_CHECKING:
    import pandas
    import pyarrow


class Records[D = dict[str, Any]]:
    """Like `blockdb.Records`, for `async for`."""

    def __init__(self, twin: blockdb.Records[D]) -> None:
        self._twin = twin

    if not TYPE_CHECKING:

        def __len__(self):
            """Fails, also for `if records`. A template would show 0 after a `TypeError`."""
            raise Unsupported("these records are not read yet; use await records.all()")

    async def __aiter__(self) -> AsyncIterator[Record[D]]:
        pages = self._twin._answer.pages(None)
        while page := self._twin._warned(await start(pages.next)):
            for record in page:
                yield record

    async def first(self) -> Record[D] | None:
        """`blockdb.Records.first`"""
        page = await start(self._twin._answer.pages(1).next)
        self._twin._warned(page)
        return page[0] if page else None

    async def all(self) -> list[Record[D]]:
        """`blockdb.Records.all`"""
        pages = self._twin._answer.pages(None)
        records: list[Record[D]] = []
        while page := self._twin._warned(await start(pages.next)):
            records += page
        return records

    async def to_arrow(self, schema: Mapping[str, str] | None = None) -> pyarrow.Table:
        """`blockdb.Records.to_arrow`"""
        capsule = await start(self._twin._answer.arrow_table, tables.chosen(schema))
        return await asyncio.to_thread(tables.read, self._twin._warned(capsule))

    async def to_pandas(self, schema: Mapping[str, str] | None = None) -> pandas.DataFrame:
        """`blockdb.Records.to_pandas`"""
        return await asyncio.to_thread(tables.frame, await self.to_arrow(schema))

    def to_arrow_stream(self, schema: Mapping[str, str] | None = None) -> ArrowStream:
        """`blockdb.Records.to_arrow_stream`

        Libraries block while they read the stream, so call them in another thread:
        `await asyncio.to_thread(polars.DataFrame, records.to_arrow_stream())`.
        """
        return self._twin.to_arrow_stream(schema)

    async def to_parquet(
        self, path: str | os.PathLike[str], schema: Mapping[str, str] | None = None
    ) -> None:
        """`blockdb.Records.to_parquet`"""
        with await asyncio.to_thread(ParquetFile, path, schema) as file:
            chunk: list[Record[D]] = []
            async for record in self:
                chunk.append(record)
                if len(chunk) == CHUNK_ROWS:
                    await asyncio.to_thread(file.add, chunk)
                    chunk = []
            await asyncio.to_thread(file.add, chunk)
            await asyncio.to_thread(file.finish)

    def __repr__(self) -> str:
        return repr(self._twin)


class Query[D = dict[str, Any]](Records[D]):
    """The records that match a filter. A slice of it is a query with `skip` and `limit`."""

    _twin: blockdb.records.Query[D]

    __iter__ = None
    """Not iterable: use `async for`."""

    def __getitem__(self, place: slice) -> Self:
        if not isinstance(place, slice):
            raise TypeError(f"a query takes a slice, got {place!r}; use await query[n:].first()")
        part = copy.copy(self)
        part._twin = self._twin[place]
        return part


class TransactionScan[D = dict[str, Any]](Records[D], TransactionQuery):
    """The records of a scan within a transaction."""


class TransactionFind[D = dict[str, Any]](Query[D], TransactionQuery):
    """The records that match a filter within a transaction."""


class Find[D = dict[str, Any]](Query[D]):
    """Like `blockdb.Find`, for `async for`."""

    _twin: blockdb.Find[D]

    def __init__(self, twin: blockdb.Find[D]) -> None:
        super().__init__(twin)

    async def count(self) -> int:
        """`blockdb.Find.count`"""
        return await start(self._twin.count)

    async def page(self, limit: int = 100, cursor: str | None = None) -> results.Page[D]:
        """`blockdb.Find.page`"""
        return await start(self._twin.page, limit, cursor)

    async def explain(self) -> results.Explain:
        """`blockdb.Find.explain`"""
        return await start(self._twin.explain)


class Watch[D = dict[str, Any]]:
    """Like `blockdb.Watch`, for `async for`.

    `async for record in events.watch()` starts the watch itself. `watch = await events.watch()` has
    started it on return, so that no later commit is missed. Cancelling a wait loses no record.
    """

    def __init__(self, begin: Callable[[], Awaitable[blockdb.Watch[D]]]) -> None:
        self._begin = begin
        self._beginning = asyncio.Lock()
        self._feed: _native.Feed | None = None
        self._timeout_ms: int | None = None
        self._ready: Iterator[Record[D]] = iter(())
        self._page: asyncio.Future[tuple[list[Record[D]], tuple[str, str] | None]] | None = None
        self.cursor: str | None = None
        """`blockdb.Watch.cursor`; `None` before the start."""

    async def _started(self) -> _native.Feed:
        async with self._beginning:
            if self._feed is None:
                twin = await self._begin()
                self._feed, self._timeout_ms = twin._feed, twin._timeout_ms
                self.cursor = twin.cursor
            return self._feed

    async def _start(self) -> Watch[D]:
        await self._started()
        return self

    def __await__(self) -> Generator[Any, None, Watch[D]]:
        return self._start().__await__()

    async def next(self, timeout_ms: int | None = None) -> Record[D] | None:
        """`blockdb.Watch.next`"""
        feed = await self._started()
        wait_ms = self._timeout_ms if timeout_ms is None else timeout_ms
        started_s = time.monotonic()
        while (record := next(self._ready, None)) is None:
            if feed.closed:
                return None
            if await self._read_page(feed, remaining_ms(wait_ms, started_s)):
                continue
            if timeout_ms is None and wait_ms is not None:
                raise feed_timeout(wait_ms, self.cursor)
            return None
        self.cursor = record.cursor
        return record

    async def _read_page(self, feed: _native.Feed, wait_ms: int | None) -> bool:
        """Waits for records or a warning. Returns false after the timeout."""
        if self._page is None:
            self._page = asyncio.ensure_future(start(feed.next, None))
            # The next call gets an error that nothing has waited for.
            self._page.add_done_callback(lambda page: page.cancelled() or page.exception())
        page = self._page
        # If this call is cancelled, the next one gets the page.
        await asyncio.wait([page], timeout=None if wait_ms is None else wait_ms / 1000)
        if page.done() and self._page is page:
            self._page = None
            if isinstance(error := page.exception(), Error):
                error.cursor = self.cursor
            records, warning = page.result()
            self._ready = iter(records)
            if warning is not None:
                warn(FeedWarning, *warning)
        return page.done()

    async def close(self) -> None:
        """Closes the watch. Further calls have no effect."""
        if self._feed is not None:
            self._feed.close()

    def __aiter__(self) -> Watch[D]:
        return self

    async def __anext__(self) -> Record[D]:
        record = await self.next()
        if record is None:
            raise StopAsyncIteration
        return record

    async def __aenter__(self) -> Watch[D]:
        return await self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

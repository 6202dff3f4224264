"""The feed of commits, for `async for`."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterator
from typing import Any

import blockdb
from blockdb import _native
from blockdb._calls import remaining_ms, start
from blockdb._native import Record, Removal
from blockdb._warnings import FeedWarning, warn
from blockdb.aio.records import Records
from blockdb.errors import Error
from blockdb.feeds import Commit, CommitBuilder, Item, feed_timeout

type _Page[D] = tuple[list[Item[D]], tuple[str, str] | None, str | None]


class Changes[D = dict[str, Any]](Records[D, Record[D] | Removal]):
    """Like `blockdb.Changes`, for `async for`."""

    async def commits(self) -> AsyncIterator[Commit[D]]:
        """`blockdb.Changes.commits`"""
        builder: CommitBuilder[D] = CommitBuilder()
        async for item in self:
            if commit := builder.add(item):
                yield commit
        builder.finish()


class _LiveCommits[D]:
    """Unlike a generator, it continues after a timeout or a cancellation."""

    def __init__(self, watch: Watch[D], builder: CommitBuilder[D]) -> None:
        self._watch = watch
        self._builder = builder

    def __aiter__(self) -> _LiveCommits[D]:
        return self

    async def __anext__(self) -> Commit[D]:
        while (commit := self._builder.add(await anext(self._watch))) is None:
            pass
        return commit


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
        self._ready: Iterator[Item[D]] = iter(())
        self._page: asyncio.Future[_Page[D]] | None = None
        self._commits: CommitBuilder[D] = CommitBuilder()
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

    async def next(self, timeout_ms: int | None = None) -> Item[D] | None:
        """`blockdb.Watch.next`"""
        feed = await self._started()
        wait_ms = self._timeout_ms if timeout_ms is None else timeout_ms
        started_s = time.monotonic()
        while (item := next(self._ready, None)) is None:
            if feed.closed:
                return None
            if await self._read_page(feed, remaining_ms(wait_ms, started_s)):
                continue
            if timeout_ms is None and wait_ms is not None and not feed.closed:
                raise feed_timeout(wait_ms, self.cursor)
            return None
        self.cursor = item.cursor
        return item

    def commits(self) -> AsyncIterator[Commit[D]]:
        """`blockdb.Watch.commits`"""
        return _LiveCommits(self, self._commits)

    async def _read_page(self, feed: _native.Feed, wait_ms: int | None) -> bool:
        """Waits for items or a warning. Returns false after the timeout."""
        # If a call is cancelled, the next one gets its page, which has another timeout.
        is_own = self._page is None
        if self._page is None:
            self._page = asyncio.ensure_future(start(feed.next, wait_ms))
            # The next call gets an error that nothing has waited for.
            self._page.add_done_callback(lambda page: page.cancelled() or page.exception())
        page = self._page
        await asyncio.wait([page], timeout=None if is_own or wait_ms is None else wait_ms / 1000)
        if not page.done() or self._page is not page:
            return page.done()
        self._page = None
        if isinstance(error := page.exception(), Error):
            error.cursor = self.cursor
        items, warning, cursor = page.result()
        self._ready = iter(items)
        if not items:
            self.cursor = cursor or self.cursor
        if warning is not None:
            warn(FeedWarning, *warning)
        return bool(items) or warning is not None or not is_own

    async def close(self) -> None:
        """Closes the watch. Further calls have no effect."""
        if self._feed is not None:
            self._feed.close()

    def __aiter__(self) -> Watch[D]:
        return self

    async def __anext__(self) -> Item[D]:
        item = await self.next()
        if item is None:
            raise StopAsyncIteration
        return item

    async def __aenter__(self) -> Watch[D]:
        return await self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

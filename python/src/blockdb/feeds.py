"""The feed of commits: `changes` up to the present, and `watch` without end."""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from blockdb import _native
from blockdb._calls import remaining_ms
from blockdb._native import Record, Removal
from blockdb._warnings import FeedWarning, warn
from blockdb.errors import Error, InvalidArgument, Timeout
from blockdb.records import Records

type Item[D] = Record[D] | Removal


@dataclass(frozen=True, slots=True)
class Commit[D = dict[str, Any]]:
    """What one transaction or batch has changed in the collections of a feed."""

    removals: list[Removal]
    """What it has removed. Apply them before the records."""
    records: list[Record[D]]
    """What it has written."""
    cursor: str
    """The `after` that continues with the next commit."""


class CommitBuilder[D]:
    """Collects the items of a feed until their commit is complete."""

    def __init__(self) -> None:
        self._items: list[Item[D]] = []

    def add(self, item: Item[D]) -> Commit[D] | None:
        """Returns the commit if `item` is its last one."""
        self._items.append(item)
        if not item.ends_commit or item.cursor is None:
            return None
        items, self._items = self._items, []
        return Commit(
            removals=[it for it in items if isinstance(it, Removal)],
            records=[it for it in items if isinstance(it, Record)],
            cursor=item.cursor,
        )

    def finish(self) -> None:
        """Fails if the feed has ended within a commit."""
        if self._items:
            raise InvalidArgument(
                "limit ends the changes within a commit; leave it out, and end the loop instead"
            )


class Changes[D = dict[str, Any]](Records[D, Record[D] | Removal]):
    """The records and removals of a feed, up to the present. Tables have only the records.

    >>> _ = events.insert_many([{"user": "u3"}, {"user": "u4"}])
    >>> [len(commit.records) for commit in events.changes().commits()][-1]
    2
    """

    __slots__ = ()

    def commits(self) -> Iterator[Commit[D]]:
        """Returns whole transactions and batches instead of single items."""
        builder: CommitBuilder[D] = CommitBuilder()
        for item in self:
            if commit := builder.add(item):
                yield commit
        builder.finish()


def feed_timeout(timeout_ms: int, cursor: str | None) -> Timeout:
    """Returns the error of a watch that has waited for its `timeout_ms`."""
    error = Timeout(f"no record arrived within {timeout_ms} ms")
    error.cursor = cursor
    return error


class Watch[D = dict[str, Any]]:
    """Records and removals as they are committed, without end. Each one has a `cursor`.

    Closing the watch or the database also ends a waiting call in another thread. If the server is
    away, the watch emits a `FeedWarning` and keeps reconnecting.

    >>> with events.watch() as news:
    ...     _ = events.insert({"user": "u3"}, key="e-3")
    ...     news.next(timeout_ms=5000).key
    'e-3'
    """

    def __init__(self, feed: _native.Feed, timeout_ms: int | None = None) -> None:
        self._feed = feed
        self._timeout_ms = timeout_ms
        self._ready: Iterator[Item[D]] = iter(())
        self._commits: CommitBuilder[D] = CommitBuilder()
        self.cursor = feed.start_cursor
        """The `after` that continues with the next item. Errors of the watch have it too.

        After a timeout, it is also past the records that the filter has left out.
        """

    @property
    def closed(self) -> bool:
        """Whether the watch or its database was closed, so that no more items will come."""
        return self._feed.closed

    def next(self, timeout_ms: int | None = None) -> Item[D] | None:
        """Returns the next item, or `None` after the timeout or if the watch is closed.

        Without `timeout_ms`, that of `watch` applies, which raises `Timeout`.
        """
        item = next(self._ready, None)
        if item is None:
            wait_ms = self._timeout_ms if timeout_ms is None else timeout_ms
            self._ready = iter(self._next_page(wait_ms))
            item = next(self._ready, None)
        if item is not None:
            self.cursor = item.cursor
        elif timeout_ms is None and self._timeout_ms is not None and not self.closed:
            raise feed_timeout(self._timeout_ms, self.cursor)
        return item

    def commits(self) -> Iterator[Commit[D]]:
        """Returns whole transactions and batches instead of single items."""
        # A generator would end for good with a timeout.
        return filter(None, map(self._commits.add, self))

    def _next_page(self, timeout_ms: int | None) -> list[Item[D]]:
        started_s = time.monotonic()
        try:
            page, warning, cursor = self._feed.next(timeout_ms)
            while warning is not None:
                warn(FeedWarning, *warning)
                page, warning, cursor = self._feed.next(remaining_ms(timeout_ms, started_s))
        except Error as error:
            error.cursor = self.cursor
            raise
        if not page:
            self.cursor = cursor or self.cursor
        return page

    def close(self) -> None:
        """Closes the watch. Further calls have no effect."""
        self._feed.close()

    def __iter__(self) -> Watch[D]:
        return self

    def __next__(self) -> Item[D]:
        item = self.next()
        if item is None:
            raise StopIteration
        return item

    def __enter__(self) -> Watch[D]:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

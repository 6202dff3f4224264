"""Passes the items of an asynchronous iterable to the thread of a bulk insert."""

import asyncio
from collections.abc import AsyncIterable, Generator, Iterable, Iterator
from contextlib import contextmanager
from queue import SimpleQueue

_AHEAD_MAX = 1000
"""The number of items that may wait for the thread."""


@contextmanager
def blocking[T](items: Iterable[T] | AsyncIterable[T]) -> Generator[Iterable[T]]:
    """Returns the items for another thread. Asynchronous ones are read until the block ends."""
    if not isinstance(items, AsyncIterable):
        yield items
        return
    passage: _Passage[T] = _Passage()
    reading = asyncio.ensure_future(passage.fill(items))
    # A task that is cancelled before it starts runs none of its code.
    reading.add_done_callback(passage.end)
    try:
        yield passage
    finally:
        reading.cancel()


class _Passage[T]:
    """A task fills it, and a thread iterates over it."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._queue: SimpleQueue[tuple[T] | BaseException | None] = SimpleQueue()
        self._is_empty = asyncio.Event()

    async def fill(self, items: AsyncIterable[T]) -> None:
        async for item in items:
            self._queue.put((item,))
            if self._queue.qsize() >= _AHEAD_MAX:
                self._is_empty.clear()
                await self._is_empty.wait()

    def end(self, reading: asyncio.Task[None]) -> None:
        """Ends the items, with the exception of their source if it has raised one."""
        self._queue.put(asyncio.CancelledError() if reading.cancelled() else reading.exception())

    def __iter__(self) -> Iterator[T]:
        while True:
            if self._queue.empty():
                self._loop.call_soon_threadsafe(self._is_empty.set)
            taken = self._queue.get()
            if taken is None:
                return
            if isinstance(taken, BaseException):
                raise taken
            yield taken[0]

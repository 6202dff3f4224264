"""Awaited calls, for `blockdb.aio`.

The classes of this package work on two kinds of native objects. With one kind, a call blocks and
returns its result. With the other kind, it returns an awaitable (`_futures.py`), and needs no
thread while it waits for a lock. `then` continues with either.
"""

import functools
import time
from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextvars import ContextVar
from typing import Any, Concatenate, Protocol, cast
lazy import asyncio

from blockdb import _native


async def whole[T](call: Awaitable[T]) -> T:
    """Awaits a call that changes a folder.

    A cancelled task waits for its end too, because its next call would find the folder locked.
    """
    running = asyncio.ensure_future(call)
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        # The caller has gone, and gets no error either.
        await asyncio.gather(running, return_exceptions=True)
        raise


def remaining_ms(timeout_ms: int | None, started_s: float) -> int | None:
    """Returns the rest of a timeout that began at the monotonic time `started_s`."""
    elapsed_ms = int((time.monotonic() - started_s) * 1000)
    return None if timeout_ms is None else max(timeout_ms - elapsed_ms, 0)


def then[T, U](given: T, read: Callable[[T], U]) -> U:
    """Applies `read` to the result of a native call. If the call is awaited, so is the result."""
    if isinstance(given, Awaitable):
        return cast(U, _read_later(given, read))
    return read(given)


async def _read_later[T, U](given: Awaitable[T], read: Callable[[T], U]) -> U:
    return read(await given)


def in_steps[T, U](given: T, begin: Callable[[T], Generator[Any, Any, U]]) -> U:
    """Like `then`, for a generator that yields further native calls and gets their results."""
    if isinstance(given, Awaitable):
        return cast(U, _step_later(given, begin))
    steps = begin(given)
    result = None
    try:
        while True:
            result = steps.send(result)
    except StopIteration as end:
        return cast(U, end.value)


async def _step_later[T, U](given: Awaitable[T], begin: Callable[[T], Generator[Any, Any, U]]) -> U:
    steps = begin(await given)
    result = None
    try:
        while True:
            result = await steps.send(result)
    except StopIteration as end:
        return cast(U, end.value)


_inside: ContextVar[tuple[tuple[asyncio.Task[Any] | None, _native.Transaction], ...]] = ContextVar(
    "blockdb_inside", default=()
)
"""The transactions whose code is running, outermost first, each with the task that runs it."""


def enter(transaction: _native.Transaction) -> None:
    """Records that the current task starts to run the code of `transaction`.

    The engine then refuses this task's writes through the database, and its calls that would wait
    for the transaction's own locks. Other tasks can write and wait.
    """
    _inside.set((*_inside.get(), (asyncio.current_task(), transaction)))


def leave(transaction: _native.Transaction) -> None:
    """Ends the effect of `enter`."""
    _inside.set(tuple(each for each in _inside.get() if each[1] is not transaction))


def start[**P, T](
    method: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
) -> Coroutine[Any, Any, T]:
    """Calls a method that works on an awaited native object. Returns its result for `await`."""
    # All tasks share the thread, so it is marked only while the call starts.
    inside = _inside.get()
    if inside:
        task = asyncio.current_task()
        inside = tuple(each for each in inside if each[0] is task)
    for _, transaction in inside:
        transaction.enter()
    try:
        return cast(Coroutine[Any, Any, T], method(*args, **kwargs))
    finally:
        for _, transaction in inside:
            transaction.leave()


class HasTwin[Twin](Protocol):
    """An asynchronous class with its blocking counterpart, which has awaited native objects."""

    @property
    def _twin(self) -> Twin: ...


def awaited[Twin, **P, T](
    method: Callable[Concatenate[Twin, P], T],
) -> Callable[Concatenate[HasTwin[Twin], P], Coroutine[Any, Any, T]]:
    """Makes a method of the counterpart awaitable. It keeps its arguments and docstring."""

    @functools.wraps(method)
    async def call(self: HasTwin[Twin], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await start(method, self._twin, *args, **kwargs)

    return call

"""Awaited calls, for `blockdb.aio`.

The classes of this package work on two kinds of native objects. With one kind, a call blocks and
returns its result. With the other kind, it returns a `CallFuture`, and needs no thread while it
waits for a lock. `then` continues with either.
"""

from __future__ import annotations

import asyncio
import functools
import threading
import time
import weakref
from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Concatenate, Protocol, cast

if TYPE_CHECKING:
    from blockdb import _native


CLOSE_PATIENCE_S = 1
"""How long `close` waits for started calls if none of them ends, for example because of a lock."""


class _Thread(threading.local):
    def __init__(self) -> None:
        self.brief: weakref.WeakSet[CallFuture] = weakref.WeakSet()


_thread = _Thread()


class CallFuture(asyncio.Future[Any]):
    """The result of a native call. Cancelling it ends a call that waits for a lock or for news.

    Any other call continues to its end, so a write happens completely or not at all. A cancelled
    task waits for the end of a brief call, so that its write cannot follow the task's next one.
    """

    call: _native.Call

    def __init__(self, loop: asyncio.AbstractEventLoop, is_brief: bool) -> None:
        super().__init__(loop=loop)
        self._is_brief = is_brief
        self._ended: asyncio.Future[None] | None = None
        if is_brief:
            _thread.brief.add(self)

    def set_timeout(
        self, timeout_ms: int, outcome_wait_ms: int | None, error: BaseException | None
    ) -> None:
        """Cancels the call after `timeout_ms`, and ends with `error` or else with `None`.

        With `outcome_wait_ms`, the cancelled call gets this time to end with its own result.
        """
        timer = self.get_loop().call_later(timeout_ms / 1000, self._expire, outcome_wait_ms, error)
        self.add_done_callback(lambda _: timer.cancel())

    def __await__(self) -> Generator[Any, None, Any]:
        try:
            return (yield from super().__await__())
        except asyncio.CancelledError:
            if self._ended is not None:
                yield from self._ended
            raise

    def end(self) -> None:
        """The native part calls this at the end of a call whose result is no longer wanted."""
        if self._ended is not None and not self._ended.done():
            self._ended.set_result(None)

    def cancel(self, msg: Any | None = None) -> bool:
        is_cancelled = super().cancel(msg)
        if is_cancelled:
            self.call.cancel()
            self._ended = self.get_loop().create_future() if self._is_brief else None
        return is_cancelled

    def _expire(self, outcome_wait_ms: int | None, error: BaseException | None) -> None:
        if self.done():
            return
        self.call.cancel()
        if outcome_wait_ms is not None:
            self.set_timeout(outcome_wait_ms, None, error)
        elif error is None:
            self.set_result(None)
        else:
            self.set_exception(error)


async def finish_started() -> None:
    """Waits for the brief calls that this event loop has started, while they make progress."""
    loop = asyncio.get_running_loop()
    pending = {each for each in _thread.brief if not each.done() and each.get_loop() is loop}
    while pending:
        done, pending = await asyncio.wait(pending, timeout=CLOSE_PATIENCE_S)
        if not done:
            return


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

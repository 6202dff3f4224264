"""The results of awaited native calls. The native part creates them."""

import asyncio
import threading
import time
import weakref
from collections.abc import Awaitable, Generator
from typing import Any

from blockdb import _native

TURN_S = 0.001
"""How long calls that need no thread may keep the event loop from its other tasks."""

CLOSE_PATIENCE_S = 1
"""How long `close` waits for started calls if none of them ends, for example because of a lock."""


class _Thread(threading.local):
    def __init__(self) -> None:
        self.turn_end_s = 0.0
        """From this time on, a result that is ready lets the other tasks run first."""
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


async def ready[T](result: T) -> T:
    """Returns the result of a call that has needed no thread."""
    if time.monotonic() > _thread.turn_end_s:
        await asyncio.sleep(0)
        _thread.turn_end_s = time.monotonic() + TURN_S
    return result


async def in_next_turn[T](step: Awaitable[T]) -> T:
    """Delays the end of a transaction's step, so that the commit sees a task that makes steps."""
    result = await step
    await asyncio.sleep(0)
    return result


async def finish_started() -> None:
    """Waits for the brief calls that this event loop has started, while they make progress."""
    loop = asyncio.get_running_loop()
    pending = {each for each in _thread.brief if not each.done() and each.get_loop() is loop}
    while pending:
        done, pending = await asyncio.wait(pending, timeout=CLOSE_PATIENCE_S)
        if not done:
            return

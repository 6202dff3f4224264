"""Waiting in tests. This is the only Python file of the tests that sleeps.

A test that sleeps until "the other side must be ready" fails when the machine is busy, and wastes
time when it is not. So a test names the condition that it needs, and continues as soon as the
condition holds. `tests/support/src/wait.rs` does the same for Rust.
"""

import asyncio
import inspect
import time
from collections.abc import Callable, Iterator

# How many seconds a test waits for something that must happen. The limit only ends a test that
# hangs, so no test may pass or fail because of its exact value.
TIMEOUT = 120

# A timeout for calls that must end for another reason. It is much longer than `TIMEOUT`.
NEVER_MS = 3_600_000

# The pause between two attempts doubles from the first of these values to the second, in seconds.
PAUSE_MIN = 0.001
PAUSE_MAX = 0.05


def wait_until[T](what: str, condition: Callable[[], T | None]) -> T:
    """Waits until `condition` returns a true value, and returns it. Fails after `TIMEOUT`.

    `what` describes the condition, such as "the writer waits for the lock".
    """
    pauses = _pauses(what)
    while not (found := condition()):
        time.sleep(next(pauses))
    return found


async def wait_until_async(what: str, condition: Callable[[], object]) -> None:
    """Like `wait_until`, but other tasks run in the meantime. The condition can be a coroutine."""
    pauses = _pauses(what)
    while True:
        result = condition()
        if inspect.isawaitable(result):
            result = await result
        if result:
            return
        await asyncio.sleep(next(pauses))


def let_time_pass(seconds: float) -> None:
    """Lets at least `seconds` pass, where time itself is the input of a test.

    Examples: a record expires, a mock responds late, or a call is cancelled at a random moment.
    The test must also pass if this takes a minute longer, and if no other thread runs meanwhile.
    """
    time.sleep(seconds)


async def let_time_pass_async(seconds: float) -> None:
    """Like `let_time_pass`, but other tasks run in the meantime."""
    await asyncio.sleep(seconds)


async def yield_to_loop() -> None:
    """Lets each task that is ready run up to its next `await`."""
    await asyncio.sleep(0)


def _pauses(what: str) -> Iterator[float]:
    """The pauses between attempts. One more attempt follows a long pause of the machine."""
    deadline = time.monotonic() + TIMEOUT
    pause = PAUSE_MIN
    while time.monotonic() < deadline:
        yield pause
        pause = min(pause * 2, PAUSE_MAX)
    yield 0
    raise AssertionError(f"waited {TIMEOUT} s in vain until {what}")

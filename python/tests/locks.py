"""Waits for calls that wait for a lock, and cancels them.

Tests need no clock to show that such a call ends early. A transaction expires after 30 seconds,
which is also how long a call waits for a lock. So if the holder of the lock began before the call
and can still commit after it, the call has not waited for its whole time.
"""

import asyncio
from typing import Any

import pytest
from waiting import wait_until, wait_until_async

import blockdb
from blockdb import aio


def wait_for_lock_waiters(db: blockdb.Database, count: int = 1) -> None:
    """Waits until exactly `count` calls wait for a lock."""
    wait_until(f"{count} calls wait for a lock", lambda: db.stats().waiting_for_locks == count)


async def wait_for_lock_waiters_async(db: aio.Database, count: int = 1) -> None:
    """Like `wait_for_lock_waiters`, but other tasks run in the meantime."""

    async def has_waiters() -> bool:
        return (await db.stats()).waiting_for_locks == count

    await wait_until_async(f"{count} calls wait for a lock", has_waiters)


async def cancel_when_waiting(db: aio.Database, task: asyncio.Task[Any]) -> None:
    """Cancels `task` when its call waits for a lock, and waits for the end of the task."""
    await wait_for_lock_waiters_async(db)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task

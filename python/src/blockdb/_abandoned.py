"""Writes of a transaction whose caller has stopped waiting for them.

A server continues such a write when it gets the lock, and the commit would include it.
"""

from __future__ import annotations

import asyncio
import traceback
from collections.abc import Callable
from typing import Any

from blockdb import models
from blockdb.errors import Error, Timeout


class Abandoned:
    """Notices a write that is cancelled, interrupted by a signal, or not answered in time."""

    def __init__(self) -> None:
        self.is_any = False

    def write(self, call: Callable[..., str], *arguments: object) -> str:
        """Makes a native call, which may block or return a future."""
        try:
            result: Any = call(*arguments)
        except BaseException as error:
            self.is_any |= not _is_refusal(error)
            raise
        if isinstance(result, asyncio.Future):
            result.add_done_callback(self._ended)
        key: str = result
        return key

    def _ended(self, call: asyncio.Future[Any]) -> None:
        self.is_any |= call.cancelled() or isinstance(call.exception(), Timeout)


def _is_refusal(error: BaseException) -> bool:
    """Whether an error comes from the database, from the arguments, or from the model."""
    if isinstance(error, (Error, TypeError, ValueError)):
        return not isinstance(error, Timeout)
    return any(
        frame.f_globals is vars(models) for frame, _ in traceback.walk_tb(error.__traceback__)
    )

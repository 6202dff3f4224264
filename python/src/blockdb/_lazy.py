"""Results of a transaction's function whose code would use the transaction after its commit."""

from __future__ import annotations

import asyncio
import contextvars
import gc
import inspect
from collections.abc import Awaitable
from types import AsyncGeneratorType, GeneratorType, ModuleType
from typing import cast

from blockdb import _native
from blockdb.errors import InvalidArgument

OBJECTS_MAX = 100_000
"""Code that refers to more objects is not searched further, and counts as using the transaction."""

_LAZY = (Awaitable, GeneratorType, AsyncGeneratorType, map, filter)
_NOT_SEARCHED = (type, ModuleType, contextvars.Context, asyncio.AbstractEventLoop)


def refuse_later_calls(result: object, transaction: _native.Transaction) -> None:
    """Refuses a result, or an item of it, that has code left to run and holds the transaction."""
    items = result if isinstance(result, (list, tuple)) else [result]
    lazy = [each for each in items if isinstance(each, _LAZY) and not _is_done(each)]
    if not lazy:
        return
    context = contextvars.copy_context().items()
    variables = [value for name, value in context if not name.name.startswith("blockdb_")]
    if not _holds([*lazy, *variables], transaction):
        return
    for each in filter(inspect.iscoroutine, lazy):
        each.close()
    advice = "await it, with blockdb.aio" if inspect.isawaitable(lazy[0]) else "return a list"
    raise InvalidArgument(
        f"the function of a transaction returned a {type(lazy[0]).__name__}, whose code would "
        f"use the transaction after the commit; {advice}"
    )


def _is_done(value: object) -> bool:
    return isinstance(value, asyncio.Future) and value.done()


def _holds(values: list[object], transaction: _native.Transaction) -> bool:
    """Whether the values lead to the transaction, also through arguments and local variables.

    The futures of `gather` and `shield` lead to their tasks.
    """
    waiting = list(values)
    seen: set[int] = set()
    while waiting:
        each = waiting.pop()
        if each is transaction or len(seen) > OBJECTS_MAX:
            return True
        if id(each) in seen or not gc.is_tracked(each):
            continue
        seen.add(id(each))
        # Global variables and the event loop lead to nearly everything.
        is_global = type(each) is dict and "__spec__" in each
        # `isinstance` would run the code of a proxy.
        if issubclass(type(each), asyncio.Task):
            task = cast("asyncio.Task[object]", each)
            # The current task commits, so its own variables do not count.
            waiting += [] if task is asyncio.current_task(task.get_loop()) else [task.get_coro()]
        elif not is_global and not issubclass(type(each), _NOT_SEARCHED):
            waiting += gc.get_referents(each)
    return False

"""Refuses a result of a transaction's function that has work left to do.

Such work could use the transaction after its commit, so only a part of the writes would be
committed. The type and the state of the result decide, whatever its code would do.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import inspect
import io
from collections.abc import AsyncIterator, Awaitable, Iterator
from typing import Any

from blockdb.errors import InvalidArgument

_CONTAINERS = (list, tuple, set, frozenset)
_FUTURES = (asyncio.Future, concurrent.futures.Future)


class TransactionQuery:
    """The base of queries that read from a transaction on demand."""

    __slots__ = ()


def refuse_unfinished(result: object) -> None:
    """Raises an error if the result is or contains an iterator, or something to wait for."""
    unfinished = [each for each in _values(result) if _is_unfinished(each)]
    if not unfinished:
        return
    for each in filter(inspect.iscoroutine, unfinished):
        each.close()
    first = unfinished[0]
    if isinstance(first, (Awaitable, *_FUTURES)):
        advice = "wait for it in the function, or start it after the transaction"
    else:
        advice = "return a list"
    raise InvalidArgument(
        f"the function of a transaction returned a {type(first).__name__}, which could use the "
        f"transaction after the commit; {advice}"
    )


def _values(result: object) -> Iterator[object]:
    """Returns the result, or the values in its lists, tuples, sets and dicts."""
    waiting: list[Any] = [result]
    seen: set[int] = set()
    for each in waiting:
        # `isinstance` would run the code of a proxy.
        kind = type(each)
        if not issubclass(kind, (dict, *_CONTAINERS)):
            yield each
        elif id(each) not in seen:
            seen.add(id(each))
            waiting += each.values() if issubclass(kind, dict) else each


def _is_unfinished(value: Any) -> bool:
    kind = type(value)
    if issubclass(kind, _FUTURES):
        return not value.done()
    # A file is an iterator too, but has no code of the program to run.
    is_lazy = issubclass(kind, (Awaitable, Iterator, AsyncIterator, TransactionQuery))
    return is_lazy and not issubclass(kind, io.IOBase)

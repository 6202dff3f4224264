"""Refuses a result of a transaction's function that has work left which cannot be read ahead.

Such work could use the transaction after its commit, so only a part of the writes would be
committed. The type and the state of the result decide, whatever its code would do.
"""

from collections.abc import Awaitable
from typing import Any
lazy import asyncio
lazy import concurrent.futures
lazy import inspect

from blockdb.errors import InvalidArgument

_CONTAINERS = (list, tuple, set, frozenset)


class TransactionQuery:
    """The base of queries that read from a transaction on demand."""

    __slots__ = ()


def refuse_unfinished(values: list[object]) -> None:
    """Raises an error if a value is a query of a transaction, or something to wait for."""
    unfinished = [each for each in values if _is_unfinished(each)]
    if not unfinished:
        return
    for each in filter(inspect.iscoroutine, unfinished):
        each.close()
    first = unfinished[0]
    if isinstance(first, (Awaitable, concurrent.futures.Future)):
        advice = "wait for it in the function, or start it after the transaction"
    else:
        advice = "return a list"
    raise InvalidArgument(
        f"the function of a transaction returned a {type(first).__name__}, which could use the "
        f"transaction after the commit; {advice}"
    )


def values_in(result: object) -> list[object]:
    """Returns the result, or the values in its lists, tuples, sets and dicts."""
    values: list[object] = []
    waiting: list[Any] = [result]
    seen: set[int] = set()
    for each in waiting:
        # `isinstance` would run the code of a proxy.
        kind = type(each)
        if not issubclass(kind, (dict, *_CONTAINERS)):
            values.append(each)
        elif id(each) not in seen:
            seen.add(id(each))
            waiting += each.values() if issubclass(kind, dict) else each
    return values


def _is_unfinished(value: Any) -> bool:
    kind = type(value)
    if issubclass(kind, (asyncio.Future, concurrent.futures.Future)):
        return not value.done()
    return issubclass(kind, (Awaitable, TransactionQuery))

"""Finds out whether the code of an iterator can get at a transaction.

The search can miss a way, for example through a global variable. The iterator then stays unread,
and its call of the transaction fails, because the transaction has ended.
"""

from __future__ import annotations

import asyncio
import contextvars
import gc
from types import ModuleType

from blockdb._native import Transaction
from blockdb._unfinished import TransactionQuery

OBJECTS_MAX = 100_000
"""Code that refers to more objects is not searched further, and counts as using the transaction."""

# These lead to nearly everything, such as the variables of the code that commits.
_NOT_SEARCHED = (type, ModuleType, contextvars.Context, asyncio.AbstractEventLoop, asyncio.Future)


def can_reach(values: list[object], transaction: Transaction) -> bool:
    """Whether the values or a context variable lead to the transaction, or to a query of one."""
    context = contextvars.copy_context().items()
    waiting = values + [value for name, value in context if not name.name.startswith("blockdb_")]
    seen: set[int] = set()
    while waiting:
        each = waiting.pop()
        # `isinstance` would run the code of a proxy.
        if (
            each is transaction
            or issubclass(type(each), TransactionQuery)
            or len(seen) > OBJECTS_MAX
        ):
            return True
        if id(each) in seen or not gc.is_tracked(each):
            continue
        seen.add(id(each))
        is_namespace = type(each) is dict and ("__builtins__" in each or "__spec__" in each)
        if not is_namespace and not issubclass(type(each), _NOT_SEARCHED):
            waiting += gc.get_referents(each)
    return False

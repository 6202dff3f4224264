"""Finds out whether the code of an iterator can get at a transaction.

The search can miss a way, for example through a global variable. The iterator then stays unread,
and its call of the transaction fails, because the transaction has ended.
"""

import asyncio
import contextvars
import gc
from types import AsyncGeneratorType, GeneratorType, ModuleType

from blockdb._native import Transaction
from blockdb._unfinished import TransactionQuery

OBJECTS_MAX = 100_000
"""The search begins with the nearest objects, and ends after this number of them."""
REFERENCES_MAX = 1_000
"""It follows this many references of one object, so that a long list of rows cannot end it."""

# These lead to nearly everything, such as the variables of the code that commits.
_NOT_SEARCHED = (type, ModuleType, contextvars.Context, asyncio.AbstractEventLoop, asyncio.Future)
_RUNS_CALLERS_CODE = (GeneratorType, AsyncGeneratorType, map, filter)


def can_reach(iterators: list[object], transaction: Transaction) -> bool:
    """Whether one of the iterators leads to the transaction, or to a query of one."""
    waiting = list(iterators)
    if any(type(each) in _RUNS_CALLERS_CODE for each in iterators):
        context = contextvars.copy_context().items()
        waiting += [value for name, value in context if not name.name.startswith("blockdb_")]
    seen: set[int] = set()
    for each in waiting:
        # `isinstance` would run the code of a proxy.
        kind = type(each)
        if each is transaction or issubclass(kind, TransactionQuery):
            return True
        if len(seen) == OBJECTS_MAX or id(each) in seen or not gc.is_tracked(each):
            continue
        seen.add(id(each))
        if not _is_namespace(each) and not issubclass(kind, _NOT_SEARCHED):
            waiting += gc.get_referents(each)[:REFERENCES_MAX]
    return False


def _is_namespace(value: object) -> bool:
    """Whether the value has global variables, or the built-in ones."""
    return type(value) is dict and ("__builtins__" in value or "__spec__" in value)

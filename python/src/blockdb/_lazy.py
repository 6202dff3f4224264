"""Reads the iterators in the result of a transaction's function before the commit.

Their code could use the transaction, and its writes belong in the commit.
"""

import operator
from collections import OrderedDict, defaultdict, deque
from collections.abc import AsyncGenerator, AsyncIterator, Generator, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any, NoReturn, cast

from blockdb._native import Record, Transaction
from blockdb._unfinished import refuse_unfinished, values_in
from blockdb.errors import InvalidArgument

ITEMS_MAX = 10_000
"""An iterator with more items is refused. It could be endless."""

_FINISHED = {type(None), bool, int, str, Record}
"""The usual results, which need no search."""
_DICTS = (dict, OrderedDict, defaultdict)
_RESOURCES = (AbstractContextManager, AbstractAsyncContextManager)
"""Files and feeds are iterators too, but a generator cannot replace them."""


def read_ahead[T](result: T, tx: Transaction) -> T:
    """Returns the result with each iterator replaced by a generator of its items."""
    if type(result) in _FINISHED:
        return result
    return _with_replacements(result, {id(each): _read(each) for each in _iterators(result, tx)})


async def read_ahead_async[T](result: T, tx: Transaction) -> T:
    """Like `read_ahead`, and also reads asynchronous iterators."""
    replacements: dict[int, object] = {
        id(each): _read(each) if isinstance(each, Iterator) else await _read_async(each)
        for each in _iterators(result, tx)
    }
    return _with_replacements(result, replacements)


def _iterators(result: object, tx: Transaction | None = None) -> list[Any]:
    """Returns each iterator in a result once. Refuses other unfinished work."""
    values = values_in(result)
    refuse_unfinished(values)
    found = {
        id(each): each
        for each in values
        if issubclass(type(each), (Iterator, AsyncIterator))
        and not issubclass(type(each), _RESOURCES)
    }
    # If the function has ended the transaction itself, no commit follows.
    return list(found.values()) if found and (tx is None or tx.state == "active") else []


def _read(source: Any) -> Generator[object, object, object]:
    if not isinstance(source, Iterator):
        _refuse(source, "needs an event loop", "use blockdb.aio")
    items: deque[object] = deque()
    try:
        while True:
            _append(items, next(source), source)
    except StopIteration as end:
        return _replay(items, end.value)


async def _read_async(source: AsyncIterator[object]) -> AsyncGenerator[object, object]:
    items: deque[object] = deque()
    async for item in source:
        _append(items, item, source)
    return _replay_async(items)


def _append(items: deque[object], item: object, source: object) -> None:
    if len(items) == ITEMS_MAX:
        advice = "return a list, or create the iterator after the transaction"
        _refuse(source, f"has more than {ITEMS_MAX:,} items", advice)
    for inner in _iterators(item):
        _refuse(inner, "is an item of another iterator", "yield lists")
    items.append(item)


def _replay(items: deque[object], returned: object) -> Generator[object, object, object]:
    while items:
        _refuse_sent((yield items.popleft()))
    return returned


async def _replay_async(items: deque[object]) -> AsyncGenerator[object, object]:
    while items:
        _refuse_sent((yield items.popleft()))


def _with_replacements[T](result: T, replacements: dict[int, object]) -> T:
    if not replacements:
        return result
    replaced = _replace(result, replacements, set())
    for value in values_in(replaced):
        if id(value) in replacements:
            _refuse(value, "cannot be replaced in its container", "use a list, tuple or dict")
    return cast(T, replaced)


def _replace(value: Any, replacements: dict[int, object], seen: set[int]) -> object:
    """Replaces the iterators in a value. Lists and dicts are changed in place."""
    kind = type(value)
    if kind is tuple or (issubclass(kind, tuple) and hasattr(kind, "_make")):
        items = [_replace(each, replacements, seen) for each in value]
        is_same = all(map(operator.is_, items, value, strict=True))
        return value if is_same else tuple.__new__(kind, items)
    if (kind is list or kind in _DICTS) and id(value) not in seen:
        seen.add(id(value))
        for position in range(len(value)) if kind is list else list(value):
            value[position] = _replace(value[position], replacements, seen)
    return replacements.get(id(value), value)


def _refuse(iterator: object, reason: str, advice: str) -> NoReturn:
    raise InvalidArgument(
        f"the function of a transaction returned a {type(iterator).__name__} that {reason}, so it "
        f"could use the transaction after the commit; {advice}"
    )


def _refuse_sent(value: object) -> None:
    if value is not None:
        raise InvalidArgument(
            "the generator cannot receive a value, because its transaction has read it before the "
            "commit; create it after the transaction"
        )

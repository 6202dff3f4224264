"""Reads the lazy parts of the result of a transaction's function before the commit.

Their code can use the transaction, and its writes belong in the commit. Only generators and the
standard iterators that wrap other iterators are read. Any other iterator stays unchanged, because
it can block or have further methods, as a file, a feed or a cursor does. If it uses the transaction
after the commit, this call fails.
"""

from __future__ import annotations

import contextlib
import inspect
import itertools
import operator
from collections import OrderedDict, defaultdict, deque
from collections.abc import AsyncGenerator, Generator
from types import AsyncGeneratorType, GeneratorType
from typing import Any, TypeVar, cast

from blockdb._native import Transaction
from blockdb._reading import reading
from blockdb._unfinished import refuse_unfinished, values_in
from blockdb.errors import InvalidArgument

_T = TypeVar("_T")

ITEMS_MAX = 10_000
"""The items that are read from each iterator before the commit. An iterator can be endless."""

# `groupby` is missing because reading its next group empties the previous one.
_WRAPPERS = (
    enumerate,
    filter,
    map,
    zip,
    itertools.accumulate,
    itertools.chain,
    itertools.compress,
    itertools.dropwhile,
    itertools.filterfalse,
    itertools.islice,
    itertools.pairwise,
    itertools.starmap,
    itertools.takewhile,
    itertools.zip_longest,
)
_DICTS = (dict, OrderedDict, defaultdict)


class _Buffer:
    """The first items of an iterator. The caller gets `replacement` in its place."""

    def __init__(self, source: Any) -> None:
        self.source = source
        self.is_async = type(source) is AsyncGeneratorType
        self._items: deque[object] = deque()
        self._end: StopIteration | None = None

    def fill(self) -> None:
        try:
            while len(self._items) < ITEMS_MAX:
                self._items.append(next(self.source))
        except StopIteration as end:
            self._end = end
        refuse_unfinished(values_in(list(self._items)))

    async def fill_async(self) -> None:
        async for item in self.source:
            self._items.append(item)
            if len(self._items) == ITEMS_MAX:
                break
        refuse_unfinished(values_in(list(self._items)))

    def replacement(self) -> object:
        return self._replay_async() if self.is_async else self._replay()

    def _replay(self) -> Generator[object, object, object]:
        try:
            while self._items:
                _refuse_sent((yield self._items.popleft()))
            if self._end is not None:
                return self._end.value
            return (yield from self.source)
        finally:
            if type(self.source) is GeneratorType:
                self.source.close()

    async def _replay_async(self) -> AsyncGenerator[object, object]:
        async with contextlib.aclosing(self.source):
            while self._items:
                _refuse_sent((yield self._items.popleft()))
            async for item in self.source:
                _refuse_sent((yield item))


def _refuse_sent(value: object) -> None:
    if value is not None:
        raise InvalidArgument(
            "the generator cannot receive a value, because its transaction has read it before the "
            "commit; create it after the transaction"
        )


class LazyResults:
    """Prepares the results of all attempts of one transaction's function for the commit."""

    def __init__(self, *, can_wait: bool) -> None:
        self._can_wait = can_wait
        # A later attempt can return the same iterator, whose first items are then in a buffer. The
        # keys are ids. Each entry keeps its iterator alive, so that no other object gets the id.
        self._replaced: dict[int, tuple[object, object]] = {}
        self._unfilled: deque[_Buffer] = deque()

    def read(self, result: _T, transaction: Transaction) -> _T:
        """Returns the result with its iterators read. Refuses a result with other work left."""
        result = self._prepare(result)
        if self._must_fill(transaction):
            with reading(transaction):
                while self._unfilled:
                    self._unfilled.popleft().fill()
        return result

    async def read_async(self, result: _T, transaction: Transaction) -> _T:
        """Like `read`, and also reads asynchronous generators."""
        result = self._prepare(result)
        if self._must_fill(transaction):
            with reading(transaction):
                while self._unfilled:
                    buffer = self._unfilled.popleft()
                    if buffer.is_async:
                        await buffer.fill_async()
                    else:
                        buffer.fill()
        return result

    def _must_fill(self, transaction: Transaction) -> bool:
        # If the function has ended the transaction itself, no commit follows.
        return bool(self._unfilled) and transaction.state == "active"

    def _prepare(self, result: _T) -> _T:
        self._unfilled.clear()
        values = values_in(result)
        refuse_unfinished(values)
        if not any(map(self._is_lazy, values)):
            return result
        return cast(_T, self._replace(result, set()))

    def _is_lazy(self, value: Any) -> bool:
        kind = type(value)
        if id(value) in self._replaced:
            return True
        if kind is GeneratorType:
            # A generator that has been started can be waiting for `send`.
            return inspect.getgeneratorstate(value) == inspect.GEN_CREATED
        return self._can_wait if kind is AsyncGeneratorType else kind in _WRAPPERS

    def _replace(self, value: Any, seen: set[int]) -> object:
        """Replaces the iterators in a value. Lists and dicts are changed in place."""
        kind = type(value)
        if self._is_lazy(value):
            return self._replacement_of(value)
        if kind is tuple or (issubclass(kind, tuple) and hasattr(kind, "_make")):
            items = [self._replace(each, seen) for each in value]
            is_same = all(map(operator.is_, items, value))
            return value if is_same else tuple.__new__(kind, items)
        if (kind is list or kind in _DICTS) and id(value) not in seen:
            seen.add(id(value))
            for place in range(len(value)) if kind is list else list(value):
                value[place] = self._replace(value[place], seen)
        return value

    def _replacement_of(self, source: object) -> object:
        if id(source) not in self._replaced:
            buffer = _Buffer(source)
            self._unfilled.append(buffer)
            self._replaced[id(source)] = (source, buffer.replacement())
        _, replacement = self._replaced[id(source)]
        return replacement

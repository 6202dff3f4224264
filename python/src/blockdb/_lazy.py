"""Reads the iterators in the result of a transaction's function, if they can use the transaction.

Their writes belong in the commit, so they are read before it. All other iterators stay unchanged.
Reading one ahead could block, run its effects too early, or overwrite an item that it reuses.
"""

from __future__ import annotations

import itertools
import operator
from collections import OrderedDict, defaultdict, deque
from collections.abc import AsyncGenerator, AsyncIterator, Generator, Iterator
from types import AsyncGeneratorType, GeneratorType
from typing import TYPE_CHECKING, Any, NoReturn, cast

from blockdb._references import can_reach
from blockdb._unfinished import refuse_unfinished, values_in
from blockdb.errors import InvalidArgument

if TYPE_CHECKING:
    from blockdb.transaction import Transaction


ITEMS_MAX = 10_000
"""The items that are read from each iterator before the commit. An iterator can be endless."""

_DICTS = (dict, OrderedDict, defaultdict)


def read_ahead[T](result: T, tx: Transaction) -> T:
    """Returns the result with those iterators read that can use `tx`."""
    buffers = _buffers_for(result, tx)
    for buffer in buffers:
        buffer.fill()
    return _with_replacements(result, buffers)


async def read_ahead_async[T](result: T, tx: Transaction) -> T:
    """Like `read_ahead`, and also reads asynchronous iterators."""
    buffers = _buffers_for(result, tx)
    for buffer in buffers:
        await buffer.fill_async()
    return _with_replacements(result, buffers)


class _Buffer:
    """The first items of an iterator. The caller gets `replacement` in its place."""

    def __init__(self, source: Any, tx: Transaction) -> None:
        self.source = source
        self._tx = tx
        self._is_async = not isinstance(source, Iterator)
        self._items: deque[object] = deque()
        self._end: StopIteration | StopAsyncIteration | None = None

    def fill(self) -> None:
        if self._is_async:
            _refuse(self.source, "needs an event loop", "use blockdb.aio")
        write_count = self._tx._write_counter.count
        try:
            while len(self._items) <= ITEMS_MAX:
                self._items.append(next(self.source))
        except StopIteration as end:
            self._end = end
        self._refuse_work_left(write_count)

    async def fill_async(self) -> None:
        if not self._is_async:
            self.fill()
            return
        write_count = self._tx._write_counter.count
        try:
            while len(self._items) <= ITEMS_MAX:
                self._items.append(await anext(self.source))
        except StopAsyncIteration as end:
            self._end = end
        self._refuse_work_left(write_count)

    def _refuse_work_left(self, earlier_write_count: int) -> None:
        """Refuses to commit only a part of the iterator's writes."""
        if self._end is None and self._tx._write_counter.count > earlier_write_count:
            _refuse(self.source, f"writes, and has more than {ITEMS_MAX:,} items", "return a list")
        for inner in _buffers_for(list(self._items), self._tx):
            _refuse(inner.source, "is an item of another iterator", "yield lists")

    def replacement(self) -> object:
        return self._replay_async() if self._is_async else self._replay()

    def _replay(self) -> Generator[object, object, object]:
        try:
            while self._items:
                _refuse_sent((yield self._items.popleft()))
            if isinstance(self._end, StopIteration):
                return self._end.value
            return (yield from self.source)
        finally:
            if type(self.source) is GeneratorType:
                self.source.close()

    async def _replay_async(self) -> AsyncGenerator[object, object]:
        try:
            while self._items:
                _refuse_sent((yield self._items.popleft()))
            if self._end is None:
                async for item in self.source:
                    _refuse_sent((yield item))
        finally:
            if type(self.source) is AsyncGeneratorType:
                await self.source.aclose()


def _buffers_for(result: object, tx: Transaction) -> list[_Buffer]:
    """Returns a buffer for each iterator that can use `tx`. Refuses other unfinished work."""
    values = values_in(result)
    refuse_unfinished(values)
    iterators = {id(each): each for each in values if _is_replaceable(type(each))}
    # If the function has ended the transaction itself, no commit follows.
    if not iterators or tx._native.state != "active":
        return []
    if not can_reach(list(iterators.values()), tx._native):
        return []
    return [_Buffer(it, tx) for it in iterators.values() if can_reach([it], tx._native)]


def _is_replaceable(kind: type) -> bool:
    """Whether a generator can stand in for an object of this type.

    Other iterators can have further methods. `groupby` empties a group when the next one is read.
    """
    is_standard = kind.__module__ in ("builtins", "itertools") and kind is not itertools.groupby
    return is_standard and issubclass(kind, (Iterator, AsyncIterator))


def _with_replacements[T](result: T, buffers: list[_Buffer]) -> T:
    if not buffers:
        return result
    replacements = {id(buffer.source): buffer.replacement() for buffer in buffers}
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

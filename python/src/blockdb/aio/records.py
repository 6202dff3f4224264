"""Results that are read with `async for`."""

from __future__ import annotations

import asyncio
import copy
import os
from collections.abc import AsyncIterator, Mapping
from typing import TYPE_CHECKING, Any, Self

import blockdb
from blockdb import results, tables
from blockdb._calls import start
from blockdb._native import Record
from blockdb._unfinished import TransactionQuery
from blockdb.errors import Unsupported
from blockdb.parquet import CHUNK_ROWS, ParquetFile
from blockdb.tables import ArrowStream

if TYPE_CHECKING:
    import pandas
    import pyarrow


class Records[D = dict[str, Any], T = Record[D]]:
    """Like `blockdb.Records`, for `async for`."""

    def __init__(self, twin: blockdb.Records[D, T]) -> None:
        self._twin = twin

    if not TYPE_CHECKING:

        def __len__(self):
            """Fails, also for `if records`. A template would show 0 after a `TypeError`."""
            raise Unsupported("these records are not read yet; use await records.all()")

    async def __aiter__(self) -> AsyncIterator[T]:
        pages = self._twin._answer.pages(None)
        while page := self._twin._warned(await start(pages.next)):
            for record in page:
                yield record

    async def first(self) -> T | None:
        """`blockdb.Records.first`"""
        page = await start(self._twin._answer.pages(1).next)
        self._twin._warned(page)
        return page[0] if page else None

    async def all(self) -> list[T]:
        """`blockdb.Records.all`"""
        pages = self._twin._answer.pages(None)
        records: list[T] = []
        while page := self._twin._warned(await start(pages.next)):
            records += page
        return records

    async def to_arrow(self, schema: Mapping[str, str] | None = None) -> pyarrow.Table:
        """`blockdb.Records.to_arrow`"""
        capsule = await start(self._twin._answer.arrow_table, tables.chosen(schema))
        return await asyncio.to_thread(tables.read, self._twin._warned(capsule))

    async def to_pandas(self, schema: Mapping[str, str] | None = None) -> pandas.DataFrame:
        """`blockdb.Records.to_pandas`"""
        return await asyncio.to_thread(tables.frame, await self.to_arrow(schema))

    def to_arrow_stream(self, schema: Mapping[str, str] | None = None) -> ArrowStream:
        """`blockdb.Records.to_arrow_stream`

        Libraries block while they read the stream, so call them in another thread:
        `await asyncio.to_thread(polars.DataFrame, records.to_arrow_stream())`.
        """
        return self._twin.to_arrow_stream(schema)

    async def to_parquet(
        self, path: str | os.PathLike[str], schema: Mapping[str, str] | None = None
    ) -> None:
        """`blockdb.Records.to_parquet`"""
        with await asyncio.to_thread(ParquetFile, path, schema) as file:
            chunk: list[Record[D]] = []
            async for record in self:
                if isinstance(record, Record):
                    chunk.append(record)
                if len(chunk) == CHUNK_ROWS:
                    await asyncio.to_thread(file.add, chunk)
                    chunk = []
            await asyncio.to_thread(file.add, chunk)
            await asyncio.to_thread(file.finish)

    def __repr__(self) -> str:
        return repr(self._twin)


class Query[D = dict[str, Any]](Records[D, Record[D]]):
    """The records that match a filter. A slice of it is a query with `skip` and `limit`."""

    _twin: blockdb.records.Query[D]

    __iter__ = None
    """Not iterable: use `async for`."""

    def __getitem__(self, place: slice) -> Self:
        if not isinstance(place, slice):
            raise TypeError(f"a query takes a slice, got {place!r}; use await query[n:].first()")
        part = copy.copy(self)
        part._twin = self._twin[place]
        return part


class TransactionScan[D = dict[str, Any]](Records[D, Record[D]], TransactionQuery):
    """The records of a scan within a transaction."""


class TransactionFind[D = dict[str, Any]](Query[D], TransactionQuery):
    """The records that match a filter within a transaction."""


class Find[D = dict[str, Any]](Query[D]):
    """Like `blockdb.Find`, for `async for`."""

    _twin: blockdb.Find[D]

    def __init__(self, twin: blockdb.Find[D]) -> None:
        super().__init__(twin)

    async def count(self) -> int:
        """`blockdb.Find.count`"""
        return await start(self._twin.count)

    async def page(self, limit: int = 100, cursor: str | None = None) -> results.Page[D]:
        """`blockdb.Find.page`"""
        return await start(self._twin.page, limit, cursor)

    async def explain(self) -> results.Explain:
        """`blockdb.Find.explain`"""
        return await start(self._twin.explain)

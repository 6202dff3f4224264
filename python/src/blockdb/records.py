"""Results that are read on demand.

Reading starts when the first record is requested. Records are fetched in pages, so a loop over a
million records needs only about a thousand native calls. Each loop starts from the beginning and
sees the newest state. Only a slice with an end keeps its records.
"""

from __future__ import annotations

import copy
import operator
import os
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import datetime
from itertools import islice
from typing import TYPE_CHECKING, Any, Self, overload

from blockdb import _html, _native, tables
from blockdb._calls import then
from blockdb._native import Record
from blockdb._unfinished import TransactionQuery
from blockdb.errors import Error, InvalidArgument
from blockdb.filters import Filter
from blockdb.models.naming import check_sort_key
from blockdb.tables import ArrowStream
lazy from blockdb import results
lazy from blockdb.parquet import CHUNK_ROWS, ParquetFile

if TYPE_CHECKING:
    import pandas
    import pyarrow


_FORMS = {"sort": 'write ["-a", "b"] for {"a": -1, "b": 1}', "fields": "name those to use"}
_OTHER = ("0", "false", "-1", "desc", "descending")


def moment(as_of: datetime | str | None, as_of_seq: int | None) -> datetime | str | int | None:
    """Returns the moment of a query as a single value; `None` means the present."""
    if as_of is not None and as_of_seq is not None:
        raise InvalidArgument("as_of and as_of_seq are both given; use only one of them")
    return as_of if as_of_seq is None else as_of_seq


def names(name: str, given: str | Iterable[str]) -> list[str]:
    """Returns the argument `name`, one or several names, as a list. Other values are returned
    unchanged, and the engine rejects them.
    """
    if isinstance(given, str):
        return [given]
    if isinstance(given, (list, tuple)):
        return list(given)
    # Only the keys of a mapping count. That is wrong for pymongo's `-1` and `0`.
    if isinstance(given, Mapping) and name in _FORMS:
        if any(isinstance(it, Mapping) or str(it).lower() in _OTHER for it in given.values()):
            raise InvalidArgument(
                f"{name} must be a str or a list of str, got a mapping; {_FORMS[name]}"
            )
    return list(given) if isinstance(given, Iterable) else given


def order(model: type[Any] | None, sort: str | Iterable[str]) -> list[str]:
    """Like `names`, for the argument `sort` of a collection with this model."""
    keys = names("sort", sort)
    for key in keys if model is not None and isinstance(keys, list) else []:
        check_sort_key(model, key)
    return keys


class _Loop:
    """A loop over records, between the creation of its iterator and its first step."""

    __slots__ = ("__weakref__", "records")

    def __init__(self) -> None:
        self.records: list[Any] | None = None
        """The records that `len` has read for it."""


class Records[D = dict[str, Any], T = Record[D]]:
    """The records of a scan, a query or a log.

    >>> for record in events.scan(prefix="e-"):
    ...     print(record.key, record.document["amount_cents"])
    e-1 1200
    e-2 800
    >>> events.scan(reverse=True).first().key
    'e-2'
    >>> len(events.scan().all())
    2
    """

    # Without `__dict__`, FastAPI reports the error of `keys` instead of writing these attributes.
    __slots__ = ("__weakref__", "_answer", "_loop", "_warned", "_words")

    def __init__(
        self,
        answer: _native.ResultSet,
        words: str,
        warned: Callable[[Any], Any] = lambda read: read,
    ) -> None:
        self._answer = answer
        self._words = words
        # It gets each part that was read, gives the warnings of a verified read, and returns it.
        self._warned = warned
        self._loop: weakref.ref[_Loop] | None = None

    if not TYPE_CHECKING:

        def keys(self):
            """Fails, because `dict()` would take records with two fields for pairs."""
            raise TypeError("records are not a mapping; call all() to get them as a list")

    def _read(self) -> Iterator[T]:
        pages = self._answer.pages(None)
        while page := self._warned(pages.next()):
            yield from page

    def _count(self) -> int:
        return sum(1 for _ in self._read())

    def __iter__(self) -> Iterator[T]:
        loop = _Loop()
        self._loop = weakref.ref(loop)
        return self._run(loop)

    def _run(self, loop: _Loop) -> Iterator[T]:
        records = loop.records
        del loop
        yield from self._read() if records is None else records

    def __len__(self) -> int:
        """Returns the number of records that a loop would get now."""
        loop = None if self._loop is None else self._loop()
        if loop is None:
            return self._count()
        # `list` asks for the length after it has created its iterator. One read serves both.
        records = list(self._read())
        loop.records = records
        return len(records)

    def __bool__(self) -> bool:
        """Whether there is a record."""
        return self.first() is not None

    def first(self) -> T | None:
        """Returns the first record, or `None` if there is none."""
        page: list[T] = self._warned(self._answer.pages(1).next())
        return page[0] if page else None

    def all(self) -> list[T]:
        """Returns all records as a list."""
        return list(self._read())

    def to_arrow(self, schema: Mapping[str, str] | None = None) -> pyarrow.Table:
        """Returns all records as a table.

        The columns are `$key`, `$seq`, `$time`, `$revision`, `$actor`, `$transaction` and the
        fields of the documents. Their types suit all values, unless `schema` names the type of a
        field: `boolean`, `integer`, `float`, `string`, `binary`, `timestamp`, `json`, or one of
        these with `[]` for arrays.

            payments.scan().to_arrow(schema={"payload": "json"})
        """
        # Fail before reading if pyarrow is missing.
        import pyarrow  # noqa: F401

        return tables.read(self._warned(self._answer.arrow_table(tables.chosen(schema))))

    def to_pandas(self, schema: Mapping[str, str] | None = None) -> pandas.DataFrame:
        """Returns all records as a `pandas.DataFrame` with the columns of `to_arrow`."""
        return tables.frame(self.to_arrow(schema))

    def to_arrow_stream(self, schema: Mapping[str, str] | None = None) -> ArrowStream:
        """Returns the records for libraries that read Arrow streams, such as DuckDB and Polars.

        There can be more records than fit into memory. The types of the columns come from `schema`,
        from the schema of the collection, and then from the first 65,536 records. A later value
        that does not fit ends the stream with an error. `to_arrow` explains `schema`.

            stream = payments.scan().to_arrow_stream(schema={"payload": "json"})
            duckdb.sql("SELECT user, sum(amount_cents) FROM stream GROUP BY user")
        """
        return ArrowStream(lambda: self._answer.arrow_stream(tables.chosen(schema)))

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        """Lets libraries read the records like `to_arrow_stream()`: `polars.DataFrame(records)`."""
        return self.to_arrow_stream().__arrow_c_stream__(requested_schema)

    def to_parquet(
        self, path: str | os.PathLike[str], schema: Mapping[str, str] | None = None
    ) -> None:
        """Writes all records to a Parquet file with the columns of `to_arrow`.

        There can be more records than fit into memory. `blockdb.read_parquet` reads the file.
        """
        with ParquetFile(path, schema) as file:
            records = (it for it in self if isinstance(it, Record))
            while chunk := list(islice(records, CHUNK_ROWS)):
                file.add(chunk)
            file.finish()

    def __repr__(self) -> str:
        return f"<{self._words}>"

    def _repr_html_(self) -> str | None:
        """The first records as a table, for notebooks."""
        # One more record than are shown tells whether there are more.
        pages = self._answer.pages(_html.ROWS_MAX + 1)
        records: list[Record[D]] = []
        try:
            while page := pages.next():
                records += [it for it in page if isinstance(it, Record)]
        except Error:
            # The notebook shows the text instead, for example after the database was closed.
            return None
        return _html.table(records)


class Window:
    """The part of its result that a query returns."""

    __slots__ = ("limit", "skip")

    def __init__(self, skip: int, limit: int | None) -> None:
        self.skip = skip
        self.limit = limit

    def sliced(self, start: int, stop: int | None) -> Window:
        """Returns the part of this one from `start` on, and before `stop`."""
        ends = [end for end in (stop, self.limit) if end is not None]
        return Window(self.skip + start, max(min(ends) - start, 0) if ends else None)

    def count(self, total: int) -> int:
        """Returns the number of its records, if the whole result has `total`."""
        rest = max(total - self.skip, 0)
        return rest if self.limit is None else min(rest, self.limit)


class Query[D = dict[str, Any]](Records[D, Record[D]]):
    """The records that match a filter. A slice of it is a query with `skip` and `limit`.

    A slice with an end reads its records at their first use and keeps them, so a page of Django's
    `Paginator` needs one query.

    >>> ordered = events.find(sort="amount_cents")
    >>> [record.key for record in ordered[1:5]], ordered[0].key, len(ordered)
    (['e-1'], 'e-2', 2)
    """

    __slots__ = ("_find", "_is_page", "_is_slice", "_page", "_window")

    def __init__(
        self, find: Callable[[Window], _native.ResultSet], window: Window, words: str
    ) -> None:
        super().__init__(find(window), words)
        self._find = find
        self._window = window
        self._is_slice = False
        self._is_page = False
        self._page: list[Record[D]] | None = None

    @overload
    def __getitem__(self, place: int) -> Record[D]: ...

    @overload
    def __getitem__(self, place: slice) -> Self: ...

    def __getitem__(self, place: int | slice) -> Any:
        if not isinstance(place, slice):
            position = _position(place)
            found = self.all()[position:] if self._is_page else self[position : position + 1].all()
            if not found:
                raise IndexError(f"the query has no record at position {position}")
            return found[0]
        if place.step not in (None, 1):
            raise InvalidArgument(f"a slice of a query has the step {place.step}; leave it out")
        start = _position(place.start or 0)
        stop = None if place.stop is None else _position(place.stop)
        part = copy.copy(self)
        part._window = self._window.sliced(start, stop)
        part._answer = self._find(part._window)
        part._loop = None
        part._is_slice = True
        part._is_page = self._is_page or stop is not None
        part._page = None if self._page is None else self._page[start:stop]
        return part

    def _read(self) -> Iterator[Record[D]]:
        if self._is_page and self._page is None:
            self._page = list(super()._read())
        return super()._read() if self._page is None else iter(self._page)

    def first(self) -> Record[D] | None:
        """Returns the first record, or `None` if there is none."""
        return next(self._read(), None) if self._is_page else super().first()


def _position(given: Any) -> int:
    position = operator.index(given)
    if position < 0:
        raise InvalidArgument(
            f"a query cannot count from its end, got {position}; reverse its sort instead"
        )
    return position


class TransactionScan[D = dict[str, Any]](Records[D, Record[D]], TransactionQuery):
    """The records of a scan within a transaction."""

    __slots__ = ()


class TransactionFind[D = dict[str, Any]](Query[D], TransactionQuery):
    """The records that match a filter within a transaction."""

    __slots__ = ()


class Find[D = dict[str, Any]](Query[D]):
    """The records that match a filter.

    >>> large = events.find({"amount_cents": {"$gt": 1000}})
    >>> large
    <find in events: {'amount_cents': {'$gt': 1000}}>
    >>> large.count(), [record.key for record in large]
    (1, ['e-1'])
    """

    __slots__ = ("_all_revisions", "_as_of", "_collection", "_fields", "_filter", "_sort")

    def __init__(
        self,
        collection: _native.Collection,
        name: str,
        filter: Filter | None,
        sort: list[str],
        fields: list[str],
        limit: int | None,
        as_of: datetime | str | int | None = None,
        all_revisions: bool = False,
        skip: int = 0,
    ) -> None:
        # The engine rejects a filter that is not a mapping.
        own: Any = dict(filter) if isinstance(filter, (dict, Mapping)) else filter

        def find(part: Window) -> _native.ResultSet:
            return collection.find(own, sort, fields, part.limit, as_of, all_revisions, part.skip)

        super().__init__(find, Window(skip, limit), name)
        self._collection = collection
        self._filter = own
        self._sort = sort
        self._fields = fields
        self._as_of = as_of
        self._all_revisions = all_revisions

    def __repr__(self) -> str:
        return f"<find in {self._words}: {self._filter or {}}>"

    def _count(self) -> int:
        if self._window.limit is not None:
            return super()._count()
        return self._window.count(self._total())

    def _total(self) -> int:
        return self._collection.count(self._filter, self._as_of, self._all_revisions)

    def count(self) -> int:
        """Returns the number of matching records, regardless of `skip` and `limit`.

        A slice counts only its own records.
        """
        return then(self._total(), self._window.count) if self._is_slice else self._total()

    def page(self, limit: int = 100, cursor: str | None = None) -> results.Page[D]:
        """Returns one page, from the beginning or after `cursor`. All pages show the same snapshot.

        `skip` applies to the first page.

        >>> page = events.find({}).page(limit=1)
        >>> [record.key for record in page.records]
        ['e-1']
        >>> [record.key for record in events.find({}).page(1, page.next_cursor).records]
        ['e-2']
        """
        told = self._collection.page(
            self._filter,
            self._sort,
            self._fields,
            limit,
            cursor,
            self._as_of,
            self._all_revisions,
            self._window.skip,
        )
        return then(told, lambda it: results.Page(records=it[0], next_cursor=it[1]))

    def explain(self) -> results.Explain:
        """Runs the query. Returns its plan and the amount of data read.

        >>> events.find({"$key": "e-1"}).explain().records_read
        1
        """
        told = self._collection.explain(
            self._filter,
            self._sort,
            self._fields,
            self._window.limit,
            self._as_of,
            self._all_revisions,
            self._window.skip,
        )
        return results.read(results.Explain, told)

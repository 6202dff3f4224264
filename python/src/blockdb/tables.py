"""Passes records to libraries that read Apache Arrow: pyarrow, pandas, Polars, DuckDB.

The native half converts the records to columns, without a Python object per value.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from blockdb import _native
from blockdb._native import Record

if TYPE_CHECKING:
    import pandas
    import pyarrow


class ArrowStream:
    """Records that libraries read as an Arrow stream, batch by batch.

    Each reading starts from the beginning and sees the newest state.
    """

    def __init__(self, begin: Callable[[], object]) -> None:
        self._begin = begin

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        """Returns the stream for the Arrow PyCapsule interface."""
        return self._begin()


def chosen(schema: Mapping[str, str] | None) -> list[tuple[str, str]]:
    """Returns the types that the caller has chosen for fields. The engine rejects other values."""
    if schema is None:
        return []
    return list(schema.items()) if isinstance(schema, Mapping) else schema


def read(capsule: object) -> pyarrow.Table:
    """Returns the table of a native stream. The values are not copied."""
    import pyarrow

    return pyarrow.table(ArrowStream(lambda: capsule))


def arrow_table(
    records: Sequence[Record[Any]], schema: Mapping[str, str] | None = None
) -> pyarrow.Table:
    """Returns a table of records, with the columns of `Records.to_arrow`.

    Nested values that do not fit into one column are refused.
    """
    return read(_native.arrow_of(records, chosen(schema)))


def frame(table: pyarrow.Table) -> pandas.DataFrame:
    """Converts a table without rounding integers, which pyarrow does if values are missing."""
    import pandas
    import pyarrow

    nullable = {pyarrow.int64(): pandas.Int64Dtype()}
    gaps = [
        (place, name, column)
        for place, (name, column) in enumerate(zip(table.column_names, table.columns, strict=True))
        if column.type in nullable and column.null_count
    ]
    # Integers within arrays and objects become Python objects.
    others = table.drop_columns([name for _, name, _ in gaps])
    result: pandas.DataFrame = others.to_pandas(integer_object_nulls=True)
    for place, name, column in gaps:
        result.insert(place, name, column.to_pandas(types_mapper=nullable.get))
    return result

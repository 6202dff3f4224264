"""Writes records to Parquet files, and reads the rows of such files as documents, with pyarrow.

All columns of a file have one type, which is known only after the last record. So records are first
written to a temporary file next to the target. Memory is limited by the records of one chunk.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from datetime import tzinfo
from typing import TYPE_CHECKING, Any
lazy import tempfile

from blockdb._native import OutputFile, Record
from blockdb.errors import InvalidArgument
from blockdb.rows import Row, documents
from blockdb.tables import arrow_table

if TYPE_CHECKING:
    import pyarrow

CHUNK_ROWS = 10_000
"""Number of rows that are converted together."""

_GROUP_BYTES = 64 << 20
"""Size of a row group. Readers are slow with many small ones."""


class ParquetFile:
    """A Parquet file that is being written. It appears under its name when it is complete."""

    def __init__(
        self, path: str | os.PathLike[str], schema: Mapping[str, str] | None = None
    ) -> None:
        self._chosen = schema
        self._schema: pyarrow.Schema = arrow_table([], schema).schema
        self._chunks = 0
        self._output = OutputFile(os.fspath(path))
        # The folder of a pipe or a device may not be writable.
        is_stream = os.path.exists(path) and not os.path.isfile(path)
        folder = None if is_stream else os.path.dirname(os.path.realpath(path))
        self._spool = tempfile.TemporaryFile(dir=folder)

    def __enter__(self) -> ParquetFile:
        return self

    def __exit__(self, *_: object) -> None:
        self._output.discard()
        self._spool.close()

    def add(self, records: Sequence[Record[Any]]) -> None:
        """Adds a chunk of records. New fields become columns."""
        import pyarrow

        table = arrow_table(records, self._chosen)
        try:
            schemas = [self._schema, table.schema]
            self._schema = pyarrow.unify_schemas(schemas, promote_options="permissive")
        except (pyarrow.ArrowInvalid, pyarrow.ArrowTypeError) as error:
            raise _mixed(error) from error
        options = pyarrow.ipc.IpcWriteOptions(compression="zstd")
        with pyarrow.ipc.new_stream(self._spool, table.schema, options=options) as stream:
            stream.write_table(table)
        self._chunks += 1

    def finish(self) -> None:
        """Writes the file. An existing one is replaced."""
        import pyarrow
        import pyarrow.parquet

        try:
            sink = pyarrow.PythonFile(self._output, mode="w")
            with pyarrow.parquet.ParquetWriter(sink, self._schema, compression="zstd") as writer:
                for group in self._groups():
                    writer.write_table(group)
        except (
            pyarrow.ArrowInvalid,
            pyarrow.ArrowTypeError,
            pyarrow.ArrowNotImplementedError,
        ) as error:
            raise _mixed(error) from error
        self._output.commit()

    def _groups(self) -> Iterator[pyarrow.Table]:
        """Returns all records in tables with the same columns."""
        import pyarrow

        self._spool.seek(0)
        empty = self._schema.empty_table()
        group, size = [empty], 0
        for _ in range(self._chunks):
            with pyarrow.ipc.open_stream(self._spool) as stream:
                chunk = stream.read_all()
            # Adds missing columns, and converts the others to the common type.
            chunk = pyarrow.concat_tables([empty, chunk], promote_options="permissive")
            group.append(chunk)
            size += chunk.nbytes
            if size >= _GROUP_BYTES:
                yield pyarrow.concat_tables(group)
                group, size = [empty], 0
        yield pyarrow.concat_tables(group)


def _mixed(error: Exception) -> InvalidArgument:
    return InvalidArgument(
        f"a field cannot be a column of the file: {error}; "
        'use schema={"field": "json"} with its name, or exclude it with find(..., fields=[...])'
    )


def _values(name: str, column: Any) -> list[Any]:
    try:
        return list(column.to_pylist())
    except OverflowError as error:
        raise InvalidArgument(
            f"the column {name!r} has a time outside of the years 1 to 9999; "
            "write it as text, or as null"
        ) from error


def read_parquet(path: str | os.PathLike[str], *, time_zone: tzinfo | None = None) -> Iterator[Row]:
    """Reads the rows of a Parquet file as keys and documents, for `insert_many`.

    A file of `to_parquet` contains the keys. For other files the key is `None`, and the collection
    takes it from its `key_field` or creates one. Times without a time zone become text, unless
    `time_zone` is given. So do dates and exact decimals.

        events.scan().to_parquet("events.parquet")
        copy.insert_many(blockdb.read_parquet("events.parquet"))
    """
    import pyarrow.parquet

    # As nanoseconds, the INT96 times of Spark overflow after the year 2262.
    with pyarrow.parquet.ParquetFile(path, coerce_int96_timestamp_unit="us") as file:
        for batch in file.iter_batches(batch_size=CHUNK_ROWS):
            columns = map(_values, batch.schema.names, batch.columns, strict=True)
            yield from documents(batch.schema.names, zip(*columns, strict=True), time_zone)

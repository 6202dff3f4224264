"""Import and export of files. The engine checks the options, and rejects unknown ones."""

import io
import os
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, tzinfo
from typing import Any, Literal, TypedDict, Unpack

from blockdb import _native
from blockdb._zones import zone_name
from blockdb.errors import InvalidArgument
lazy from blockdb import results

type _Path = str | os.PathLike[str]


class ImportOptions(TypedDict, total=False):
    """The options of `Database.import_files`. `None` stands for the default."""

    key_field: str | None
    """The field that contains the key (default: that of the collection, or generated keys)."""
    on_existing: Literal["reject", "skip", "revise"] | None
    """What to do with a document whose key exists (default: `reject`)."""
    on_error: Literal["stop", "skip"] | None
    """Whether a rejected document raises its error (default), or is listed in the report."""
    mark_missing: bool
    """Mark records as ended whose keys are not in the input. Needs `on_existing="revise"`."""
    missing_max: int | None
    """Number of records that `mark_missing` may end (default: half of them)."""
    state: _Path | None
    """A file that remembers how far each input is stored. The next import continues there."""
    batch: int | None
    """Number of documents per commit (default: 1,000)."""
    records_at: str | None
    """The field with the list of documents, if the input is an object around it, or a sheet."""
    records: bool
    """Read the input as an export of BlockDB, even if it is not detected as one."""
    as_is: bool
    """Store every document unchanged, even if the input is a known export format."""
    round_decimals: bool
    """Round decimals that a float cannot represent, instead of rejecting them."""
    time_field: str
    """The field with the time of the events, if another one is recognised. `$time` means none."""
    time_format: str
    """The notation of these times, such as `%d/%m/%Y`, if it is not recognised."""
    time_zone: str | tzinfo
    """The zone of times without an offset. The default is UTC."""
    keep_all: bool
    """Store values that would be rejected in another form, mostly as text."""
    expand_dots: bool
    """Convert field names that contain a dot to nested objects."""
    unpack: str | None
    """A field whose text is a JSON object, such as `log` of Docker. It is stored as an object."""
    add_fields: Mapping[str, str] | None
    """Text fields that each document gets, such as `{"account": "checking"}`."""
    encoding: str | None
    """The encoding, such as `windows-1252`, if it is neither UTF-8 nor UTF-16."""
    format: Literal["json", "csv", "tsv", "copy"] | None
    """The format of the input, if it is not detected."""
    types: Mapping[str, Literal["text", "int", "float", "debit", "bool", "timestamp"]] | None
    """For tables: the types of columns. `*` stands for all others."""
    separator: str | None
    """For tables: the character between the fields."""
    decimal: Literal["point", "comma"] | None
    """For tables: the character before the decimals of a number."""
    header: int | None
    """For tables: the line of the header, from 1, if it is not the first row; 0 for none."""
    columns: Sequence[str] | None
    """For tables: the names of the columns. With `header`, they replace those of the header."""
    no_quotes: bool
    """For tables: read quotes as part of the values."""


class ExportOptions(TypedDict, total=False):
    """The options of `Database.export_file`. `None` stands for the default."""

    format: Literal["jsonl", "csv", "parquet"] | None
    """The format. By default, `.csv` and `.parquet` in the name choose it, or else `jsonl`."""
    fields: str | Sequence[str] | None
    """The columns of a table: one name or a list of fields, `$key`, `$revision` and the like."""
    documents: bool
    """Write only the documents, without key, revision and time."""
    extended_json: bool
    """Write only the documents, as MongoDB Extended JSON."""
    filter: Mapping[str, Any] | None
    """Write only records that match this filter."""
    newest: bool
    """Write only the newest revision of each key, without ended records."""
    all_revisions: bool
    """Write all revisions, also to a table or with a filter."""
    as_of: datetime | str | None
    """Like `newest`, for the state at this time."""
    as_of_seq: int | None
    """Like `newest`, for the state after the record with this sequence number."""
    after: int | datetime | str | None
    """Write only records after this position, such as `next` of an earlier export."""
    since: datetime | str | None
    """Write only records from this time on. Also `yesterday`, `2h` or `2026-03-03`."""
    until: int | datetime | str | None
    """Write only records up to this time, the end of this day, or this sequence number."""
    time: str | None
    """The field of the period, or `$time` for the commit time. An event time makes it required."""
    time_zone: str | tzinfo | None
    """The time zone in which days begin, such as `Europe/Zurich` (default: `UTC`)."""
    skip_damaged: bool
    """Write all records that are not damaged, and then raise `Corrupt` if some are."""


class Transfers:
    """The methods of `Database` for files. The files are on this machine, also with a server."""

    _native: _native.Database

    def import_files(
        self, name: str, files: _Path | Iterable[_Path], **options: Unpack[ImportOptions]
    ) -> results.ImportReport:
        r"""Reads files into a collection, which is created if it does not exist.

        `files` are files, folders or patterns with JSON in any layout, CSV, or the exports of other
        databases, also compressed. The report has `notes` about what was guessed or converted.

        The first rejected document raises its error, unless `on_error` is `"skip"`. Earlier batches
        stay stored, also after Ctrl-C. With `state`, the next call continues there.

        >>> from pathlib import Path
        >>> _ = Path("sales.csv").write_text("number,amount\nS-1,12.5\nS-2,8\n")
        >>> report = db.import_files("sales", "sales.csv", key_field="number")
        >>> report.inserted, report.notes
        (2, ['the input is a table with the columns number (text), amount (number)'])
        """
        told = self._native.import_files(name, _listed(files), _described(options))
        return results.read(results.ImportReport, told)

    def preview_import(
        self, name: str, files: _Path | Iterable[_Path], **options: Unpack[ImportOptions]
    ) -> results.ImportPreview:
        """Reads files like `import_files`, but stores nothing. Describes their documents.

        It does not check the schema, nor whether keys exist.
        """
        told = self._native.preview_import(name, _listed(files), _described(options))
        return results.read(results.ImportPreview, told)

    def export_file(
        self, name: str, path: _Path, **options: Unpack[ExportOptions]
    ) -> results.ExportReport:
        """Writes the records of a collection to a file, by default all revisions as JSON lines.

        An existing file is replaced when the export is complete. A name that ends with `.gz` or
        `.zst` compresses it.

        >>> db.export_file("events", "events.jsonl.gz").exported
        2
        >>> db.import_files("copy", "events.jsonl.gz").inserted
        2
        """
        told = self._native.export_file(name, path, _described(options))
        return results.read(results.ExportReport, told)


def _listed(files: _Path | Iterable[_Path]) -> list[_Path]:
    """Returns one or several paths as a list. The engine rejects items that are not paths."""
    if isinstance(files, (str, bytes, os.PathLike)) or not isinstance(files, Iterable):
        return [files]
    if isinstance(files, io.IOBase):
        raise InvalidArgument("files is an open file; pass its path")
    return list(files)


def _described(options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the options with paths, time zones and the types of columns as text."""
    described = {
        name: os.fspath(value) if isinstance(value, os.PathLike) else value
        for name, value in options.items()
    }
    if "time_zone" in described:
        described["time_zone"] = zone_name(described["time_zone"])
    if isinstance(described.get("add_fields"), Mapping):
        described["add_fields"] = dict(described["add_fields"])
    # The engine rejects a class such as `int`, and lists the names of the types.
    types = described.get("types")
    if isinstance(types, Mapping):
        described["types"] = {name: _shown(kind) for name, kind in types.items()}
    elif isinstance(types, type):
        described["types"] = repr(types)
    return described


def _shown(value: object) -> str:
    return value if isinstance(value, str) else repr(value)

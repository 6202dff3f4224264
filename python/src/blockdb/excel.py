"""Reads the rows of Excel files as documents, with openpyxl.

Each cell keeps the type that it has in the file. Sheets are made for people, so a warning names
cells and sheets that may not be read as their author meant them.
"""

import os
import re
import warnings
from collections.abc import Generator, Iterable, Iterator
from contextlib import closing
from datetime import datetime, time, tzinfo
from itertools import islice, zip_longest
from typing import Any
lazy from zipfile import BadZipFile

from blockdb.errors import InvalidArgument
from blockdb.rows import Row, documents

_TOTALS = {
    "total",
    "totals",
    "grand total",
    "subtotal",
    "sum",
    "gesamt",
    "summe",
    "somme",
    "totale",
    "somma",
    "suma",
    "totaal",
    "合計",
    "总计",
}
"""Words that begin a row with the sums of the columns."""


def read_excel(
    path: str | os.PathLike[str],
    *,
    sheet: str | None = None,
    header_row: int = 1,
    time_zone: tzinfo | None = None,
) -> Iterator[Row]:
    """Reads the rows of an Excel file (.xlsx) as keys and documents, for `insert_many`.

    `header_row` is the number of the row with the names of the fields. Without `sheet`, the first
    sheet is read. Empty cells give no field, and empty rows no document. A formula gives its last
    result, and no field if this is an error. Times become text, unless you name their `time_zone`,
    because Excel stores none. Dates always become text.

        people.insert_many(blockdb.read_excel("people.xlsx"))
    """
    with closing(_open(path, has_results=True)) as workbook:
        place = _choose(workbook, sheet)
        with closing(_Formulas(path, place)) as formulas:
            rows = _rows(_cells(workbook, place, header_row), formulas)
            _, header = next(rows, (header_row, []))
            fields = [None if cell is None else str(cell).strip() or None for cell in header]
            while fields and fields[-1] is None:
                fields.pop()
            yield from documents(
                [name for name in fields if name is not None],
                (_named(fields, number, row) for number, row in _checked(fields, rows)),
                time_zone,
            )


def _open(path: str | os.PathLike[str], *, has_results: bool) -> Any:
    """Opens a workbook. Its cells have the results of formulas, or else the formulas."""
    from openpyxl.reader.excel import ExcelReader
    from openpyxl.utils.exceptions import InvalidFileException

    try:
        reader: Any = ExcelReader(path, read_only=True, data_only=has_results)
        reader.read_strings = lambda: _read_texts(reader)
        reader.read()
        return reader.wb
    except (BadZipFile, InvalidFileException) as error:
        raise InvalidArgument(
            f"{os.fspath(path)} is empty, damaged or not in the format .xlsx; "
            "save it as .xlsx, or import CSV with the command blockdb import"
        ) from error


def _read_texts(reader: Any) -> None:
    """Reads the texts that cells share, with their escapes.

    openpyxl would decode only the escape of an underscore, after which the others are ambiguous.
    """
    from openpyxl.cell.text import Text
    from openpyxl.xml.constants import SHARED_STRINGS, SHEET_MAIN_NS
    from openpyxl.xml.functions import iterparse

    part = reader.package.find(SHARED_STRINGS)
    if part is None:
        return
    with reader.archive.open(part.PartName[1:]) as source:
        for _, node in iterparse(source):
            if node.tag == f"{{{SHEET_MAIN_NS}}}si":
                reader.shared_strings.append(Text.from_tree(node).content)
                node.clear()


def _unescaped(text: str) -> str:
    """Decodes `_xHHHH_`, a unit of UTF-16 that XML cannot contain (ECMA-376, ST_Xstring)."""
    if "_x" not in text:
        return text
    units = re.sub("_x([0-9A-Fa-f]{4})_", lambda found: chr(int(found[1], 16)), text)
    return units.encode("utf-16-le", "surrogatepass").decode("utf-16-le", "surrogatepass")


def _choose(workbook: Any, sheet: str | None) -> int:
    """Returns the place of the sheet to read."""
    names = [each.title for each in workbook.worksheets]
    if sheet is not None:
        if sheet not in names:
            raise InvalidArgument(f"there is no sheet {sheet!r}; the file has {names}")
        return names.index(sheet)
    others = [name for place, name in enumerate(names) if place and _has_table(workbook, place)]
    if others:
        _warn(f"only the sheet {names[0]!r} is read, and not {others}; choose one with sheet=")
    return 0


def _has_table(workbook: Any, place: int) -> bool:
    """Whether a sheet has at least two rows with values."""
    rows = _cells(workbook, place, 1)
    filled = (row for row in rows if any(cell.value is not None for cell in row))
    return len(list(islice(filled, 2))) == 2


def _cells(workbook: Any, place: int, first_row: int) -> Iterator[Any]:
    """Returns the cells of each row of a sheet, also for empty rows."""
    sheet = workbook.worksheets[place]
    # Some programs write a wrong size of the sheet.
    sheet.reset_dimensions()
    rows: Iterable[Any] = sheet.iter_rows(min_row=first_row)
    return iter(rows)


class _Formulas:
    """Finds formulas without a result, as libraries write them. They look like empty cells.

    The file is only read a second time if it has such cells.
    """

    def __init__(self, path: str | os.PathLike[str], place: int) -> None:
        self._rows = self._read(path, place)
        self._number = 0
        self._row: Any = ()

    @staticmethod
    def _read(path: str | os.PathLike[str], place: int) -> Generator[Any]:
        with closing(_open(path, has_results=False)) as workbook:
            yield from _cells(workbook, place, 1)

    def check(self, cell: Any) -> None:
        """Raises an error if an empty cell has a formula. Cells must come in order."""
        while self._number < cell.row:
            self._row = next(self._rows)
            self._number += 1
        if self._row[cell.column - 1].data_type == "f":
            raise InvalidArgument(
                f"the formula in cell {cell.coordinate} has no stored result; "
                "open the file in a spreadsheet and save it again"
            )

    def close(self) -> None:
        self._rows.close()


def _rows(rows: Iterator[Any], formulas: _Formulas) -> Iterator[tuple[int, list[Any]]]:
    """Returns the number and the values of each row that is not empty."""
    from openpyxl.cell.read_only import EMPTY_CELL

    columns_with_errors = set()
    for row in rows:
        for cell in row:
            # A formula whose result is an empty text has another type.
            if cell.value is None and cell is not EMPTY_CELL and cell.data_type == "n":
                formulas.check(cell)
            elif cell.data_type == "e" and cell.column not in columns_with_errors:
                columns_with_errors.add(cell.column)
                _warn(f"cell {cell.coordinate} has the error {cell.value}; errors give no field")
        values = [_value(cell) for cell in row]
        if any(value is not None for value in values):
            number = next(cell.row for cell in row if cell.value is not None)
            yield number, values


def _value(cell: Any) -> Any:
    """Returns the value of a cell. Excel stores a date as the time of its midnight."""
    from openpyxl.styles.numbers import is_datetime

    value = cell.value
    if cell.data_type == "e":
        return None
    if isinstance(value, str):
        return _unescaped(value)
    is_midnight = isinstance(value, datetime) and value.time() == time()
    if is_midnight and is_datetime(cell.number_format) == "date":
        return value.date()
    return value


def _checked(
    fields: list[str | None], rows: Iterator[tuple[int, list[Any]]]
) -> Iterator[tuple[int, list[Any]]]:
    """Passes the rows on. Warns of columns with both texts and other values, and of a total."""
    # For each column: whether its first value is a text, or None after the warning.
    has_texts: dict[str | None, bool | None] = {}
    number, first = 0, None
    for number, row in rows:
        for name, value in zip(fields, row, strict=False):
            is_text = isinstance(value, str)
            if value is not None and has_texts.setdefault(name, is_text) == (not is_text):
                has_texts[name] = None
                _warn(
                    f"the column {name!r} has both texts and other values, from {value!r} in row "
                    f"{number} on; each value keeps its type"
                )
        first = next(value for value in row if value is not None)
        yield number, row
    if isinstance(first, str) and first.strip(" :").lower() in _TOTALS:
        _warn(f"row {number} looks like a total, and became a document like the others")


def _named(fields: list[str | None], number: int, row: list[Any]) -> list[Any]:
    """Returns the values of the columns with a name. Values in other columns are an error."""
    named = []
    for column, (name, value) in enumerate(zip_longest(fields, row), 1):
        if name is not None:
            named.append(value)
        elif value is not None:
            raise InvalidArgument(
                f"row {number} has a value in column {column}, which has no name in the header; "
                "name the column, or choose another row with header_row"
            )
    return named


def _warn(message: str) -> None:
    # The message is about the file, and not about a line of the caller.
    warnings.warn(message, stacklevel=1)

"""Converts the rows of a table to documents.

Tables have values that documents cannot contain. Exact numbers (`Decimal`), dates, and times
without a time zone become text, so that no digit is lost and no time zone is guessed. Null and a
missing field are the same in a table, so neither becomes a field.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import date, datetime, time, tzinfo
from decimal import Decimal
from typing import Any

from blockdb.errors import InvalidArgument

type Row = tuple[str | None, dict[str, Any]]
"""A key and a document, as `insert_many` takes them. `None` lets the collection choose the key."""

_ATTRIBUTES = ("$seq", "$revision", "$time", "$actor", "$transaction")
"""Columns that exports of BlockDB have next to `$key`. Each log has its own values for them."""


def documents(
    names: Sequence[str], rows: Iterable[Sequence[Any]], time_zone: tzinfo | None
) -> Iterator[Row]:
    """Returns the key and the document of each row. Only the column `$key` contains keys."""
    repeated = [name for name, count in Counter(names).items() if count > 1]
    if repeated:
        raise InvalidArgument(f"several columns have the same name; rename them: {repeated}")
    has_keys = "$key" in names
    for row in rows:
        cells = zip(names, row, strict=True)
        document = {name: _value(cell, time_zone) for name, cell in cells if cell is not None}
        key = None
        if has_keys:
            key = document.pop("$key", None)
            for name in _ATTRIBUTES:
                document.pop(name, None)
        yield key, document


def _value(cell: Any, time_zone: tzinfo | None) -> Any:
    """Converts a value of pyarrow or openpyxl to one of a document."""
    if isinstance(cell, (str, int, float, bytes)):
        return cell
    if isinstance(cell, Decimal):
        return format(cell, "f")
    if isinstance(cell, datetime):
        if cell.tzinfo is None and time_zone is not None:
            return cell.replace(tzinfo=time_zone)
        return cell.isoformat() if cell.tzinfo is None else cell
    if isinstance(cell, (date, time)):
        return cell.isoformat()
    if isinstance(cell, list):
        # pyarrow returns a map as a list of pairs. Other lists contain no tuples.
        if cell and isinstance(cell[0], tuple):
            cell = dict(cell)
        else:
            return [_value(item, time_zone) for item in cell]
    if isinstance(cell, dict):
        inner = cell.items()
        return {name: _value(value, time_zone) for name, value in inner if value is not None}
    # The engine accepts other types or names the field.
    return cell

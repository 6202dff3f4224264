"""Shows records as a table in notebooks."""

from collections.abc import Sequence
from typing import Any
lazy from html import escape

from blockdb._native import Record

ROWS_MAX = 20
COLUMNS_MAX = 12
CHARS_MAX = 80


def table(records: Sequence[Record[Any]]) -> str:
    """Returns a table with a row for each record, of which there are at most `ROWS_MAX`."""
    shown = records[:ROWS_MAX]
    names = list(dict.fromkeys(name for record in shown for name in record.stored))
    columns, more_columns = names[:COLUMNS_MAX], len(names) > COLUMNS_MAX
    head = ["$key", *columns, *["…"] * more_columns]
    rows = ["".join(f"<th>{_cut(name)}</th>" for name in head)]
    for record in shown:
        cells = [record.key, *(record.stored.get(name, "") for name in columns)]
        rows.append("".join(f"<td>{_cut(cell)}</td>" for cell in cells))
    body = "".join(f"<tr>{row}</tr>" for row in rows)
    note = f"<p>the first {ROWS_MAX} records</p>" if len(records) > ROWS_MAX else ""
    return f"<table>{body}</table>{note}"


def _cut(value: Any) -> str:
    text = str(value)
    return escape(text if len(text) <= CHARS_MAX else text[: CHARS_MAX - 1] + "…")

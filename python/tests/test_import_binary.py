"""Imports the workbooks of openpyxl and the Parquet files of pyarrow."""

from datetime import date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

import blockdb

openpyxl = pytest.importorskip("openpyxl")
pyarrow = pytest.importorskip("pyarrow")
parquet = pytest.importorskip("pyarrow.parquet")


def imported(path: Path, **options: Any) -> list[Any]:
    with blockdb.open(":memory:") as db:
        db.import_files("c", path, **options)
        return [record.document for record in db.collection("c").scan()]


def test_a_sheet_is_chosen_and_read_like_a_statement(tmp_path: Path) -> None:
    book = openpyxl.Workbook()
    book.create_sheet("Notes").append(["Thank you"])
    sheet = book.create_sheet("03.2026")
    sheet.append(["Account 4711"])
    sheet.append(["Date", "Code", "Amount", "Fee"])
    sheet.append([date(2026, 3, 4), "007", 1.234, "0,50 €"])
    sheet.append([datetime(2026, 3, 5, 9, 30), "008", 2])
    sheet.append(["Total", None, 3.234])
    path = tmp_path / "a.xlsx"
    book.save(path)
    with pytest.raises(blockdb.InvalidArgument, match="2 sheets"):
        imported(path)
    assert imported(path, records_at="03.2026") == [
        {"Date": "2026-03-04", "Code": "007", "Amount": 1.234, "Fee": 0.5},
        {"Date": "2026-03-05T09:30:00", "Code": "008", "Amount": 2},
    ]


def test_each_row_gets_a_merged_date_but_not_a_merged_amount(tmp_path: Path) -> None:
    book = openpyxl.Workbook()
    sheet = book.active
    sheet.append(["Date", "Text", "Amount"])
    sheet.append([date(2026, 1, 15), "a", 5.5])
    sheet.append([None, "b"])
    sheet.merge_cells("A2:A3")
    sheet.merge_cells("C2:C3")
    book.save(tmp_path / "a.xlsx")
    assert imported(tmp_path / "a.xlsx") == [
        {"Date": "2026-01-15", "Text": "a", "Amount": 5.5},
        {"Date": "2026-01-15", "Text": "b"},
    ]


@pytest.mark.parametrize("compression", ["snappy", "gzip", "zstd"])
def test_parquet_keeps_its_values(tmp_path: Path, compression: Any) -> None:
    row = {
        "day": date(2026, 3, 4),
        "price": Decimal("12.50"),
        "periods": [{"end": datetime(9999, 12, 31)}],
        "absent": None,
    }
    table = pyarrow.Table.from_pylist([{**row, "n": n} for n in range(600)])
    path = tmp_path / "a.parquet"
    parquet.write_table(table, path, compression=compression, use_deprecated_int96_timestamps=True)
    stored = {"day": "2026-03-04", "price": "12.50", "periods": [{"end": "9999-12-31T00:00:00"}]}
    assert imported(path) == [{**stored, "n": n} for n in range(600)]


def test_the_column_of_a_date_out_of_range_is_named(tmp_path: Path) -> None:
    path = tmp_path / "a.parquet"
    table = pyarrow.table({"end": pyarrow.array([4_000_000], pyarrow.date32())})
    parquet.write_table(table, path)
    with pytest.raises(blockdb.InvalidArgument, match='9999 in "end"'):
        imported(path)
    with pytest.raises(blockdb.InvalidArgument, match="'end' has a time outside"):
        list(blockdb.read_parquet(path))

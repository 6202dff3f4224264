"""Parquet and Excel files."""

import asyncio
import random
import sys
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

import blockdb
from blockdb import aio, parquet

COUNT = 500


def generated(seed: int) -> dict[str, dict[str, Any]]:
    """Documents with missing fields and nested values. Each field has one type."""
    dice = random.Random(seed)

    def text() -> str:
        return "".join(dice.choice("=+-@'\",;\n aé東") for _ in range(dice.randrange(6)))

    documents = {}
    for number in range(COUNT):
        document = {
            "id": number,
            "amount": dice.uniform(-1e9, 1e9),
            "large": dice.randrange(-(2**63), 2**63),
            "name": text(),
            "paid": dice.random() < 0.5,
            "photo": dice.randbytes(3),
            "at": datetime(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=dice.randrange(2**55)),
            "tags": [text() for _ in range(dice.randrange(3))],
            "address": {"city": text(), "lines": [{"n": dice.randrange(9)}]},
        }
        for name in list(document):
            if dice.random() < 0.2:
                del document[name]
        documents[f"={number}"] = document
    return documents


def test_records_come_back_from_a_parquet_file(
    db: blockdb.Database, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pytest.importorskip("pyarrow")
    # Several chunks and row groups.
    monkeypatch.setattr("blockdb.records.CHUNK_ROWS", 70)
    monkeypatch.setattr(parquet, "_GROUP_BYTES", 10_000)
    documents = generated(seed=1)
    original, copy = db.create_collection("original"), db.create_collection("copy")
    original.insert_many(documents.items())
    original.scan().to_parquet(folder / "file.parquet")
    assert [path.name for path in folder.iterdir() if path.is_file()] == ["file.parquet"]
    assert copy.insert_many(blockdb.read_parquet(folder / "file.parquet")).inserted == COUNT
    assert {record.key: record.document for record in copy.scan()} == documents


def test_a_field_that_appears_late_is_a_column_of_all_rows(
    db: blockdb.Database, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pyarrow = pytest.importorskip("pyarrow.parquet")
    monkeypatch.setattr("blockdb.records.CHUNK_ROWS", 2)
    events = db.create_collection("events")
    events.insert_many([("a", {"n": 1}), ("b", {}), ("c", {"n": 0.5, "late": "x"})])
    events.scan().to_parquet(folder / "file.parquet")
    table = pyarrow.read_table(folder / "file.parquet")
    attributes = ["$key", "$seq", "$time", "$revision", "$actor", "$transaction"]
    assert table.column_names == [*attributes, "n", "late"]
    assert (table["n"].to_pylist(), table["late"].to_pylist()) == (
        [1, None, 0.5],
        [None, None, "x"],
    )
    events.find({"n": 7}).to_parquet(folder / "empty.parquet")
    assert list(blockdb.read_parquet(folder / "empty.parquet")) == []


def test_a_field_with_several_types_is_named_and_leaves_no_file(
    db: blockdb.Database, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pytest.importorskip("pyarrow")
    monkeypatch.setattr("blockdb.records.CHUNK_ROWS", 1)
    cases: dict[str, list[Any]] = {
        "texts": ["x", 1],
        "digits": [0.5, 2**53 + 1],
        "nothing": [{}],
    }
    for name, values in cases.items():
        events = db.create_collection(name)
        events.insert_many({name: value} for value in values)
        with pytest.raises(blockdb.InvalidArgument, match="exclude it"):
            events.scan().to_parquet(folder / "file.parquet")
        assert not [path for path in folder.iterdir() if path.is_file()]


@pytest.mark.skipif(sys.platform == "win32", reason="needs modes and links")
def test_a_replaced_parquet_file_keeps_its_mode_and_its_link(
    db: blockdb.Database, folder: Path
) -> None:
    pytest.importorskip("pyarrow")
    target, link = folder / "target", folder / "link.parquet"
    target.write_text("earlier")
    target.chmod(0o600)
    link.symlink_to(target)
    events = db.create_collection("events")
    events.insert({"n": 1}, key="a")
    events.insert({"n": "text"}, key="b")
    with pytest.raises(blockdb.InvalidArgument):
        events.scan().to_parquet(link)
    assert target.read_text() == "earlier"
    events.find({"n": 1}).to_parquet(link)
    assert list(blockdb.read_parquet(target)) == [("a", {"n": 1})]
    assert link.is_symlink() and target.stat().st_mode & 0o777 == 0o600


def test_a_late_time_of_spark_keeps_its_year(folder: Path) -> None:
    pyarrow = pytest.importorskip("pyarrow")
    write_table = pytest.importorskip("pyarrow.parquet").write_table
    table = pyarrow.table({"end": [datetime(9999, 12, 31, tzinfo=UTC)]})
    path = folder / "file.parquet"
    write_table(table, path, use_deprecated_int96_timestamps=True, store_schema=False)
    [(_, document)] = blockdb.read_parquet(path)
    assert str(document["end"]).startswith("9999-12-31")


def test_an_awaited_database_writes_parquet_too(folder: Path) -> None:
    pytest.importorskip("pyarrow")

    async def write() -> None:
        async with aio.open(folder / "db") as db:
            events = await db.create_collection("events")
            await events.insert({"n": 1}, key="a")
            await events.scan().to_parquet(folder / "file.parquet")

    asyncio.run(write())
    assert list(blockdb.read_parquet(folder / "file.parquet")) == [("a", {"n": 1})]


def test_values_that_documents_cannot_contain_become_text(folder: Path) -> None:
    pyarrow = pytest.importorskip("pyarrow")
    parquet = pytest.importorskip("pyarrow.parquet")
    noon = datetime(2026, 1, 31, 12)
    row = {
        "price": Decimal("12345678901234567.89"),
        "day": date(2026, 1, 31),
        "hour": time(12, 30),
        "local": noon,
        "nested": [{"price": Decimal("1.50"), "none": None}],
    }
    table = pyarrow.Table.from_pylist([row])
    pairs = pyarrow.map_(pyarrow.string(), pyarrow.int64())
    table = table.append_column("map", pyarrow.array([[("a", 1)]], pairs))
    parquet.write_table(table, folder / "file.parquet")
    expected = {
        "price": "12345678901234567.89",
        "day": "2026-01-31",
        "hour": "12:30:00",
        "local": "2026-01-31T12:00:00",
        "nested": [{"price": "1.50"}],
        "map": {"a": 1},
    }
    assert list(blockdb.read_parquet(folder / "file.parquet")) == [(None, expected)]
    [(_, document)] = blockdb.read_parquet(folder / "file.parquet", time_zone=UTC)
    assert document["local"] == noon.replace(tzinfo=UTC)


def workbook(path: Path, rows: list[list[Any]]) -> None:
    openpyxl = pytest.importorskip("openpyxl")
    book = openpyxl.Workbook()
    book.active.title = "people"
    for row in rows:
        book.active.append(row)
    book.create_sheet("other").append(["x"])
    book.save(path)


def test_the_escapes_of_an_excel_file_are_decoded_once(folder: Path) -> None:
    texts = ["Main Street 1_x000D_\nBern", "_x005F_x000D_", "box005F_1", "_xD83D__xDE00_"]
    workbook(folder / "file.xlsx", [["a_x0009_b"], *([text] for text in texts)])
    read = [row["a\tb"] for _, row in blockdb.read_excel(folder / "file.xlsx")]
    assert read == ["Main Street 1\r\nBern", "_x000D_", "box005F_1", "\U0001f600"]


def test_the_rows_of_an_excel_file_are_documents(db: blockdb.Database, folder: Path) -> None:
    noon = datetime(2026, 1, 31, 12)
    rows: list[list[Any]] = [
        ["People"],
        ["id", "name", 2026, "born", "seen", "paid"],
        ["007", "Núñez", 12.5, date(1990, 2, 1), noon, True],
        [],
        ["008", None, 7],
    ]
    workbook(folder / "people.xlsx", rows)
    people = db.create_collection("people", key_field="id")
    read = blockdb.read_excel(folder / "people.xlsx", header_row=2, time_zone=UTC)
    assert people.insert_many(read).inserted == 2
    seen = noon.replace(tzinfo=UTC)
    first = {"id": "007", "name": "Núñez", "2026": 12.5, "born": "1990-02-01", "seen": seen}
    assert people["007"].document == {**first, "paid": True}
    assert people["008"].document == {"id": "008", "2026": 7}
    with pytest.raises(blockdb.InvalidArgument, match="row 2 has a value in column 2"):
        list(blockdb.read_excel(folder / "people.xlsx"))


def test_a_sheet_is_chosen_by_its_name(folder: Path) -> None:
    workbook(folder / "file.xlsx", [["a", "a"], [1, 2]])
    assert list(blockdb.read_excel(folder / "file.xlsx", sheet="other")) == []
    with pytest.raises(blockdb.InvalidArgument, match="'people', 'other'"):
        list(blockdb.read_excel(folder / "file.xlsx", sheet="People"))
    with pytest.raises(blockdb.InvalidArgument, match=r"rename them: \['a'\]"):
        list(blockdb.read_excel(folder / "file.xlsx"))


@pytest.mark.parametrize(
    ("last", "words", "document"),
    [
        (["b", "#DIV/0!"], "cell B3 has the error #DIV/0!", {"id": "b"}),
        (["b", "12,5"], "column 'n' has both texts and other values", {"id": "b", "n": "12,5"}),
        (["Total", 1], "row 3 looks like a total", {"id": "Total", "n": 1}),
    ],
)
def test_a_doubtful_cell_of_an_excel_file_is_named_in_a_warning(
    folder: Path, last: list[Any], words: str, document: dict[str, Any]
) -> None:
    workbook(folder / "file.xlsx", [["id ", " n"], ["a", 1], last])
    with pytest.warns(UserWarning, match=words) as caught:
        rows = list(blockdb.read_excel(folder / "file.xlsx"))
    assert (rows, len(caught)) == ([(None, {"id": "a", "n": 1}), (None, document)], 1)


@pytest.mark.filterwarnings("error::UserWarning")
def test_a_table_in_a_later_sheet_is_named_in_a_warning(folder: Path) -> None:
    book = pytest.importorskip("openpyxl").Workbook()
    book.active.append(["Notes"])
    data = book.create_sheet("data")
    data.append(["n"])
    data.append([1])
    book.save(folder / "file.xlsx")
    with pytest.warns(UserWarning, match=r"and not \['data'\]"):
        assert list(blockdb.read_excel(folder / "file.xlsx")) == []
    assert list(blockdb.read_excel(folder / "file.xlsx", sheet="data")) == [(None, {"n": 1})]


def test_a_formula_without_a_result_is_refused_and_an_empty_cell_is_not(folder: Path) -> None:
    book = pytest.importorskip("openpyxl").Workbook()
    for row in (["a", "b"], [1], [], [2, "=A4*2"]):
        book.active.append(row)
    book.active["B2"].number_format = "0.00"
    book.save(folder / "file.xlsx")
    rows = blockdb.read_excel(folder / "file.xlsx")
    assert next(rows) == (None, {"a": 1})
    with pytest.raises(blockdb.InvalidArgument, match="formula in cell B4 has no stored result"):
        next(rows)


def test_a_time_that_is_shown_as_a_date_keeps_its_hour(folder: Path) -> None:
    book = pytest.importorskip("openpyxl").Workbook()
    book.active.append(["at"])
    book.active.append([datetime(2026, 1, 31, 12)])
    book.active["A2"].number_format = "yyyy-mm-dd"
    book.save(folder / "file.xlsx")
    assert list(blockdb.read_excel(folder / "file.xlsx")) == [(None, {"at": "2026-01-31T12:00:00"})]


@pytest.mark.parametrize("name", ["file.xlsx", "file.xls", "file.csv"])
def test_a_file_in_another_format_is_refused(folder: Path, name: str) -> None:
    pytest.importorskip("openpyxl")
    (folder / name).write_text("a,b\n")
    with pytest.raises(blockdb.InvalidArgument, match=r"not in the format \.xlsx"):
        list(blockdb.read_excel(folder / name))

"""Tables and streams of Apache Arrow."""

import asyncio
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from conftest import Server

import blockdb
from blockdb import aio

pyarrow = pytest.importorskip("pyarrow")

ATTRIBUTES = ["$key", "$seq", "$time", "$revision", "$actor", "$transaction"]
FIRST_BATCH = 65_536
"""Number of records from which a stream infers types."""

DOCUMENTS: dict[str, dict[str, Any]] = {
    "a": {
        "n": 2**63 - 1,
        "x": 0.1,
        "name": "東京\0",
        "paid": True,
        "photo": b"\0\xff",
        "at": datetime(1969, 12, 31, 23, 59, 59, 999_999, tzinfo=UTC),
        "tags": ["a", "b"],
        "address": {"city": "Bonn", "lines": [{"n": 1}]},
        "mixed": [1, "x"],
    },
    "b": {"n": -(2**63), "tags": [], "address": {"zip": "53111"}},
    "c": {"n": None},
}


def fill(events: blockdb.Collection) -> None:
    events.insert_many(DOCUMENTS.items())


def check(table: Any, events: blockdb.Collection) -> None:
    """Compares all columns with the records."""
    assert table.column_names[:6] == ATTRIBUTES
    types = {field.name: field.type for field in table.schema}
    assert types["at"] == types["$time"] == pyarrow.timestamp("us", "UTC")
    assert types["tags"] == pyarrow.list_(pyarrow.string())
    assert pyarrow.types.is_struct(types["address"])
    for row, record in zip(table.to_pylist(), events.scan(), strict=True):
        attributes = [row.pop(name) for name in ATTRIBUTES]
        assert attributes[:4] == [record.key, record.seq, record.timestamp, record.revision]
        assert attributes[4:] == [record.actor, record.transaction]
        expected = {name: record.get(name) for name in row}
        if record.key == "a":
            expected["mixed"] = '[1,"x"]'
            expected["address"] = {"city": "Bonn", "lines": [{"n": 1}], "zip": None}
        if record.key == "b":
            expected["address"] = {"city": None, "lines": None, "zip": "53111"}
        assert row == expected


def test_tables_and_streams_have_the_exact_values(db: blockdb.Database) -> None:
    events = db.create_collection("events")
    fill(events)
    check(events.scan().to_arrow(), events)
    check(pyarrow.table(events.scan()), events)
    stream = events.find({}, sort="$key").to_arrow_stream()
    # A stream can be read repeatedly. Some libraries do this to see the columns first.
    check(pyarrow.table(stream), events)
    check(pyarrow.table(stream), events)


def test_a_server_and_awaited_calls_return_the_same(server: Server) -> None:
    with blockdb.connect(server.url) as db:
        events = db.create_collection("events")
        fill(events)
        check(events.scan().to_arrow(), events)
        check(pyarrow.table(events.scan()), events)

        async def read() -> list[Any]:
            async with await aio.connect(server.url) as other:
                records = other["events"].scan()
                stream = records.to_arrow_stream()
                return [await records.to_arrow(), await asyncio.to_thread(pyarrow.table, stream)]

        for table in asyncio.run(read()):
            check(table, events)


def test_an_awaited_folder_is_read_as_a_table(folder: Path) -> None:
    async def read() -> Any:
        async with aio.open(folder / "db") as db:
            events = await db.create_collection("events")
            await events.insert({"n": 1}, key="a")
            return await events.find({"n": 1}).to_arrow()

    assert asyncio.run(read())["n"].to_pylist() == [1]


def test_a_result_without_records_has_the_built_in_columns(events: blockdb.Collection) -> None:
    table = events.find({"user": "nobody"}).to_arrow()
    assert (table.num_rows, table.column_names) == (0, ATTRIBUTES)
    assert pyarrow.table(events.find({"user": "nobody"})).column_names == ATTRIBUTES


def test_a_type_can_be_chosen_for_a_mixed_field(events: blockdb.Collection) -> None:
    events.insert({"user": 4}, key="e-3")
    expected = r"field user of key 'e-3' .* use schema=\{\"user\": \"json\"\}"
    with pytest.raises(blockdb.InvalidArgument, match=expected) as caught:
        events.scan().to_arrow()
    assert caught.value.errors == (("user", "type", "mixed"),)
    table = events.scan().to_arrow(schema={"user": "json"})
    assert table["user"].to_pylist() == ['"u1"', '"u2"', "4"]
    with pytest.raises(blockdb.InvalidArgument, match='invalid type "text" of the field user'):
        events.scan().to_arrow(schema={"user": "text"})
    with pytest.raises(blockdb.InvalidArgument, match="schema must be a mapping"):
        events.scan().to_arrow(schema=["user"])  # type: ignore[arg-type]


def test_a_parquet_file_can_contain_a_mixed_field_as_json(
    events: blockdb.Collection, folder: Path
) -> None:
    events.insert({"user": [1, {"a": "x"}]}, key="e-3")
    with pytest.raises(blockdb.InvalidArgument, match="field user"):
        events.scan().to_parquet(folder / "file.parquet")
    events.scan().to_parquet(folder / "file.parquet", schema={"user": "json"})
    users = [document["user"] for _, document in blockdb.read_parquet(folder / "file.parquet")]
    assert users == ['"u1"', '"u2"', '[1,{"a":"x"}]']


def test_the_schema_of_a_collection_declares_the_columns_of_a_stream(
    events: blockdb.Collection,
) -> None:
    late = {"type": ["string", "null"]}
    events.set_schema({"properties": {"late": late, "amount_cents": {"type": "number"}}})
    schema = pyarrow.table(events.scan()).schema
    assert schema.field("late").type == pyarrow.string()
    assert schema.field("amount_cents").type == pyarrow.float64()
    assert "late" not in pyarrow.table(events.find(fields="user")).column_names


def test_a_stream_ends_with_an_error_at_a_value_that_does_not_fit(db: blockdb.Database) -> None:
    events = db.create_collection("events")

    def documents() -> Iterator[tuple[str, dict[str, Any]]]:
        for number in range(FIRST_BATCH):
            yield f"{number:06}", {"n": number}
        yield "last", {"n": 0.5, "late": "x"}

    events.insert_many(documents())
    first = pyarrow.table(events.scan(limit=FIRST_BATCH))
    assert first["n"].to_pylist() == list(range(FIRST_BATCH))
    with pytest.raises(pyarrow.ArrowInvalid, match="field n of key 'last'"):
        pyarrow.table(events.scan())
    with pytest.raises(pyarrow.ArrowInvalid, match="field late of key 'last' has no column"):
        pyarrow.table(events.scan().to_arrow_stream(schema={"n": "float"}))
    # The types of a table suit all records.
    table = events.scan().to_arrow()
    assert table["n"].to_pylist()[-2:] == [FIRST_BATCH - 1, 0.5]
    assert table["late"].null_count == FIRST_BATCH


def test_the_changes_of_a_database_and_of_a_transaction_are_tables(db: blockdb.Database) -> None:
    db.create_collection("events").insert({"n": 1}, key="a")
    assert db.changes().to_arrow()["n"].to_pylist() == [1]
    with db.transaction() as tx:
        tx["events"].insert({"n": 2}, key="b")
        assert tx["events"].scan().to_arrow()["n"].to_pylist() == [1, 2]


def test_a_stream_keeps_its_database_open_until_it_is_released(folder: Path) -> None:
    db = blockdb.open(folder / "db")
    events = db.create_collection("events")
    events.insert({"n": 1})
    capsule = events.scan().__arrow_c_stream__()
    del events, db
    # The last reference. Closing the database must not wait for the interpreter.
    del capsule
    with blockdb.open(folder / "db") as db:
        assert db["events"].count() == 1


def test_pandas_keeps_large_integers_next_to_missing_values(db: blockdb.Database) -> None:
    events, large = db.create_collection("events"), 1234567890123456789
    events.insert({"account": large, "all": 1, "list": [large, None], "of": {"id": large}}, "a")
    events.insert({"all": 2, "of": {"other": 1}}, "b")
    frame = events.scan().to_pandas()
    assert list(frame.columns) == events.scan().to_arrow().column_names
    assert (str(frame["account"].dtype), str(frame["all"].dtype)) == ("Int64", "int64")
    found = [frame["account"][0], frame["list"][0][0], frame["of"][0]["id"]]
    assert [int(each) for each in found] == [large] * 3

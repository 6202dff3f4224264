"""Imports and exports files, with folders and servers. The command's tests cover the formats."""

import asyncio
import json
import os
import signal
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from conftest import Server
from feed_items import records_in
from locks import wait_for_lock_waiters, wait_for_lock_waiters_async
from waiting import (
    TIMEOUT,
    wait_until,
)

import blockdb
from blockdb import aio, results

BORN = datetime(1815, 12, 10, tzinfo=UTC)
needs_pipes = pytest.mark.skipif(sys.platform == "win32", reason="needs a named pipe and signals")


@pytest.fixture(params=["folder", "server"])
def anywhere(request: pytest.FixtureRequest, folder: Path) -> Iterator[blockdb.Database]:
    is_local = request.param == "folder"
    url = "" if is_local else request.getfixturevalue("server").url
    with blockdb.open(folder / "db") if is_local else blockdb.connect(url) as db:
        yield db


def written(path: Path, text: str) -> Path:
    path.write_text(text, encoding="utf-8")
    return path


def numbers(start: int, end: int) -> str:
    return "".join(f'{{"n": {n}}}\n' for n in range(start, end))


def has_records(db: blockdb.Database, name: str) -> bool:
    return any(info.name == name for info in db.collections()) and db[name].count() > 0


def test_an_export_is_imported_with_revisions_types_and_indexes(
    anywhere: blockdb.Database, folder: Path
) -> None:
    people = anywhere.create_collection("people", revisions=True)
    people.create_index("by_born", "born")
    people.put("ada", {"born": BORN})
    people.put("ada", {"born": BORN, "photo": b"\x00\xff"})
    first = anywhere.export_file("people", folder / "people.jsonl.gz")
    assert (first.exported, first.notes) == (2, [])

    report = anywhere.import_files("copy", folder / "people.jsonl.gz")
    assert (report.inserted, report.rejected) == (2, 0)
    assert "as_is=True stores the lines unchanged" in report.notes[0]
    copy = anywhere["copy"]
    assert [it.document for it in copy.history("ada")] == [
        {"born": BORN},
        {"born": BORN, "photo": b"\x00\xff"},
    ]
    assert [index.name for index in copy.indexes()] == ["by_born"]

    people.put("bob", {"height": 2})
    anywhere.export_file("people", folder / "new.jsonl", after=first.next, documents=True)
    assert json.loads((folder / "new.jsonl").read_text()) == {"height": 2}


def test_an_edited_table_changes_only_its_edited_cells(
    anywhere: blockdb.Database, folder: Path
) -> None:
    source = written(folder / "in.csv", "id;amount;zip\na;12,5;01067\nb;8;80331\n")
    report = anywhere.import_files(
        "sales", source, key_field="id", on_existing="revise", types={"amount": "float"}
    )
    assert "id (text), amount (float), zip (text)" in report.notes[0]
    table = folder / "out.csv"
    anywhere.export_file("sales", table, format="csv", newest=True)
    table.write_bytes(table.read_bytes().replace(b"12.5", b"13.5"))
    report = anywhere.import_files("sales", [table], on_existing="revise")
    assert (report.inserted, report.revised, report.unchanged) == (0, 1, 1)
    assert (report.read, report.left_out) == (2 + report.rejected, 0)
    assert anywhere["sales"]["a"].document == {"id": "a", "amount": 13.5, "zip": "01067"}


def test_an_added_field_keeps_equal_rows_apart(anywhere: blockdb.Database, folder: Path) -> None:
    source = written(folder / "in.csv", "text,amount\nfee,5\n")
    for account in ["a", "b", "a"]:
        anywhere.import_files("bank", source, on_existing="skip", add_fields={"account": account})
    assert [record["account"] for record in records_in(anywhere["bank"].changes())] == ["a", "b"]


def test_an_export_takes_filters_and_times_and_reports_likely_mistakes(
    db: blockdb.Database, events: blockdb.Collection, folder: Path
) -> None:
    path = folder / "out"
    assert db.export_file("events", path, filter={"user": "u2"}, since="1h").exported == 1
    assert db.export_file("events", path, until=BORN).exported == 0
    assert db.export_file("events", path, as_of_seq=events["e-1"].seq).exported == 1
    assert db.export_file("events", folder / "out.csv", filter={"usr": "u2"}).notes == [
        "no record matches the filter",
        'no record has a field "usr"; did you mean "user"?',
    ]
    assert db.export_file("events", path, format="parquet", fields="user").exported == 2
    assert path.read_bytes().startswith(b"PAR1")
    db.export_file("events", folder / "users.csv", fields="user")
    assert (folder / "users.csv").read_text("utf-8-sig").split() == ["user", "u1", "u2"]


def test_several_fields_in_one_string_are_refused(
    db: blockdb.Database, events: blockdb.Collection, folder: Path
) -> None:
    with pytest.raises(blockdb.InvalidArgument, match="fields must be a list of names"):
        db.export_file("events", folder / "out", format="csv", fields="$key,user")


def test_a_time_zone_can_be_an_object_with_a_name(
    db: blockdb.Database, events: blockdb.Collection, folder: Path
) -> None:
    path = folder / "out"
    for zone in [ZoneInfo("Europe/Zurich"), UTC]:
        assert db.export_file("events", path, since="yesterday", time_zone=zone).exported == 2
        assert events.aggregate(per="year", time_zone=zone)
    with pytest.raises(blockdb.InvalidArgument, match="time_zone has no name"):
        db.export_file("events", path, time_zone=timezone(timedelta(hours=1)))


def test_no_output_is_written_among_the_files_of_a_database(
    anywhere: blockdb.Database, folder: Path
) -> None:
    records = anywhere.create_collection("c")
    with blockdb.open(folder / "other"):
        new = folder / "other" / "shard" / "0" / "new"
        calls: list[Any] = [
            lambda: anywhere.export_file("c", new),
            lambda: anywhere.backup(new),
            lambda: records.export_tlog(new),
            lambda: records.scan().to_parquet(new),
            lambda: blockdb.open(folder / "third", state=new),
        ]
        for call in calls:
            with pytest.raises(blockdb.InvalidArgument, match="among the files of the database"):
                call()
        assert not new.exists()


def test_a_refused_file_creates_no_collection_and_the_advice_works(
    anywhere: blockdb.Database, folder: Path
) -> None:
    file = written(folder / "a.json", '{"shop": 1, "data": [{"id": "a"}, {"id": "b"}]}')
    with pytest.raises(blockdb.InvalidArgument, match='add records_at="data".*nothing was stored'):
        anywhere.import_files("c", file, key_field="id")
    assert anywhere.collections() == []
    assert anywhere.import_files("c", file, key_field="id", records_at="data").inserted == 2
    with pytest.raises(blockdb.InvalidArgument) as refused:
        anywhere.import_files("c", file, records_at="data", on_existing="revise")
    assert str(refused.value).endswith('db["c"].configure(revisions=True)')


def test_a_rejected_document_raises_unless_it_is_skipped(
    db: blockdb.Database, folder: Path
) -> None:
    file = written(folder / "a.csv", "id,n\na,1\nb,2\na,3\n")
    with pytest.raises(blockdb.DuplicateKey, match="note: the input is a table"):
        db.import_files("c", file, key_field="id")
    report = db.import_files("c", file, on_error="skip")
    assert (report.inserted, report.rejected) == (2, 1)
    assert [(it.file, it.line, it.code) for it in report.errors] == [(None, 4, "duplicate_key")]


def test_an_import_with_a_state_file_continues_after_an_error(
    anywhere: blockdb.Database, folder: Path
) -> None:
    logs = folder / "logs"
    logs.mkdir()
    log = written(logs / "a.jsonl", numbers(0, 25) + '{"n": ')
    options: blockdb.ImportOptions = {"state": folder / "state", "batch": 10}
    with pytest.raises(blockdb.InvalidArgument, match="20 records were stored"):
        anywhere.import_files("log", logs, **options)
    written(log, numbers(0, 30))
    written(logs / "b.jsonl", numbers(30, 40))
    assert anywhere.import_files("log", logs, **options).inserted == 20
    assert sorted(record["n"] for record in anywhere["log"].scan()) == list(range(40))
    again = anywhere.import_files("log", logs, **options)
    assert (again.inserted, again.notes) == (0, ["2 of 2 files are stored already"])


def test_a_preview_describes_the_documents_and_stores_nothing(
    db: blockdb.Database, folder: Path
) -> None:
    file = written(folder / "a.jsonl", '{"id": "a", "n": 1}\n{"id": "a"}\n{"n": 2}\n')
    preview = db.preview_import("c", file, key_field="id")
    assert (preview.documents, preview.rejected, preview.repeated_keys) == (2, 1, 1)
    assert [(field.name, field.documents) for field in preview.fields] == [("id", 2), ("n", 1)]
    assert preview.first[0] == results.PreviewRecord(key="a", document={"id": "a", "n": 1})
    assert db.collections() == []


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"keyfield": "id"}, 'there is no option "keyfield"; options are add_fields, as_is'),
        ({"on_existing": "replace"}, 'must be one of "reject", "skip", "revise", got "replace"'),
        ({"header": -1}, "header must be a whole number from 0, got -1"),
        ({"as_is": "no"}, 'as_is must be True or False, got "no"'),
        ({"types": {"n": int}}, '"bool" or "timestamp", got {"n":"<class \'int\'>"}'),
        ({"time_zone": "Mars"}, 'unknown time zone "Mars"'),
        ({"encoding": "klingon"}, 'invalid encoding "klingon"'),
        ({"mark_missing": True}, 'mark_missing=True needs on_existing="revise"'),
    ],
)
def test_an_invalid_option_is_named_as_in_python(
    db: blockdb.Database, options: dict[str, Any], message: str
) -> None:
    with pytest.raises(blockdb.InvalidArgument, match=message):
        db.import_files("c", "a.json", **options)


def test_the_types_name_all_options_of_the_engine(db: blockdb.Database) -> None:
    unknown: dict[str, Any] = {"unknown": 1}
    with pytest.raises(blockdb.InvalidArgument) as refused:
        db.import_files("c", "a.json", **unknown)
    assert str(refused.value).endswith(", ".join(sorted(blockdb.ImportOptions.__annotations__)))
    with pytest.raises(blockdb.InvalidArgument) as refused:
        db.export_file("c", "a.json", **unknown)
    assert str(refused.value).endswith(", ".join(sorted(blockdb.ExportOptions.__annotations__)))


def test_an_import_that_waits_for_a_lock_stores_each_document_once(
    db: blockdb.Database, folder: Path
) -> None:
    counted = db.create_collection("c", key_field="n")
    file = written(folder / "a.jsonl", numbers(0, 20))
    with ThreadPoolExecutor(1) as other:
        with db.transaction() as tx:
            tx["c"].get("15", for_update=True)
            report = other.submit(db.import_files, "c", file, batch=10)
            wait_for_lock_waiters(db)
            assert counted.count() == 10
        assert report.result().inserted == counted.count() == 20


@needs_pipes
def test_other_threads_run_during_an_import_and_ctrl_c_ends_it(
    db: blockdb.Database, folder: Path
) -> None:
    os.mkfifo(folder / "pipe")
    has_ended = threading.Event()

    def feed() -> None:
        with (folder / "pipe").open("w") as pipe:
            pipe.write(numbers(0, 100))
            pipe.flush()
            wait_until(
                "the import has stored records", lambda: has_ended.is_set() or has_records(db, "c")
            )
            if has_ended.is_set():
                return
            os.kill(os.getpid(), signal.SIGINT)
            has_ended.wait(TIMEOUT)

    # The signal is ignored if the tests run in the background, so install the default handler.
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    thread = threading.Thread(target=feed, daemon=True)
    thread.start()
    try:
        with pytest.raises(KeyboardInterrupt) as interrupt:
            db.import_files("c", folder / "pipe")
    finally:
        has_ended.set()
        signal.signal(signal.SIGINT, before)
    thread.join()
    assert interrupt.value.__notes__ == ["the import was interrupted; 100 records were stored"]
    assert db["c"].count() == 100


def test_awaited_calls_make_a_round_trip_through_a_server(server: Server, folder: Path) -> None:
    file = written(folder / "a.jsonl", numbers(0, 2500))

    async def run() -> None:
        async with aio.connect(server.url) as db:
            assert (await db.preview_import("c", file)).documents == 2500
            assert (await db.import_files("c", file)).inserted == 2500
            assert (await db.export_file("c", folder / "out", documents=True)).exported == 2500
            with pytest.raises(blockdb.CollectionNotFound):
                await db.export_file("missing", folder / "none")

    asyncio.run(run())
    assert (folder / "out").read_text() == numbers(0, 2500).replace(" ", "")


def test_a_cancelled_awaited_import_is_resumed_at_once(folder: Path) -> None:
    file = written(folder / "a.jsonl", numbers(0, 3000))
    state = folder / "state"

    async def run() -> None:
        async with aio.open(folder / "db") as db:
            counted = await db.create_collection("c")
            # The import cannot pass a document that would change the result of this query.
            holder = await db.begin()
            await holder["c"].count({"n": 10})
            first = asyncio.create_task(db.import_files("c", file, state=state, batch=1))
            await wait_for_lock_waiters_async(db)
            first.cancel()
            rest, _ = await asyncio.gather(db.import_files("c", file, state=state), holder.commit())
            assert 0 < rest.inserted < await counted.count() == 3000

    asyncio.run(run())


def test_an_open_file_is_refused_and_pythons_name_for_a_mark_is_known(
    db: blockdb.Database, folder: Path
) -> None:
    source = folder / "in.csv"
    source.write_text("name,n\nZoë,1\n", encoding="utf-8-sig")
    with source.open(encoding="utf-8") as file, pytest.raises(blockdb.InvalidArgument) as raised:
        db.import_files("people", file)
    assert "pass its path" in str(raised.value)
    db.import_files("people", source, key_field="name", encoding="utf-8-sig")
    assert [record.key for record in db["people"].scan()] == ["Zoë"]

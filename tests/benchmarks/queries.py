# /// script
# requires-python = ">=3.15"
# dependencies = ["duckdb==2.0.1"]
# ///
"""Compares the elapsed time of queries in BlockDB and in DuckDB.

    cargo build --release -p blockdb-cli
    python -m pip install duckdb==2.0.1
    python tests/benchmarks/queries.py [--held-out]

It needs Linux. The variable BLOCKDB_COMMAND names another program than the release build.
`query_list.py` has the queries and their sources, and `datasets.py` the records. A server with
default settings gets the records in batches, as from an application, and finishes its background
work. DuckDB has a table with typed columns. Both may use all cores, so nothing else may run on the
machine.

1. "folder" is the whole command on the folder. DuckDB opens its file, answers and closes it. Its
   time does not include the start of Python or the loading of its library.
2. "no columns" is the command while the files of the columns are moved away. DuckDB reads the JSON
   lines, and gets the types of the fields. Only a few queries run.
3. "first" is the only call in a new server, and in a new connection of DuckDB.
4. "repeated" is a call after the server has made the further columns that the queries need.

The systems take turns, and every result is compared. The times are medians. A ratio is a multiple
of DuckDB's time, so below 1 means that BlockDB is faster.
"""

import argparse
import http.client
import json
import math
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from datetime import date, datetime
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Any

import duckdb

from builds import Server, serve
from datasets import DATASETS
from follow import COMMAND, table
from query_list import HELD_OUT, KINDS, QUERIES, SCANNED, Query

# The situations, and their names in the summary.
SITUATIONS = {
    "first": "first call in a new server",
    "folder": "the command on a folder",
    "repeated": "repeated call in a server",
    "no columns": "the command without columns",
}
CORES = len(os.sched_getaffinity(0))
# The JSON of one request has about this size.
BATCH_BYTES = 1 << 20

# The elapsed milliseconds, and the rows.
Answer = tuple[float, list[list[Any]]]
# The milliseconds of BlockDB and of DuckDB, by the title of the query.
Times = dict[str, tuple[float, float]]


def flat(value: dict[str, Any], prefix: str = "") -> dict[str, Any]:
    """The values of nested objects, by their dotted names."""
    values: dict[str, Any] = {}
    for name, inner in value.items():
        is_object = isinstance(inner, dict)
        values |= flat(inner, f"{prefix}{name}.") if is_object else {prefix + name: inner}
    return values


def rows_of(query: Query, objects: Iterable[dict[str, Any]]) -> list[list[Any]]:
    return [[values[name] for name in query.values.split()] for values in map(flat, objects)]


def comparable(value: Any) -> Any:
    """BlockDB returns times and amounts as text. All times are in UTC."""
    if isinstance(value, date | datetime):
        return value.isoformat()
    if isinstance(value, str) and re.fullmatch(r"\d+\.\d+", value):
        return Decimal(value)
    return re.sub(r"(:\d\d)(Z|\+00:00)$", r"\1", value) if isinstance(value, str) else value


def check(query: Query, ours: list[list[Any]], theirs: list[list[Any]]) -> None:
    """Only floats may differ, by their rounding. The first values of a row identify it."""
    own, other = (
        [value for row in sorted(([*map(comparable, it)] for it in rows), key=str) for value in row]
        for rows in (ours, theirs)
    )
    if len(own) != len(other) or not all(
        math.isclose(left, right) if isinstance(right, float) else left == right
        for left, right in zip(own, other, strict=True)
    ):
        raise SystemExit(f"{query.title}: BlockDB returns {ours}, and DuckDB {theirs}")


def ms_since(begun: float) -> float:
    return (time.perf_counter() - begun) * 1000


def blockdb(folder: Path, *words: str) -> tuple[float, str]:
    """Runs the command. Returns its milliseconds and its output."""
    command = [COMMAND, "--db", str(folder), "--output", "json", *words]
    begun = time.perf_counter()
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    if ended.returncode != 0:
        raise SystemExit(f"{command} has failed: {ended.stderr}")
    return ms_since(begun), ended.stdout


def ask_command(folder: Path, query: Query) -> Answer:
    words = [query.route, "events"]
    for name, value in query.body.items():
        if name == "filter":
            words += ["--filter"] * (query.route == "aggregate") + [json.dumps(value)]
        elif value is True:
            words.append(f"--{name.replace('_', '-')}")
        else:
            words.append(f"--{name}={','.join(value) if isinstance(value, list) else value}")
    ms, output = blockdb(folder, *words)
    objects = map(json.loads, output.splitlines())
    return ms, rows_of(query, (it["document"] if query.route == "find" else it for it in objects))


def ask_server(server: Server, query: Query) -> Answer:
    ms, texts = server.ask(query.route, query.body, clock_ms=lambda: ms_since(0))
    return ms, rows_of(query, map(json.loads, texts))


def ask_new_server(folder: Path, query: Query) -> Answer:
    with serve(COMMAND, folder) as server:
        server.settle(0.05)
        return ask_server(server, query)


def connect(file: Path | None) -> duckdb.DuckDBPyConnection:
    """Opens a file for reading, or else a database in memory."""
    return duckdb.connect(file or ":memory:", read_only=file is not None, config={"threads": CORES})


def ask_connection(db: duckdb.DuckDBPyConnection, query: Query) -> Answer:
    begun = time.perf_counter()
    rows = db.execute(query.sql).fetchall()
    return ms_since(begun), [list(row) for row in rows]


def ask_file(file: Path, query: Query) -> Answer:
    begun = time.perf_counter()
    with connect(file) as db:
        _, rows = ask_connection(db, query)
    return ms_since(begun), rows


def ask_new_connection(file: Path, query: Query) -> Answer:
    with connect(file) as db:
        return ask_connection(db, query)


def race(
    queries: list[Query],
    ours: Callable[[Query], Answer],
    theirs: Callable[[Query], Answer],
    rounds: int,
) -> Times:
    def turn(query: Query) -> tuple[float, float]:
        (own_ms, own), (other_ms, other) = ours(query), theirs(query)
        check(query, own, other)
        return own_ms, other_ms

    times = {}
    for query in queries:
        own, other = zip(*(turn(query) for _ in range(rounds)), strict=True)
        times[query.title] = statistics.median(own), statistics.median(other)
    return times


def created(path: Path, write: Callable[[Path], None]) -> Path:
    """Writes a file unless it exists."""
    if not path.exists():
        path.parent.mkdir(parents=True, exist_ok=True)
        unfinished = path.with_suffix(".unfinished")
        unfinished.unlink(missing_ok=True)
        write(unfinished)
        unfinished.rename(path)
    return path


def write_table(source: str, file: Path) -> None:
    with duckdb.connect(file) as db:
        db.execute(f"SET enable_progress_bar = false; CREATE TABLE events AS FROM {source}")


def insert(server: Server, lines: Path, key_field: str | None) -> None:
    """Writes the records in batches. Revisions are written in transactions."""
    flags = ["--revisions", "--key-field", key_field] if key_field else []
    server.run("create", "events", *flags)
    connection = http.client.HTTPConnection(server.address)
    with lines.open("rb") as file:
        while body := file.read(BATCH_BYTES) + file.readline():
            path, media_type = "/v1/collections/events/import?plain=true", "application/x-ndjson"
            if key_field:
                path, media_type = "/v1/transactions", "application/json"
                # The key field is the first one, and its text has no escapes.
                operation = b'{"op":"put","collection":"events","key":"%s","document":%s}'
                puts = (operation % (line.split(b'"', 4)[3], line) for line in body.splitlines())
                body = b"[%s]" % b",".join(puts)
            connection.request("POST", path, body, {"Content-Type": media_type})
            response = connection.getresponse()
            text = response.read()
            if response.status != 200:
                raise SystemExit(f"the server answered {response.status}: {text!r}")
    connection.close()


@contextmanager
def without_columns(folder: Path) -> Iterator[None]:
    """Moves the files of the columns out of a database that no process has open for writing."""
    moves = [(it, folder.with_name(it.parent.name)) for it in folder.glob("collections/*/columns")]
    for columns, elsewhere in moves:
        columns.rename(elsewhere)
    yield
    for columns, elsewhere in moves:
        elsewhere.rename(columns)


def measure(
    name: str, queries: list[Query], folder: Path, options: argparse.Namespace
) -> dict[str, Times]:
    """Returns the times of one data set in each chosen situation."""
    begun = time.perf_counter()

    def log(step: str) -> None:
        print(f"{name}, after {ms_since(begun) / 1000:.0f} s: {step}", file=sys.stderr)

    dataset, stem = DATASETS[name], (options.data or folder) / f"{name}-{options.records}"
    lines = created(stem.with_suffix(".jsonl"), partial(dataset.write, options.records))
    theirs = created(stem.with_suffix(".duckdb"), partial(write_table, dataset.reader(lines)))
    ours, rounds = folder / "blockdb", options.rounds
    with serve(COMMAND, ours) as server:
        log("inserting")
        insert(server, lines, dataset.key_field)
        log("waiting for background work")
        server.settle(options.idle_seconds)
    # Otherwise the first queries would share the machine with the writing of these files.
    os.sync()
    log(f"querying, with {len(list(ours.glob('collections/*/columns/*')))} files of columns")

    times: dict[str, Times] = {}
    command = partial(ask_command, ours)
    if "folder" in options.situations:
        times["folder"] = race(queries, command, partial(ask_file, theirs), rounds)
    if "no columns" in options.situations:
        with without_columns(ours), connect(None) as db:
            db.execute("SET enable_progress_bar = false")
            db.execute(f"CREATE VIEW events AS FROM {dataset.reader(lines)}")
            scanned = [query for query in queries if query in SCANNED]
            times["no columns"] = race(scanned, command, partial(ask_connection, db), 1)
    if "first" in options.situations:
        both = partial(ask_new_server, ours), partial(ask_new_connection, theirs)
        times["first"] = race(queries, *both, rounds)
    if "repeated" in options.situations:
        with serve(COMMAND, ours) as server, connect(theirs) as db:
            # A field gets columns after two slow queries.
            for query in 2 * queries:
                ask_server(server, query)
            server.settle()
            both = partial(ask_server, server), partial(ask_connection, db)
            times["repeated"] = race(queries, *both, rounds)
    log("finished")
    return times


def report(queries: list[Query], times: dict[str, Times]) -> None:
    def pair(ms: tuple[float, float] | None) -> str:
        return f"{ms[0]:,.1f} / {ms[1]:,.1f} = {ms[0] / ms[1]:.2f}" if ms else ""

    def summary(each: Times, chosen: list[Query]) -> str:
        ratios = [each[it.title][0] / each[it.title][1] for it in chosen if it.title in each]
        return f"{statistics.geometric_mean(ratios):.2f} ({max(ratios):.1f})" if ratios else "–"

    rows = [[it.title, *(pair(each.get(it.title)) for each in times.values())] for it in queries]
    table(["BlockDB / DuckDB, ms", *times], rows)
    groups = {"all": QUERIES, "held out": HELD_OUT, **KINDS}
    rows = [
        [label, *(summary(each, chosen) for each in times.values())]
        for label, chosen in groups.items()
    ]
    table(["queries", *(SITUATIONS[situation] for situation in times)], rows)


def main() -> None:
    parser = argparse.ArgumentParser(description="Compares queries with DuckDB.")
    add = parser.add_argument
    add("--records", type=int, default=200_000, help="in each of the four data sets")
    add("--rounds", type=int, default=3)
    add("--held-out", action="store_true", help="also run the third that is not for tuning")
    add("--only", default="", help="a pattern for the titles of the queries")
    add("--situations", nargs="+", choices=SITUATIONS, default=list(SITUATIONS))
    add("--idle-seconds", type=float, default=3, help="background work has ended after this pause")
    add("--data", type=Path, help="a folder that keeps the records and DuckDB's files")
    add("--folder", type=Path, help="where to create the temporary folders")
    options = parser.parse_args()
    # The server must also end if this program is asked to end.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    allowed = [query for query in QUERIES if options.held_out or query not in HELD_OUT]
    queries = [query for query in allowed if re.search(options.only, query.title)]
    if not queries:
        raise SystemExit(f"no title matches {options.only!r}")
    times: dict[str, Times] = {situation: {} for situation in options.situations}
    for name in dict.fromkeys(query.dataset for query in queries):
        with tempfile.TemporaryDirectory(dir=options.folder) as folder:
            chosen = [query for query in queries if query.dataset == name]
            measured = measure(name, chosen, Path(folder), options)
        for situation, each in times.items():
            each.update(measured[situation])
    print(f"{options.records:,} records, {options.rounds} rounds, DuckDB {duckdb.__version__}")
    print(f"Both systems have {CORES} cores.")
    report(queries, times)


if __name__ == "__main__":
    main()

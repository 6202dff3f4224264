# /// script
# requires-python = ">=3.10"
# dependencies = ["duckdb==2.0.1"]
# ///
"""Compares the elapsed time of BlockDB and DuckDB for the queries of other benchmarks.

    cargo build --release -p blockdb-cli
    python -m pip install duckdb==2.0.1
    python tests/benchmarks/queries.py [--held-out]

It needs Linux. The variable BLOCKDB_COMMAND names another program than the release build.
`query_list.py` has the queries and their sources, and `datasets.py` the records. BlockDB imports
each data set with its default settings. DuckDB has a table with typed columns. Both may use all
cores, so nothing else may run on the machine.

1. "folder" is the whole command on the imported folder. DuckDB opens its file, answers and closes
   it. Its time does not include the start of Python or the loading of its library.
2. "first" is the first call of each query in a new server, and in a new connection of DuckDB. The
   queries run in order, so a call can use or pay for columns that earlier ones have needed.
3. "later" is a call after the server has made the columns that the import has left out.
4. "one core" is like "later", but the server may use one core, and DuckDB has one thread.
5. "no columns" is the command after the columns were turned off. DuckDB reads the JSON lines, and
   gets the types of the fields.

The systems take turns, and every result is compared. Except for "first", the times are medians. A
ratio is a multiple of DuckDB's time, so below 1 means that BlockDB is faster.
"""

from __future__ import annotations

import argparse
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
from query_list import HELD_OUT, QUERIES, Query

SITUATIONS = ("later", "first", "folder", "one core", "no columns")
CORES = os.sched_getaffinity(0)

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
        else:
            words.append(f"--{name}={','.join(value) if isinstance(value, list) else value}")
    ms, output = blockdb(folder, *words)
    objects = map(json.loads, output.splitlines())
    return ms, rows_of(query, (it["document"] if query.route == "find" else it for it in objects))


def ask_server(server: Server, query: Query) -> Answer:
    ms, texts = server.ask(query.route, query.body, clock_ms=lambda: ms_since(0))
    return ms, rows_of(query, map(json.loads, texts))


@contextmanager
def on_one_core() -> Iterator[None]:
    """Limits this thread, and the processes that it starts meanwhile."""
    os.sched_setaffinity(0, {min(CORES)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, CORES)


def connect(file: Path | None) -> duckdb.DuckDBPyConnection:
    """Opens a file for reading, or else a database in memory."""
    cores = len(os.sched_getaffinity(0))
    return duckdb.connect(file or ":memory:", read_only=file is not None, config={"threads": cores})


def ask_connection(db: duckdb.DuckDBPyConnection, query: Query) -> Answer:
    begun = time.perf_counter()
    rows = db.execute(query.sql).fetchall()
    return ms_since(begun), [list(row) for row in rows]


def ask_file(file: Path, query: Query) -> Answer:
    begun = time.perf_counter()
    with connect(file) as db:
        _, rows = ask_connection(db, query)
    return ms_since(begun), rows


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


def generated(folder: Path, name: str, count: int) -> Path:
    """Returns the file of JSON lines. It is written unless it exists."""
    path = folder / f"{name}-{count}.jsonl"
    if not path.exists():
        folder.mkdir(parents=True, exist_ok=True)
        unfinished = path.with_suffix("")
        DATASETS[name].write(count, unfinished)
        unfinished.rename(path)
    return path


def measure(
    name: str, queries: list[Query], folder: Path, options: argparse.Namespace
) -> dict[str, Times]:
    """Returns the times of one data set in each chosen situation."""
    lines = generated(options.data or folder, name, options.records)
    read = DATASETS[name].reader(lines)
    ours, theirs, rounds = folder / "blockdb", folder / "peer.duckdb", options.rounds
    blockdb(ours, "import", "events", str(lines))
    with duckdb.connect(theirs) as db:
        db.execute(f"SET enable_progress_bar = false; CREATE TABLE events AS FROM {read}")
    # Otherwise the first queries would share the machine with the writing of these files.
    os.sync()

    times: dict[str, Times] = {}
    command = partial(ask_command, ours)
    if "folder" in options.situations:
        times["folder"] = race(queries, command, partial(ask_file, theirs), rounds)
    if {"first", "later", "one core"} & set(options.situations):
        with serve(COMMAND, ours) as server, connect(theirs) as db:
            both = partial(ask_server, server), partial(ask_connection, db)
            server.settle()
            times["first"] = race(queries, *both, 1)
            # A field gets columns after two queries. Further ones ask for the missing rest.
            for _ in range(2):
                for query in queries:
                    ask_server(server, query)
                server.settle()
            times["later"] = race(queries, *both, rounds)
    if "one core" in options.situations:
        with on_one_core(), serve(COMMAND, ours) as server, connect(theirs) as db:
            both = partial(ask_server, server), partial(ask_connection, db)
            race(queries, *both, 1)
            server.settle()
            times["one core"] = race(queries, *both, rounds)
    if "no columns" in options.situations:
        blockdb(ours, "configure", "events", "columns=-*")
        with connect(None) as db:
            db.execute(f"SET enable_progress_bar = false; CREATE VIEW events AS FROM {read}")
            times["no columns"] = race(queries, command, partial(ask_connection, db), rounds)
    return times


def report(queries: list[Query], times: dict[str, Times]) -> None:
    def cell(own_ms: float, other_ms: float) -> str:
        return f"{own_ms:,.1f} / {other_ms:,.1f} = {own_ms / other_ms:.2f}"

    rows = [[it.title, *(cell(*each[it.title]) for each in times.values())] for it in queries]
    table(["BlockDB / DuckDB, ms", *times], rows)
    held_out = [query for query in queries if query in HELD_OUT]
    rows = []
    for situation, each in times.items():
        for label, chosen in ((situation, queries), (f"{situation}, held out", held_out)):
            ratios = {it.title: each[it.title][0] / each[it.title][1] for it in chosen}
            if ratios:
                mean, worst = statistics.geometric_mean(ratios.values()), max(ratios.values())
                title = max(ratios, key=ratios.__getitem__)
                rows.append([label, str(len(ratios)), f"{mean:.2f}", f"{worst:.2f}", title])
    table(["multiple of DuckDB's time", "queries", "geometric mean", "worst", "its query"], rows)
    if {"later", "one core"} <= times.keys():
        pairs = [(times["one core"][it.title], times["later"][it.title]) for it in queries]
        gains = [
            f"{statistics.geometric_mean(one[side] / every[side] for one, every in pairs):.2f}"
            for side in (0, 1)
        ]
        table(["speed, as a multiple of one core's", "BlockDB", "DuckDB"], [["all cores", *gains]])


def main() -> None:
    parser = argparse.ArgumentParser(description="Compares queries with DuckDB.")
    add = parser.add_argument
    add("--records", type=int, default=200_000, help="in each of the three data sets")
    add("--rounds", type=int, default=3)
    add("--held-out", action="store_true", help="also run the third that is not for tuning")
    add("--only", default="", help="a pattern for the titles of the queries")
    add("--situations", nargs="+", choices=SITUATIONS, default=SITUATIONS)
    add("--data", type=Path, help="a folder that keeps the generated files for later runs")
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
        print(f"measuring {name}", file=sys.stderr)
        with tempfile.TemporaryDirectory(dir=options.folder) as folder:
            chosen = [query for query in queries if query.dataset == name]
            measured = measure(name, chosen, Path(folder), options)
        for situation, each in times.items():
            each.update(measured[situation])
    print(f"{options.records:,} records, {options.rounds} rounds, DuckDB {duckdb.__version__}")
    print(f"Both systems have {len(CORES)} cores.")
    report(queries, times)


if __name__ == "__main__":
    main()

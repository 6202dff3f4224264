# /// script
# requires-python = ">=3.15"
# dependencies = ["psycopg[binary]==3.3.11"]
# ///
"""Measures transfers from one busy account against PostgreSQL, and the cost of a request id.

    python tests/benchmarks/transfers.py [--blockdb PROGRAM]

It needs the Python package and `psycopg`, as `everyday` does, and PostgreSQL, as `follow.py` does.

- Each process moves one cent at a time from the same account to an account of its own. A transfer
  has a unique name, changes both balances, keeps both new revisions, and adds a journal entry.
  No balance can become negative.
- BlockDB gets one `run` with a request id. PostgreSQL gets one prepared statement, or a transaction
  of five statements. The name is the primary key of its journal.
- Each transfer is durable when its call returns, and both servers are reached over TCP.

In a round, the systems take turns. The run counts only if the balances, the revisions and the
journal of each system agree with the acknowledged transfers.
"""

import argparse
import multiprocessing
import signal
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from threading import Barrier
from uuid import uuid4

import blockdb
import psycopg
from builds import serve
from follow import COMMAND, empty_postgres, spread, sql, table

BLOCKDB = "BlockDB, one list"
ONE_STATEMENT = "PostgreSQL, one statement"
FIVE_STATEMENTS = "PostgreSQL, five statements"
# The busy account has the number 0.
FIRST_CENTS = 10**12
START_TIMEOUT_S = 120
TABLES = """
    CREATE TABLE accounts (
        id int PRIMARY KEY, cents bigint NOT NULL CHECK (cents >= 0), revision bigint NOT NULL);
    CREATE TABLE revisions (
        id int, cents bigint NOT NULL, revision bigint, at timestamptz DEFAULT now(),
        PRIMARY KEY (id, revision));
    CREATE TABLE transfers (
        name text PRIMARY KEY, source int, target int, cents bigint, at timestamptz DEFAULT now());
"""
JOURNAL = "INSERT INTO transfers VALUES (%(name)s, 0, %(target)s, 1)"
CHANGE = "UPDATE accounts SET cents = cents + {}, revision = revision + 1 WHERE id = {} RETURNING *"
DEBIT, CREDIT = CHANGE.format(-1, 0), CHANGE.format(1, "%(target)s")
TRANSFER = f"""
    WITH journal AS ({JOURNAL}), debit AS ({DEBIT}), credit AS ({CREDIT})
    INSERT INTO revisions SELECT * FROM credit UNION ALL SELECT * FROM debit
"""


@contextmanager
def transfers_to(system: str, url: str, target: int) -> Iterator[Callable[[str], object]]:
    """Connects, and yields a function that makes the transfer with a name."""
    if system == BLOCKDB:
        key = str(target)
        operations: list[blockdb.Operation] = [
            {"op": "insert", "collection": "transfers", "document": {"to": key, "cents": 1}},
            {"op": "update", "collection": "accounts", "key": key, "add": {"cents": 1}},
            {"op": "update", "collection": "accounts", "key": "0", "add": {"cents": -1}},
        ]
        with blockdb.connect(url) as db:
            yield lambda name: db.run(operations, request_id=name)
        return
    with psycopg.connect(url, autocommit=True, prepare_threshold=0) as connection:

        def transfer(name: str) -> None:
            values = {"name": name, "target": target}
            if system == ONE_STATEMENT:
                connection.execute(TRANSFER, values)
                return
            with connection.transaction():
                connection.execute(JOURNAL, values)
                # The busy account is last, so that its lock is held for the shortest time.
                for change in (CREDIT, DEBIT):
                    account = connection.execute(change, values).fetchone()
                    connection.execute("INSERT INTO revisions VALUES (%s, %s, %s)", account)

        yield transfer


def work(system: str, url: str, target: int, seconds: float, start: Barrier) -> tuple[int, float]:
    """Makes transfers for `seconds`. Returns their number, and the time that they took."""
    with transfers_to(system, url, target) as transfer:
        start.wait(START_TIMEOUT_S)
        count, begun = 0, time.perf_counter()
        while time.perf_counter() - begun < seconds:
            transfer(str(uuid4()))
            count += 1
        return count, time.perf_counter() - begun


def open_accounts(db: blockdb.Database, postgres: str, count: int) -> None:
    if sql(postgres, "SHOW fsync; SHOW synchronous_commit").split() != ["on", "on"]:
        raise SystemExit("the commits of PostgreSQL are not durable")
    sql(postgres, TABLES)
    schema = {"type": "object", "properties": {"cents": {"type": "integer", "minimum": 0}}}
    accounts = db.create_collection("accounts", revisions=True, schema=schema)
    db.create_collection("transfers")
    for number in range(count):
        cents = 0 if number else FIRST_CENTS
        accounts.insert({"cents": cents}, key=str(number))
        sql(postgres, f"INSERT INTO accounts VALUES ({number}, {cents}, 1)")


def check(name: str, balances: list[int], revisions: int, journal: int, counts: list[int]) -> None:
    """Compares a system with the number of transfers that each process has made."""
    total = sum(counts)
    if (balances, revisions, journal) != ([FIRST_CENTS - total, *counts], 2 * total, total):
        found = f"the balances {balances}, {revisions} revisions and {journal} transfers"
        raise SystemExit(f"{name} has {found} after {counts}")


def race(db: blockdb.Database, url: str, postgres: str, options: argparse.Namespace) -> None:
    """Prints the table of transfers."""
    targets = range(1, options.processes + 1)
    open_accounts(db, postgres, len(targets) + 1)
    urls = {BLOCKDB: url, ONE_STATEMENT: postgres, FIVE_STATEMENTS: postgres}
    counts = {place: [0 for _ in targets] for place in (url, postgres)}
    rates: dict[str, list[float]] = {system: [] for system in urls}
    context = multiprocessing.get_context("spawn")
    with context.Manager() as manager, ProcessPoolExecutor(len(targets), context) as pool:
        start = manager.Barrier(len(targets))
        for number in range(options.rounds):
            for system, place in list(urls.items())[:: -1 if number % 2 else 1]:
                jobs = [
                    pool.submit(work, system, place, it, options.seconds, start) for it in targets
                ]
                made, seconds = zip(*(job.result() for job in jobs), strict=True)
                rates[system].append(sum(made) / max(seconds))
                counts[place] = [sum(pair) for pair in zip(counts[place], made, strict=True)]

    accounts = sorted(db.collection("accounts").scan(), key=lambda record: int(record.key))
    balances = [record.document["cents"] for record in accounts]
    revisions = sum(record.revision - 1 for record in accounts)
    check("BlockDB", balances, revisions, db.collection("transfers").count(), counts[url])
    balances = list(map(int, sql(postgres, "SELECT cents FROM accounts ORDER BY id").split()))
    revisions, journal = (
        int(sql(postgres, f"SELECT count(*) FROM {name}")) for name in ("revisions", "transfers")
    )
    check("PostgreSQL", balances, revisions, journal, counts[postgres])

    rows = []
    for system, theirs in rates.items():
        ratios = [own / other for own, other in zip(rates[BLOCKDB], theirs, strict=True)]
        rows.append([system, spread(theirs, ",.0f"), spread(ratios, ".2f")])
    table(
        [f"{len(targets)} processes on one account", "transfers per second", "BlockDB's ratio"],
        rows,
    )


def compare_inserts(title: str, db: blockdb.Database, options: argparse.Namespace) -> list[str]:
    """Returns a row with the times of durable inserts. Plain and named ones alternate."""
    payments = db.create_collection("payments")
    document = {"from": "ada", "to": "bob", "cents": 1200}
    rounds: list[list[float]] = []
    for _ in range(options.rounds):
        times_us: tuple[list[float], list[float]] = ([], [])
        end = time.perf_counter() + options.seconds
        while time.perf_counter() < end:
            for times, name in zip(times_us, (None, str(uuid4())), strict=True):
                begun = time.perf_counter()
                payments.insert(document, request_id=name)
                times.append((time.perf_counter() - begun) * 1e6)
        rounds.append([statistics.fmean(times) for times in times_us])
    return [
        title,
        spread([plain for plain, _ in rounds], ",.0f"),
        spread([named for _, named in rounds], ",.0f"),
        spread([named / plain for plain, named in rounds], ".2f"),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures transfers and named inserts.")
    add = parser.add_argument
    add("--blockdb", type=Path, default=COMMAND, help="the program of the server")
    add("--processes", type=int, default=8)
    add("--seconds", type=float, default=3, help="of each system in a round")
    add("--rounds", type=int, default=5)
    add("--folder", type=Path, help="where to create the temporary folders")
    options = parser.parse_args()
    # The servers must also end if this program is asked to end.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(f"Medians and ranges of {options.rounds} rounds.")
    with tempfile.TemporaryDirectory(dir=options.folder) as name:
        folder = Path(name)
        folder.chmod(0o755)
        with blockdb.open(folder / "embedded") as db:
            rows = [compare_inserts("in a folder", db, options)]
        with serve(str(options.blockdb), folder / "server") as server:
            url = f"http://{server.address}"
            with blockdb.connect(url) as db:
                rows.append(compare_inserts("through a server", db, options))
                with empty_postgres(folder / "postgres", "-c shared_buffers=256MB") as postgres:
                    race(db, url, postgres, options)
    table(["one insert", "plain, µs", "named, µs", "ratio"], rows)


if __name__ == "__main__":
    main()

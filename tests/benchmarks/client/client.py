"""Makes the calls of `clients.py` from Python. `client.mjs` does the same in Node.

The first line of the input has the system and the documents, and is answered with the version. Each
further line has calls. The answer is their seconds if it names a number of clients, or else their
results.
"""

import gc
import json
import sqlite3
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from typing import Any

import blockdb

COLLECTIONS = ("stored", "written")

Items = list[tuple[str, Any]]
# The functions of one client for one collection, by the name of the work.
Calls = dict[str, Callable[[Any], Any]]
# The version of a system, and a function that creates a client for a collection.
System = tuple[str, Callable[[str], Calls]]


def open_blockdb(setup: dict[str, Any], stack: ExitStack) -> System:
    field, found, place = setup["field"], setup["found"], setup["place"]
    db = blockdb.connect(place) if setup["system"] == "server" else blockdb.open(place)
    stack.enter_context(db)
    for name in COLLECTIONS:
        db.create_collection(name).create_index("by_field", field)

    def client(name: str) -> Calls:
        records = db[name]
        return {
            "batch": lambda items: records.insert_many(items, batch=len(items)).inserted,
            "insert": lambda items: records.insert(items[0][1], items[0][0]),
            "get": lambda key: records[key].document,
            "find": lambda value: [it.document for it in records.find({field: value}, limit=found)],
            "count": lambda _: records.count(),
            "analyze": lambda _: None,
        }

    return f"BlockDB {blockdb.__version__}", client


def open_sqlite(setup: dict[str, Any], stack: ExitStack) -> System:
    field = f"json_extract(document, '$.{setup['field']}')"
    encode = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False).encode

    def connect() -> sqlite3.Connection:
        db = sqlite3.connect(setup["place"], check_same_thread=False)
        db.executescript(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;"
            "PRAGMA cache_size = -262144; PRAGMA mmap_size = 1073741824"
        )
        return stack.enter_context(closing(db))

    # Writers share a connection, because SQLite's own lock would make them sleep and try again.
    writer, lock = connect(), threading.Lock()
    for name in COLLECTIONS:
        writer.execute(f"CREATE TABLE {name} (key TEXT PRIMARY KEY, document TEXT NOT NULL)")
        writer.execute(f"CREATE INDEX {name}_by_field ON {name} ({field})")

    def client(name: str) -> Calls:
        read = connect().cursor().execute
        insert = f"INSERT INTO {name} VALUES (?, ?)"
        get = f"SELECT document FROM {name} WHERE key = ?"
        find = f"SELECT document FROM {name} WHERE {field} = ? LIMIT {setup['found']}"

        def write(items: Items) -> None:
            rows = [(key, encode(document)) for key, document in items]
            with lock, writer:
                writer.executemany(insert, rows)

        return {
            "batch": write,
            "insert": write,
            "get": lambda key: json.loads(read(get, (key,)).fetchone()[0]),
            "find": lambda value: [json.loads(text) for (text,) in read(find, (value,)).fetchall()],
            "count": lambda _: read(f"SELECT count(*) FROM {name}").fetchone()[0],
            "analyze": lambda _: writer.execute("ANALYZE").fetchall(),
        }

    return f"sqlite3, SQLite {sqlite3.sqlite_version}", client


def open_postgres(setup: dict[str, Any], stack: ExitStack) -> System:
    import psycopg
    from psycopg.types.json import Jsonb

    field = f"(document ->> '{setup['field']}')"

    def connect() -> psycopg.Cursor[Any]:
        # With a limit, the planner can prefer a scan to the index that is to be measured.
        db = psycopg.connect(
            setup["place"], autocommit=True, prepare_threshold=0, options="-c enable_seqscan=off"
        )
        return stack.enter_context(db).cursor()

    owner = connect()
    for name in COLLECTIONS:
        owner.execute(f"CREATE TABLE {name} (key text PRIMARY KEY, document jsonb NOT NULL)")
        owner.execute(f"CREATE INDEX ON {name} ({field})")

    def client(name: str) -> Calls:
        cursor = connect()
        run = cursor.execute
        insert = f"INSERT INTO {name} VALUES (%s, %s)"
        get = f"SELECT document FROM {name} WHERE key = %s"
        find = f"SELECT document FROM {name} WHERE {field} = %s LIMIT {setup['found']}"

        def batch(items: Items) -> None:
            with cursor.copy(f"COPY {name} FROM STDIN") as copy:
                for key, document in items:
                    copy.write_row((key, Jsonb(document)))

        return {
            "batch": batch,
            "insert": lambda items: run(insert, (items[0][0], Jsonb(items[0][1]))),
            "get": lambda key: run(get, (key,)).fetchall()[0][0],
            "find": lambda value: [document for (document,) in run(find, (value,)).fetchall()],
            "count": lambda _: run(f"SELECT count(*) FROM {name}").fetchall()[0][0],
            "analyze": lambda _: run(f"VACUUM ANALYZE {name}").rowcount,
        }

    version = owner.connection.info.server_version // 10_000
    return f"psycopg {psycopg.__version__}, PostgreSQL {version}", client


SYSTEMS = {
    "embedded": open_blockdb,
    "server": open_blockdb,
    "sqlite": open_sqlite,
    "postgres": open_postgres,
}


def call_all(call: Callable[[Any], Any], arguments: list[Any]) -> None:
    for argument in arguments:
        call(argument)


def main() -> None:
    setup = json.loads(input())
    documents = setup["documents"]
    # Otherwise each full collection of garbage would visit all documents of the file.
    gc.freeze()
    with ExitStack() as stack:
        version, client = SYSTEMS[setup["system"]](setup, stack)
        clients = {it: [client(it) for _ in range(setup["connections"])] for it in COLLECTIONS}
        threads = stack.enter_context(ThreadPoolExecutor(setup["connections"]))
        print(json.dumps(version), flush=True)
        for request in map(json.loads, sys.stdin):
            work, arguments, count = request["work"], request["arguments"], request.get("clients")
            calls = [each[work] for each in clients[request["collection"]]]
            if work in ("batch", "insert"):
                arguments = [[(key, documents[it]) for key, it in items] for items in arguments]
            if count is None:
                print(json.dumps([calls[0](argument) for argument in arguments]), flush=True)
                continue
            shares = [arguments[first::count] for first in range(count)]
            begun = time.perf_counter()
            # One client uses the main thread, like most programs. BlockDB handles signals there.
            list((threads.map if count > 1 else map)(call_all, calls, shares))
            print(time.perf_counter() - begun, flush=True)


if __name__ == "__main__":
    main()

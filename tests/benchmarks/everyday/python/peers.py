"""The calls of `../workload.py` with `sqlite3` and `psycopg`."""

import sqlite3
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from datetime import datetime
from functools import cache
from pathlib import Path
from typing import Any

import pandas
import psycopg
from events import Document, Event, Item, Period

TABLES = (Path(__file__).resolve().parent.parent / "tables.sql").read_text()
NAMES = list(Event.model_fields)
EVENTS = 'SELECT "user", time, action, amount, reference, note FROM events'
INSERT = "INSERT INTO events VALUES (?, ?, ?, ?, ?, ?, ?)"
IN_PERIOD = "WHERE time >= ? AND time < ?"


def to_row(item: Item) -> tuple[Any, ...]:
    return item[0], *item[1].values()


class Peer(ABC):
    version: str
    execute: Callable[..., Any]

    def __init__(self, place: str) -> None:
        self.place = place

    @abstractmethod
    def _connect(self) -> None: ...

    @abstractmethod
    def _transaction(self) -> AbstractContextManager[object]: ...

    @abstractmethod
    def close(self, _: None) -> None: ...

    def _documents(self, statement: str, values: Sequence[Any]) -> list[Document]:
        rows = self.execute(statement, values).fetchall()
        return [dict(zip(NAMES, row, strict=False)) for row in rows]

    def _value(self, statement: str, values: Sequence[Any] = ()) -> Any:
        return self.execute(statement, values).fetchone()[0]

    def _column(self, statement: str, values: Sequence[Any] = ()) -> list[Any]:
        return [value for (value,) in self.execute(statement, values).fetchall()]

    def _add(self, key: str, cents: int) -> None:
        change = "UPDATE accounts SET cents = cents + ?, revision = revision + 1 WHERE key = ?"
        account = self.execute(f"{change} RETURNING *", (cents, key)).fetchone()
        self.execute("INSERT INTO revisions VALUES (?, ?, ?)", account)

    def open_account(self, key: str) -> None:
        with self._transaction():
            self.execute("INSERT INTO accounts VALUES (?, 1, 0)", (key,))
            self.execute("INSERT INTO revisions VALUES (?, 1, 0)", (key,))

    def totals(self, _: None) -> object:
        balances = self._column("SELECT cents FROM accounts ORDER BY key")
        return [self._value("SELECT count(*) FROM events"), balances]

    def get(self, key: str) -> Document:
        return self._documents(f"{EVENTS} WHERE key = ?", (key,))[0]

    def get_many(self, keys: list[str]) -> list[Document]:
        marks = ", ".join("?" * len(keys))
        select = EVENTS.replace(" FROM", ", key FROM")
        rows = self.execute(f"{select} WHERE key IN ({marks})", keys).fetchall()
        found = {row[-1]: dict(zip(NAMES, row, strict=False)) for row in rows}
        return [found[key] for key in keys]

    def find_one(self, reference: str) -> Document:
        return self._documents(f"{EVENTS} WHERE reference = ?", (reference,))[0]

    def newest(self, user: str) -> list[Document]:
        return self._documents(f'{EVENTS} WHERE "user" = ? ORDER BY time DESC LIMIT 20', (user,))

    def newest_models(self, user: str) -> list[Event]:
        return [Event.model_validate(it) for it in self.newest(user)]

    def count(self, user: str) -> object:
        return self._value('SELECT count(*) FROM events WHERE "user" = ?', (user,))

    def sum(self, user: str) -> int:
        return int(self._value('SELECT sum(amount) FROM events WHERE "user" = ?', (user,)))

    def day(self, period: Period) -> dict[str, int]:
        groups = f"SELECT action, count(*) FROM events {IN_PERIOD} GROUP BY action"
        return dict(self.execute(groups, period).fetchall())

    def page(self, until: datetime) -> list[Document]:
        page = f"{EVENTS} WHERE time < ? ORDER BY time DESC LIMIT 50 OFFSET 450"
        return self._documents(page, (until,))

    def history(self, key: str) -> list[Document]:
        revisions = "SELECT cents FROM revisions WHERE key = ? ORDER BY revision"
        return [{"cents": cents} for (cents,) in self.execute(revisions, (key,)).fetchall()]

    def range(self, period: Period) -> list[Document]:
        return self._documents(f"{EVENTS} {IN_PERIOD} ORDER BY time", period)

    def largest(self, _: None) -> list[int]:
        largest = self._documents(f"{EVENTS} ORDER BY amount DESC LIMIT 10", ())
        return [it["amount"] for it in largest]

    def contains(self, text: str) -> object:
        return self._value("SELECT count(*) FROM events WHERE note LIKE ?", (f"%{text}%",))

    def diff(self, key: str) -> object:
        both = "SELECT cents FROM revisions WHERE key = ? AND revision <= 2 ORDER BY revision"
        return [self._column(both, (key,))]

    def feed(self, count: int) -> list[Document]:
        return self._documents(f"{EVENTS} ORDER BY key LIMIT ?", (count,))

    def receipt(self, key: str) -> None:
        self.get(key)

    def frame(self, period: Period) -> int:
        rows = self.execute(f"{EVENTS} {IN_PERIOD}", period).fetchall()
        return int(pandas.DataFrame(rows, columns=NAMES)["amount"].sum())

    def insert(self, item: Item) -> None:
        self.execute(INSERT, to_row(item))

    def insert_model(self, item: Item) -> None:
        self.insert((item[0], Event(**item[1]).model_dump()))

    def insert_named(self, item: Item) -> None:
        with self._transaction():
            self.execute("INSERT INTO requests VALUES (?)", (item[0],))
            self.insert(item)

    def update(self, key: str) -> None:
        with self._transaction():
            self._add(key, 1)

    def transfer(self, given: tuple[Item, str, str]) -> None:
        item, payer, payee = given
        with self._transaction():
            self.insert(item)
            self._add(payer, -1)
            self._add(payee, 1)

    def ten(self, items: list[Item]) -> None:
        with self._transaction():
            for item in items:
                self.insert(item)

    def open(self, key: str) -> Document:
        self.close(None)
        self._connect()
        return self.get(key)


class Sqlite(Peer):
    version = f"sqlite3, SQLite {sqlite3.sqlite_version}"

    def _connect(self) -> None:
        self.db = sqlite3.connect(self.place, autocommit=True, detect_types=sqlite3.PARSE_DECLTYPES)
        self.db.executescript(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA secure_delete = ON;"
            "PRAGMA cache_size = -262144; PRAGMA mmap_size = 1073741824"
        )
        self.execute = self.db.cursor().execute

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        self.execute("BEGIN IMMEDIATE")
        yield
        self.execute("COMMIT")

    def start(self, _: None) -> None:
        sqlite3.register_adapter(datetime, datetime.isoformat)
        sqlite3.register_converter("timestamptz", lambda it: datetime.fromisoformat(it.decode()))
        self._connect()
        self.declare(None)
        self.execute("CREATE VIRTUAL TABLE notes USING fts5(text)")

    def close(self, _: None) -> None:
        self.db.close()

    def declare(self, _: None) -> None:
        self.db.executescript(TABLES)

    def load(self, items: list[Item]) -> None:
        with self._transaction():
            self.db.executemany(INSERT, map(to_row, items))

    def load_notes(self, items: list[Item]) -> None:
        rows = [(int(key[1:]), note["text"]) for key, note in items]
        with self._transaction():
            self.db.executemany("INSERT INTO notes (rowid, text) VALUES (?, ?)", rows)

    def settle(self, _: None) -> None:
        self.db.executescript("ANALYZE; PRAGMA wal_checkpoint(TRUNCATE)")

    def words(self, word: str) -> list[str]:
        return sorted(self._column("SELECT text FROM notes WHERE notes MATCH ?", (word,)))

    def erase(self, key: str) -> None:
        self.execute("DELETE FROM notes WHERE rowid = ?", (int(key[1:]),))


@cache
def with_psycopg_marks(statement: str) -> bytes:
    return statement.replace("?", "%s").encode()


class Postgres(Peer):
    def _connect(self) -> None:
        self.db = psycopg.connect(self.place, autocommit=True, prepare_threshold=0)
        self.cursor = cursor = self.db.cursor(binary=True)
        self.execute = lambda text, values=None: cursor.execute(with_psycopg_marks(text), values)

    def _transaction(self) -> AbstractContextManager[object]:
        return self.db.transaction()

    def start(self, _: None) -> None:
        self._connect()
        self.declare(None)
        self.execute("CREATE TABLE notes (key text PRIMARY KEY, text text)")
        self.execute("CREATE INDEX ON notes USING gin (to_tsvector('simple', text))")
        major = self.db.info.server_version // 10_000
        self.version = f"psycopg {psycopg.__version__}, PostgreSQL {major}"

    def close(self, _: None) -> None:
        self.db.close()

    def declare(self, _: None) -> None:
        self.db.execute(TABLES.encode(), prepare=False)

    def load(self, items: list[Item]) -> None:
        with self.cursor.copy("COPY events FROM STDIN") as copy:
            for item in items:
                copy.write_row(to_row(item))

    def load_notes(self, items: list[Item]) -> None:
        self.cursor.executemany("INSERT INTO notes VALUES (%s, %s)", map(to_row, items))

    def settle(self, _: None) -> None:
        self.execute("VACUUM ANALYZE")
        self.execute("CHECKPOINT")

    def words(self, word: str) -> list[str]:
        matches = "to_tsvector('simple', text) @@ to_tsquery('simple', ?)"
        return sorted(self._column(f"SELECT text FROM notes WHERE {matches}", (word,)))

    def erase(self, key: str) -> None:
        self.execute("DELETE FROM notes WHERE key = ?", (key,))

"""Keeps the newest revision of each key in SQLite, and forgets what is erased.

    python view.py DATABASE VIEW.sqlite [--follow]

Each commit of the feed is one commit of SQLite, which also has its cursor. So the program can be
killed at any moment, and its view never has half a transaction.
"""

import sqlite3
import sys
from contextlib import closing

import blockdb

SCHEMA = """
PRAGMA secure_delete = ON;  -- Overwrites deleted rows in the file.
CREATE TABLE IF NOT EXISTS records (collection, key, seq, json, PRIMARY KEY (collection, key));
CREATE INDEX IF NOT EXISTS by_position ON records (collection, seq);
CREATE TABLE IF NOT EXISTS feed AS SELECT 'start' AS cursor;
"""


def forget(view: sqlite3.Connection, removal: blockdb.Removal) -> None:
    delete, name = "DELETE FROM records WHERE collection = ?", removal.collection
    if removal.is_whole_collection:
        view.execute(delete, [name])
    view.executemany(f"{delete} AND seq BETWEEN ? AND ?", [(name, *it) for it in removal.positions])
    view.executemany(f"{delete} AND key = ?", [(name, key) for key in removal.gone_keys])


def apply(view: sqlite3.Connection, commit: blockdb.Commit) -> None:
    with view:
        for removal in commit.removals:
            forget(view, removal)
        rows = [(it.collection, it.key, it.seq, it.to_json()) for it in commit.records]
        view.executemany("INSERT OR REPLACE INTO records VALUES (?, ?, ?, ?)", rows)
        view.execute("UPDATE feed SET cursor = ?", [commit.cursor])


def main(database: str, view_path: str, *options: str) -> None:
    with blockdb.open(database, read_only=True) as db, closing(sqlite3.connect(view_path)) as view:
        view.executescript(SCHEMA)
        [saved] = view.execute("SELECT cursor FROM feed").fetchone()
        feed = db.watch(after=saved) if "--follow" in options else db.changes(after=saved)
        for commit in feed.commits():
            apply(view, commit)


if __name__ == "__main__":
    main(*sys.argv[1:])

"""An audit trail for any database with transactions, here SQLite.

The application writes each event into the table `outbox`, in the transaction of the change. A relay
copies the events to BlockDB. Each event is stored exactly once, also if a process is killed.

    python outbox.py pay shop.sqlite ada 1200
    python outbox.py relay shop.sqlite trail
"""

import json
import sqlite3
import sys
import uuid
from contextlib import closing
from datetime import UTC, datetime

import blockdb

TABLES = """
CREATE TABLE IF NOT EXISTS payments (id INTEGER PRIMARY KEY, cents INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS outbox (id INTEGER PRIMARY KEY, key TEXT NOT NULL, event TEXT NOT NULL);
"""


def pay(shop: sqlite3.Connection, user: str, cents: int) -> None:
    """Stores a payment and its event, or neither."""
    with shop:
        payment = shop.execute("INSERT INTO payments (cents) VALUES (?)", (cents,)).lastrowid
        time = datetime.now(UTC).isoformat()
        event = {"action": "pay", "payment": payment, "cents": cents, "user": user, "time": time}
        # The id of the row cannot be the key, because databases use ids again.
        row = (str(uuid.uuid4()), json.dumps(event))
        shop.execute("INSERT INTO outbox (key, event) VALUES (?, ?)", row)


def relay(shop: sqlite3.Connection, events: blockdb.Collection) -> None:
    """Moves all waiting events to BlockDB."""
    # Do not remember the highest id: in most databases, a lower one can be committed later.
    while rows := shop.execute(
        "SELECT key, event, id FROM outbox ORDER BY id LIMIT 500"
    ).fetchall():
        for key, event, _ in rows:
            try:
                events.insert(json.loads(event), key=key)
            except blockdb.DuplicateKey:
                # An earlier relay has stored the event, and ended before it deleted the row.
                pass
        # An insert is durable when it returns, so the rows are no longer needed.
        with shop:
            done = [(id, key) for key, _, id in rows]
            shop.executemany("DELETE FROM outbox WHERE id = ? AND key = ?", done)


def main(arguments: list[str]) -> None:
    match arguments:
        case ["pay", path, user, cents]:
            with closing(sqlite3.connect(path)) as shop:
                shop.executescript(TABLES)
                pay(shop, user, int(cents))
        case ["relay", path, trail]:
            with closing(sqlite3.connect(path)) as shop, blockdb.open(trail) as db:
                shop.executescript(TABLES)
                relay(shop, db.create_collection("events", if_not_exists=True))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main(sys.argv[1:])

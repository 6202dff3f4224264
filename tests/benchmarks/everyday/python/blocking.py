"""The calls of `../workload.py` with the package `blockdb`."""

from datetime import datetime

from events import EVENTS, Document, Event, Item, Period, credit, debit, during

import blockdb


class BlockingBlockdb:
    version = f"BlockDB {blockdb.__version__}"

    def __init__(self, place: str) -> None:
        self.place = place

    def _connect(self) -> None:
        self.db = (blockdb.connect if "://" in self.place else blockdb.open)(self.place)
        self.events, self.models = self.db["events"], self.db.collection("events", Event)
        self.accounts, self.notes = self.db["accounts"], self.db["notes"]

    def start(self, _: None) -> None:
        self._connect()
        self.declare(None)
        self.db.create_collection("accounts", revisions=True)
        self.db.create_collection("notes", indexes={"words": "$words"})

    def close(self, _: None) -> None:
        self.db.close()

    def load(self, items: list[Item]) -> None:
        self.events.insert_many(map(tuple, items))

    def load_notes(self, items: list[Item]) -> None:
        self.notes.insert_many(map(tuple, items))

    def open_account(self, key: str) -> None:
        self.accounts.insert({"cents": 0}, key)

    def settle(self, _: None) -> None:
        self.db.stats()

    def totals(self, _: None) -> object:
        return [self.events.count(), [it.document["cents"] for it in self.accounts.scan()]]

    def get(self, key: str) -> Document:
        return self.events[key].document

    def get_many(self, keys: list[str]) -> object:
        return [it and it.document for it in self.events.get_many(keys)]

    def find_one(self, reference: str) -> object:
        found = self.events.find_one({"reference": reference})
        return found and found.document

    def newest(self, user: str) -> list[Document]:
        return [it.document for it in self.events.find({"user": user}, sort="-time", limit=20)]

    def newest_models(self, user: str) -> list[Event]:
        return [it.document for it in self.models.find({"user": user}, sort="-time", limit=20)]

    def count(self, user: str) -> int:
        return self.events.count({"user": user})

    def sum(self, user: str) -> object:
        return self.events.aggregate({"user": user}, sum="amount")[0]["sum"]["amount"]

    def day(self, period: Period) -> dict[str, int]:
        groups = self.events.aggregate(during(period), by="action")
        return {it["by"]["action"]: it["count"] for it in groups}

    def page(self, until: datetime) -> list[Document]:
        found = self.events.find({"time": {"$lt": until}}, sort="-time", skip=450, limit=50)
        return [it.document for it in found]

    def history(self, key: str) -> list[Document]:
        return [it.document for it in self.accounts.history(key)]

    def range(self, period: Period) -> list[Document]:
        return [it.document for it in self.events.find(during(period), sort="time")]

    def largest(self, _: None) -> list[int]:
        return [it.document["amount"] for it in self.events.find(sort="-amount", limit=10)]

    def contains(self, text: str) -> int:
        return self.events.count({"note": {"$contains": text}})

    def declare(self, _: None) -> None:
        self.db.create_collection("events", **EVENTS)

    def diff(self, key: str) -> object:
        return [[it.before, it.after] for it in self.accounts.diff_revisions(key, 1, 2).fields]

    def words(self, word: str) -> list[str]:
        return sorted(it.document["text"] for it in self.notes.find({"$words": word}))

    def feed(self, count: int) -> list[Document]:
        changes = self.events.changes(limit=count)
        return [it.document for it in changes if isinstance(it, blockdb.Record)]

    def receipt(self, key: str) -> None:
        self.events.prove(key)

    def frame(self, period: Period) -> int:
        return int(self.events.find(during(period)).to_pandas()["amount"].sum())

    def insert(self, item: Item) -> None:
        self.events.insert(item[1], item[0])

    def insert_model(self, item: Item) -> None:
        self.models.insert(Event(**item[1]), item[0])

    def insert_named(self, item: Item) -> None:
        self.events.insert(item[1], item[0], request_id=item[0])

    def update(self, key: str) -> None:
        self.accounts.update(key, credit)

    def transfer(self, given: tuple[Item, str, str]) -> None:
        (key, event), payer, payee = given
        with self.db.transaction() as tx:
            tx["events"].insert(event, key)
            tx["accounts"].update(payer, debit)
            tx["accounts"].update(payee, credit)

    def ten(self, items: list[Item]) -> None:
        with self.db.transaction() as tx:
            events = tx["events"]
            for key, event in items:
                events.insert(event, key)

    def erase(self, key: str) -> None:
        self.notes.erase(key, reason="on request")

    def open(self, key: str) -> Document:
        self.db.close()
        self._connect()
        return self.get(key)

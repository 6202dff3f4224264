"""The calls of `../workload.py` that count in the mean, with `blockdb.aio`."""

from datetime import datetime

from events import EVENTS, Document, Event, Item, Period, credit, debit, during

import blockdb
from blockdb import aio


class AwaitedBlockdb:
    version = f"BlockDB {blockdb.__version__}"

    def __init__(self, place: str) -> None:
        self.place = place

    async def start(self, _: None) -> None:
        self.db = await aio.open(self.place)
        self.events = await self.db.create_collection("events", **EVENTS)
        self.models = self.db.collection("events", Event)
        self.accounts = await self.db.create_collection("accounts", revisions=True)
        self.notes = await self.db.create_collection("notes", indexes={"words": "$words"})

    async def close(self, _: None) -> None:
        await self.db.close()

    async def load(self, items: list[Item]) -> None:
        await self.events.insert_many(map(tuple, items))

    async def load_notes(self, items: list[Item]) -> None:
        await self.notes.insert_many(map(tuple, items))

    async def open_account(self, key: str) -> None:
        await self.accounts.insert({"cents": 0}, key)

    async def settle(self, _: None) -> None:
        await self.db.stats()

    async def totals(self, _: None) -> object:
        balances = [it.document["cents"] async for it in self.accounts.scan()]
        return [await self.events.count(), balances]

    async def get(self, key: str) -> object:
        found = await self.events.get(key)
        return found and found.document

    async def get_many(self, keys: list[str]) -> object:
        return [it and it.document for it in await self.events.get_many(keys)]

    async def find_one(self, reference: str) -> object:
        found = await self.events.find_one({"reference": reference})
        return found and found.document

    async def newest(self, user: str) -> list[Document]:
        found = self.events.find({"user": user}, sort="-time", limit=20)
        return [it.document for it in await found.all()]

    async def newest_models(self, user: str) -> list[Event]:
        found = self.models.find({"user": user}, sort="-time", limit=20)
        return [it.document for it in await found.all()]

    async def count(self, user: str) -> int:
        return await self.events.count({"user": user})

    async def sum(self, user: str) -> object:
        return (await self.events.aggregate({"user": user}, sum="amount"))[0]["sum"]["amount"]

    async def day(self, period: Period) -> dict[str, int]:
        groups = await self.events.aggregate(during(period), by="action")
        return {it["by"]["action"]: it["count"] for it in groups}

    async def page(self, until: datetime) -> list[Document]:
        found = self.events.find({"time": {"$lt": until}}, sort="-time", skip=450, limit=50)
        return [it.document for it in await found.all()]

    async def history(self, key: str) -> list[Document]:
        return [it.document for it in await self.accounts.history(key)]

    async def range(self, period: Period) -> list[Document]:
        return [it.document for it in await self.events.find(during(period), sort="time").all()]

    async def largest(self, _: None) -> list[int]:
        found = self.events.find(sort="-amount", limit=10)
        return [it.document["amount"] for it in await found.all()]

    async def contains(self, text: str) -> int:
        return await self.events.count({"note": {"$contains": text}})

    async def insert(self, item: Item) -> None:
        await self.events.insert(item[1], item[0])

    async def insert_model(self, item: Item) -> None:
        await self.models.insert(Event(**item[1]), item[0])

    async def insert_named(self, item: Item) -> None:
        await self.events.insert(item[1], item[0], request_id=item[0])

    async def update(self, key: str) -> None:
        await self.accounts.update(key, credit)

    async def transfer(self, given: tuple[Item, str, str]) -> None:
        (key, event), payer, payee = given
        async with self.db.transaction() as tx:
            await tx["events"].insert(event, key)
            await tx["accounts"].update(payer, debit)
            await tx["accounts"].update(payee, credit)

    async def ten(self, items: list[Item]) -> None:
        async with self.db.transaction() as tx:
            events = tx["events"]
            for key, event in items:
                await events.insert(event, key)

"""The types that editors and type checkers see. This file is type-checked, but never run.

mypy and pyright both fail if a line with `type: ignore` has no error.
"""

from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from typing import Any, TypedDict, assert_type
from uuid import UUID

import blockdb
from blockdb import aio, results


def blocking(db: blockdb.Database) -> Iterator[str]:
    events = db.create_collection("events", revisions=True, if_not_exists=True)
    assert_type(events, blockdb.Collection)
    assert_type(events.insert({"n": 1}, key="a").timestamp, datetime)
    assert_type(events.get("a"), blockdb.Record | None)
    assert_type(events["a"], blockdb.Record)
    assert_type(events.insert_many([("a", {"n": 1})]).inserted, int)
    assert_type(events.find({"n": {"$gt": 1}}, sort="-$seq").first(), blockdb.Record | None)
    assert_type(events.describe(), results.CollectionInfo)
    assert_type(events.configure(seal_interval_ms=None), results.CollectionInfo)
    assert_type(db.transaction(lambda tx: tx["events"].count()), int)
    with db.transaction() as tx:
        assert_type(tx["events"].insert({}), str)
    assert_type(tx.committed, results.CommitInfo | None)
    assert_type(blockdb.check(events.prove("a")).record, blockdb.Record)
    assert_type(blockdb.check_answer(events.prove_find({"n": 1})).records, list[blockdb.Record])
    assert_type(events.count_verified({"n": 1}, sum="n").sum, Decimal | None)
    for record in events.scan(prefix="a"):
        yield record.key


async def awaiting(db: aio.Database) -> AsyncIterator[str]:
    events = await db.create_collection("events", key_field="id")
    assert_type(events, aio.Collection)
    assert_type(await events.insert({"n": 1}, key="a"), blockdb.Record)
    assert_type(await events.get("a", revision=1), blockdb.Record | None)
    assert_type(await events.find({}).count(), int)
    assert_type(await events.scan().all(), list[blockdb.Record])
    assert_type(await events.prove_find({"n": 1}, totals=True), bytes)
    assert_type(await events.find_verified({"n": 1}).all(), list[blockdb.Record])

    async def count(tx: aio.Transaction) -> int:
        return await tx["events"].count()

    assert_type(await db.transaction(count), int)
    async with db.transaction() as tx:
        assert_type(await tx["events"].insert({}), str)
    async with aio.open("data") as other:
        assert_type(other, aio.Database)
    assert_type(await aio.connect("http://127.0.0.1:7420"), aio.Database)
    async for commit in events.watch().commits():
        for record in commit.records:
            yield record.key


def refused(db: blockdb.Database, events: blockdb.Collection) -> None:
    db.create_collection("events", colour="red")  # type: ignore[call-overload]
    events.insert([1])  # type: ignore[call-overload]
    events.insert_many([], on_error="ignore")  # type: ignore[call-overload]
    events.get(1)  # type: ignore[arg-type]


@dataclass
class Payment:
    user: str
    cents: int


def models(db: blockdb.Database) -> None:
    payments: blockdb.Collection[Payment] = db.collection("payments", Payment)
    record = payments.insert(Payment("ada", 5))
    cents: int = record.document.cents
    payments.update("p-1", lambda payment: Payment(payment.user, payment.cents + cents))
    assert_type(payments.find(fields="user").all()[0].document, dict[str, Any])
    assert_type(payments.find(limit=1).all()[0].document, Payment)
    assert_type(db.begin()[payments]["p-1"].document, Payment)
    payments.insert({"user": "ada"})  # type: ignore[arg-type]


async def files(db: blockdb.Database, awaited: aio.Database) -> None:
    assert_type(db.import_files("sales", ["a.csv"], types={"n": "int"}).notes, list[str])
    assert_type((await awaited.export_file("sales", "a.csv", format="csv")).next, str | None)
    db.import_files("sales", "a.csv", on_existing="replace")  # type: ignore[arg-type]
    await awaited.export_file("sales", "a.csv", colour="red")  # type: ignore[call-arg]


class Note(TypedDict):
    text: str


def writes(
    tx: blockdb.Transaction, payments: blockdb.Collection[Payment], notes: blockdb.Collection[Note]
) -> None:
    payments.put(UUID(int=1), payments["p-1"])
    payments.insert_many([Payment("ada", 5), ("p-2", Payment("bo", 7))])
    payments.insert_many(payments.scan())
    tx[payments].put("p-1", Payment("ada", 5))
    tx[notes].insert({"text": "hi"})
    notes.insert_many([{"text": "hi"}])
    assert_type(payments.find(skip=1)[2:4], blockdb.Find[Payment])
    assert_type(tx[payments].find()[0].document, Payment)

    notes.insert({"txet": "hi"})  # type: ignore[arg-type]
    notes.insert_many([{"text": 5}])  # type: ignore[list-item]
    tx[notes].insert({"txet": "hi"})  # type: ignore[arg-type]
    tx[payments].put("p-1", {"user": "ada"})  # type: ignore[arg-type]
    tx[payments].insert_many([Note(text="hi")])  # type: ignore[list-item]
    payments.update("p-1", lambda it: Payment(it.usr, 5))  # type: ignore[attr-defined]
    print(notes["n-1"].document["txet"])  # type: ignore[typeddict-item]


async def awaited_writes(tx: aio.Transaction, payments: aio.Collection[Payment]) -> None:
    assert_type(await tx[payments].insert(Payment("ada", 5)), str)
    assert_type(await tx[payments].put("p-1", Payment("ada", 5)), str)
    assert_type(await tx[payments].get_or_insert("p-1", Payment("ada", 5)), blockdb.Record[Payment])
    await tx[payments].update("p-1", lambda it: Payment(it.user, it.cents + 1))
    await tx["events"].insert_many([{"n": 1}, ("e-1", {"n": 2})])

    await tx[payments].insert(Note(text="hi"))  # type: ignore[arg-type]
    await payments.insert_many([{"user": "ada"}])  # type: ignore[list-item]
    await payments.count({"cents": {"$gtt": 5}})  # type: ignore[dict-item]


def filters(
    db: blockdb.Database, payments: blockdb.Collection[Payment], given: dict[str, Any]
) -> None:
    payments.find(given)
    payments.find({"user": "ada", "cents": {"$gt": Decimal(5), "$not": {"$in": [7, 8]}}})
    payments.find({"$or": [{"day": date(2026, 1, 1)}, {"$not": {"user": {"$prefix": "a"}}}]})
    payments.find({"$not": {"user": None}})
    payments.find({"$words": "pay*", "tags": ["a", "b"], "address": {"$eq": {"city": "Oslo"}}})
    payments.find({"lines": {"$elemMatch": {"b": 1, "c": {"$gt": 5}}}})
    payments.find({"scores": {"$elemMatch": {"$gte": 3, "$lt": 5}}})
    db.create_collection(
        "a", Payment, indexes={"a": ["user"], "b": {"fields": "user", "unique": True}}
    )

    payments.find({"cents": {"$gtt": 5}})  # type: ignore[dict-item]
    payments.count({"$or": [{"cents": {"$exist": True}}]})  # type: ignore[dict-item]
    payments.count({"user": {"$prefix": 5}})  # type: ignore[dict-item]
    db.create_collection("a", indexes={"b": {"fields": "user", "uniqe": True}})  # type: ignore[dict-item]


def transfer(db: blockdb.Database, amount: Decimal) -> None:
    fee: blockdb.Operation = {"op": "update", "collection": "a", "key": "k", "add": {"n": amount}}
    db.run([fee, {"op": "get", "collection": "a", "key": UUID(int=1)}])
    try:
        db.transaction(lambda tx: None, request_id="t-1", request=Payment("ada", 5))
    except blockdb.AlreadyCommitted as error:
        assert_type(error.commit, results.CommitInfo | None)

    fee = {"op": "update", "collection": "a", "add": {"n": 1}}  # type: ignore[assignment]


@dataclass
class Event:
    user: str
    amount_cents: int


def guide(
    db: blockdb.Database,
    events: blockdb.Collection[Event],
    keys: list[str],
    items: list[Event],
    saved: str,
) -> None:
    """The calls in the table of the guide. `test_readme.py` checks that none is missing."""
    counters, people, yesterday = db["counters"], db["people"], datetime.now()
    events.get("e-1")
    events["e-1"]
    events.get_many(keys)
    events.insert_many(items)
    events.scan(prefix="e-")
    events.find({"amount_cents": {"$gt": 1000}})
    events.find_one({"user": "u1"})
    events.find(sort="-$seq", skip=40, limit=20)
    events.find(sort="-$seq")[40:60]
    events.aggregate({"user": "u1"}, by="user", sum="amount_cents")
    counters.update("visits", lambda it: {"n": it["n"] + 1}, {"n": 0})
    db.collection("events", Event)
    people.diff_revisions("ada")
    people.diff(after=yesterday)
    events.changes(after=saved).commits()
    events.watch(after=saved or "start").commits()
    db.transaction(lambda tx: tx[events].insert(Event("u1", 1200)))
    events.create_index("by_user", "user,-amount_cents")
    events.find({"user": "u1"}).explain()

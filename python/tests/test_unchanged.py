"""`update` keeps the stored values of the fields that its function does not change."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from datetime import datetime, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID

from conftest import Server
from pydantic import BaseModel, model_validator

import blockdb
from blockdb import aio

AT = datetime(2026, 1, 1, 0, 0, 0, 123456, timezone.utc)


class Line(BaseModel):
    id: int
    weight: float
    at: datetime


class Order(BaseModel):
    n: int = 0
    price: Decimal
    customer: UUID
    tags: set[str]
    first: Line
    lines: list[Line]


def change_item(order: Any, set_field: Callable[[Any, str, Any], None]) -> None:
    lines = order["lines"] if isinstance(order, dict) else order.lines
    lines.reverse()
    set_field(lines[0], "id", 99)
    del lines[1]


def test_only_the_changed_values_differ_after_an_update(db: blockdb.Database) -> None:
    stored = db.create_collection("orders", revisions=True, schema={"type": "object"})
    orders = db.collection("orders", Order)
    pick = random.Random(7).choice

    def line(id: int) -> dict[str, Any]:
        at = pick([AT, "2026-01-01T01:00:00+01:00", 1767225600])
        return {"id": id, "weight": pick([12, 12.0, "12"]), "at": at, **pick([{}, {"new": 1.0}])}

    def change(order: Any, set_field: Callable[[Any, str, Any], None] = setattr) -> None:
        set_field(order, "n", 1)
        if is_list_changed:
            change_item(order, set_field)

    for key in map(str, range(30)):
        document = {
            "n": 0,
            "price": pick([1.5, 2, "0E-8"]),
            "customer": pick([str(UUID(int=10)).upper(), UUID(int=10).hex]),
            "tags": pick([["b", "a"], ["a", "a"]]),
            "first": line(0),
            "lines": [line(id) for id in range(4)],
        }
        is_list_changed = pick([False, True])
        stored.put(key, document)
        if pick([False, True]):
            orders.update(key, change)
        else:
            with db.begin() as tx:
                tx.collection("orders", Order).update(key, change)
                tx.commit()
        change(document, dict.__setitem__)
        assert repr(stored[key].stored) == repr(stored.put("expected", document).stored)


class Amount(BaseModel):
    """Converts the amounts of an earlier version."""

    unit: str
    value: int
    weight: float

    @model_validator(mode="before")
    @classmethod
    def _in_cents(cls, given: Any) -> Any:
        if given["unit"] == "cent":
            return given
        return {**given, "unit": "cent", "value": given["value"] * 100}


def test_a_stored_value_is_replaced_if_it_would_change_the_meaning_of_a_new_one(
    server: Server,
) -> None:
    async def main() -> None:
        async with await aio.connect(server.url) as db:
            stored = await db.create_collection("amounts", revisions=True)
            await stored.put("a", {"unit": "euro", "value": 2, "weight": 1})
            amounts = db.collection("amounts", Amount)
            record = await amounts.update("a", lambda it: setattr(it, "value", 250))
            assert repr(record.stored) == repr({"unit": "cent", "value": 250, "weight": 1})

    asyncio.run(main())

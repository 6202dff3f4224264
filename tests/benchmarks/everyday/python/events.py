"""The types and declarations that the Python clients share."""

from datetime import datetime
from typing import Any

import pydantic

type Document = dict[str, Any]
type Item = tuple[str, Document]
type Period = tuple[datetime, datetime]


class Event(pydantic.BaseModel):
    user: str
    time: datetime
    action: str
    amount: int
    reference: str
    note: str


EVENTS: dict[str, Any] = {
    "schema": Event.model_json_schema(),
    "indexes": {
        "by_user": "user,time",
        "by_time": "time",
        "by_reference": {"fields": "reference", "unique": True},
    },
    "if_not_exists": True,
}


def during(period: Period) -> Document:
    return {"time": {"$gte": period[0], "$lt": period[1]}}


def credit(account: Document) -> None:
    account["cents"] += 1


def debit(account: Document) -> None:
    account["cents"] -= 1

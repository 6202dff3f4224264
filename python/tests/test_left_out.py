"""Queries warn of the values that they cannot compare, sort or add."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Annotated

import pydantic
import pytest

import blockdb


def test_each_kind_of_query_warns_with_the_number_of_records(db: blockdb.Database) -> None:
    paid = db.create_collection("paid")
    paid.insert_many({"amount": amount} for amount in ("9.50", "1,200.00", "25.00"))
    large: blockdb.Filter = {"amount": {"$gt": 20}}
    queries: list[tuple[Callable[[], object], int]] = [
        (lambda: paid.count(large), 1),
        (lambda: list(paid.find(large)), 1),
        (lambda: paid.aggregate(sum="$number(amount)"), 1),
        (lambda: paid.find_one({}, sort="-amount"), 1),
    ]
    for query, count in queries:
        with pytest.warns(blockdb.QueryWarning, match="amount") as caught:
            query()
        warning = caught[0].message
        assert isinstance(warning, blockdb.QueryWarning)
        assert (warning.count, warning.is_exact, caught[0].filename) == (count, True, __file__)


def test_each_read_of_a_time_before_a_history_warns(db: blockdb.Database) -> None:
    orders = db.create_collection("orders", revisions=True, ended_field="_change.ended")
    orders.put("1", {"n": 1})
    earlier = datetime(2020, 1, 1, tzinfo=UTC)
    reads: list[Callable[[], object]] = [
        lambda: orders.get("1", as_of=earlier),
        lambda: list(orders.scan(as_of=earlier)),
        lambda: list(orders.find({}, as_of=earlier)),
        lambda: orders.count({"_change.time": {"$lte": earlier}}),
        lambda: orders.aggregate(as_of=earlier),
    ]
    for read in reads:
        with pytest.warns(blockdb.QueryWarning, match="only begins at") as caught:
            read()
        warning = caught[0].message
        assert isinstance(warning, blockdb.QueryWarning)
        assert warning.code == "before_history"


@pytest.mark.filterwarnings("error")
def test_a_misspelt_field_warns_but_a_future_one_does_not(db: blockdb.Database) -> None:
    events = db.create_collection("events")
    events.insert({"eventName": "Put"})
    assert events.count({"shipped": True}) == 0
    with pytest.warns(blockdb.QueryWarning, match='did you mean "eventName"'):
        assert events.find_one({"eventname": "Put"}) is None


def test_times_without_an_offset_are_read_in_the_zone_of_the_collection(
    db: blockdb.Database,
) -> None:
    events = db.create_collection("events", time_field="at", time_zone="Europe/Zurich")
    events.insert_many({"at": f"2026-03-11T{hour}:30:00"} for hour in ("09", "10"))
    assert events.count({"at": {"$gte": datetime(2026, 3, 11, 9, tzinfo=UTC)}}) == 1


@dataclass
class Fee:
    amount: Decimal


class Order(pydantic.BaseModel):
    total: Annotated[Decimal, pydantic.Field(gt=0)] | None = pydantic.Field(alias="sum")
    fee: Fee


@pytest.mark.filterwarnings("error")
def test_a_decimal_of_a_model_is_sorted_by_its_value(db: blockdb.Database) -> None:
    orders = db.create_collection("orders", Order)
    for text in ("9.50", "1200.00", "25.00"):
        orders.insert({"sum": text, "fee": {"amount": text}}, key=text)  # type: ignore[arg-type]
    assert [it.key for it in orders.find(sort="-sum")] == ["1200.00", "25.00", "9.50"]
    assert [it.key for it in orders.find(sort="fee.amount")] == ["9.50", "25.00", "1200.00"]
    with db.begin() as tx:
        assert next(iter(tx.collection("orders", Order).find(sort="-sum"))).key == "1200.00"


def test_a_date_finds_timestamps_and_is_not_proven_as_a_text() -> None:
    march: blockdb.Filter = {"at": {"$gte": date(2026, 3, 1)}}
    # A database in memory trusts its own key.
    with blockdb.open(":memory:") as db:
        events = db.create_collection("events", provable=True)
        events.create_index("by_time", "at")
        events.make_provable("by_time")
        events.insert({"at": datetime(2026, 3, 14, 9, tzinfo=UTC)})
        assert events.count(march) == 1
        with pytest.raises(blockdb.PreconditionFailed, match="would differ from the query"):
            events.count_verified(march)

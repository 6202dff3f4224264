"""`update` keeps the stored values that its function does not change, and loses no change."""

from __future__ import annotations

import copy
import dataclasses
import pickle
import random
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from typing import Annotated, Any
from uuid import UUID

import pytest
from pydantic import AfterValidator, BaseModel, ConfigDict, Field, PlainSerializer, model_validator

import blockdb

AT = datetime(2026, 1, 1, 0, 0, 0, 123456, timezone.utc)
ID = UUID(int=10)

State = Annotated[str, AfterValidator(lambda it: "open" if it.lower() == "open" else "other")]
Rounded = Annotated[float, PlainSerializer(lambda it: round(it, 1))]


class Line(BaseModel):
    id: int
    weight: float
    at: datetime


class Order(BaseModel):
    n: int = 0
    state: State
    price: Decimal
    ratio: Rounded
    customer: UUID = Field(alias="customerId")
    tags: set[str]
    sizes: list[float]
    first: Line
    lines: list[Line]


@pytest.fixture
def db() -> Iterator[blockdb.Database]:
    with blockdb.open(":memory:") as db:
        db.create_collection("orders", revisions=True, schema={"type": "object"})
        yield db


def updated(db: blockdb.Database, model: Any, stored: Any, change: Callable[[Any], Any]) -> Any:
    db["orders"].put("a", stored)
    return db.collection("orders", model).update("a", change).stored


def random_order(pick: Callable[[list[Any]], Any]) -> dict[str, Any]:
    def line(id: int) -> dict[str, Any]:
        at = pick([AT, "2026-01-01T01:00:00+01:00", 1767225600])
        return {"id": id, "weight": pick([12, 12.0, "12"]), "at": at, **pick([{}, {"new": 1.0}])}

    return {
        "n": pick([0, "0"]),
        "state": pick(["open", "OPEN", "on hold"]),
        "price": pick([1.5, 2, "0E-8", "1.50"]),
        "ratio": pick([0.5, 0.54, 1]),
        "customerId": pick([str(ID), str(ID).upper(), ID.hex]),
        "tags": pick([["b", "a"], ["a", "b"]]),
        "sizes": pick([[1, 2.0], [1.0]]),
        "first": line(0),
        "lines": [line(pick([1, 2])) for _ in range(4)],
    }


def random_change(chance: random.Random, order: Order, expected: dict[str, Any]) -> None:
    """Changes the object, and makes the same change to the exact stored fields."""
    place = chance.randrange(len(order.lines))
    line, fields = chance.choice(
        [(order.first, expected["first"]), (order.lines[place], expected["lines"][place])]
    )
    match chance.randrange(10):
        case 0:
            order.n = expected["n"] = chance.choice([order.n, 1])
        case 1:
            order.state = expected["state"] = chance.choice([order.state, "open"])
        case 2:
            order.customer, expected["customerId"] = order.customer, str(ID)
        case 3:
            line.weight = fields["weight"] = chance.choice([line.weight, 12.0, 13.0])
        case 4:
            line.at = fields["at"] = line.at + timedelta(microseconds=chance.randrange(2))
        case 5:
            order.lines.reverse()
            expected["lines"].reverse()
        case 6 if len(order.lines) > 1:
            del order.lines[place], expected["lines"][place]
        case 7:
            order.sizes.append(3.0)
            expected["sizes"] = list(order.sizes)
        case 8:
            order.tags.add("c")
            expected["tags"] = sorted(order.tags)
        case 9:
            order.ratio = expected["ratio"] = 0.5


@pytest.mark.parametrize("seed", range(3))
def test_exactly_the_changed_and_the_assigned_values_differ(
    db: blockdb.Database, seed: int
) -> None:
    chance = random.Random(seed)
    for _ in range(40):
        stored = random_order(chance.choice)
        expected = copy.deepcopy(stored)

        def change(order: Order, expected: dict[str, Any] = expected) -> None:
            for _ in range(chance.randrange(5)):
                random_change(chance, order, expected)

        found = updated(db, Order, stored, change)
        assert repr(found) == repr(db["orders"].put("expected", expected).stored), stored


class Task(BaseModel):
    state: State
    weight: float
    note: str = "none"


class CheckedTask(Task):
    model_config = ConfigDict(validate_assignment=True)


@dataclasses.dataclass
class PlainTask:
    state: str
    id: UUID

    def __post_init__(self) -> None:
        self.state = "open" if self.state == "OPEN" else self.state


def test_a_repair_with_an_equal_value_is_stored(db: blockdb.Database) -> None:
    stored, repaired = {"state": "OPEN", "weight": 1}, {"note": "none", "state": "open"}

    def assign(task: Any) -> None:
        task.state = "open"

    for model in (Task, CheckedTask):
        for change in (assign, lambda it: it.model_copy(update={"state": "open"})):
            assert repr(updated(db, model, stored, change)) == repr({**repaired, "weight": 1})
    anew = updated(db, Task, stored, lambda it: Task(state="open", weight=1.0))
    assert repr(anew) == repr({**repaired, "weight": 1.0})
    plain = {"id": ID.hex, "state": "OPEN"}
    assert updated(db, PlainTask, plain, assign) == {"id": ID.hex, "state": "open"}


def test_the_function_gets_an_ordinary_object(db: blockdb.Database) -> None:
    def look(task: Task) -> None:
        assert task == Task(state="open", weight=1) == pickle.loads(pickle.dumps(task))
        assert copy.deepcopy(task).model_fields_set == {"state", "weight"}
        assert task.model_dump(exclude_unset=True) == {"state": "open", "weight": 1}

    assert updated(db, Task, {"state": "OPEN", "weight": 1}, look)["state"] == "OPEN"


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
    db: blockdb.Database,
) -> None:
    stored = {"unit": "euro", "value": 2, "weight": 1}
    found = updated(db, Amount, stored, lambda it: setattr(it, "value", 250))
    assert repr(found) == repr({"unit": "cent", "value": 250, "weight": 1})


class Sorted(BaseModel):
    lines: Annotated[list[Line], AfterValidator(lambda it: sorted(it, key=lambda line: line.id))]
    sizes: Annotated[list[float], AfterValidator(lambda it: [each for each in it if each > 0])]


def test_a_list_that_the_model_sorts_or_filters_loses_no_change(db: blockdb.Database) -> None:
    later = AT + timedelta(microseconds=1)
    stored = {"lines": [{"id": id, "weight": id, "at": AT} for id in (2, 1)], "sizes": [-1]}

    def change(order: Sorted) -> None:
        order.lines[0].at = later
        order.sizes.clear()

    lines = [{"id": 1, "weight": 1, "at": later}, {"id": 2, "weight": 2, "at": AT}]
    assert updated(db, Sorted, stored, change) == {"lines": lines, "sizes": []}

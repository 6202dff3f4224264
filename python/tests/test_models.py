"""Documents as dataclasses and TypedDicts."""

# Many programs have this line, which turns the annotations of their models into strings.
from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, time
from enum import Enum, IntEnum
from typing import TypedDict
from uuid import UUID

import pytest
from feed_items import records_in

import blockdb


@dataclass
class Line:
    name: str
    cents: int


@dataclass
class Order:
    user: str
    lines: list[Line] = field(default_factory=list)
    note: str | None = None


class Level(IntEnum):
    HIGH = 2


@dataclass
class Discount:
    percent: int


@dataclass
class Fee:
    percent: int


@dataclass
class Invoice:
    lines: tuple[Line, ...]
    first: tuple[Line, int]
    gaps: Sequence[Line | None]
    by_name: Mapping[str, list[Line] | None]
    changes: list[Line | Discount | str]
    level: Level
    reminders: int = field(default=0, init=False)


@dataclass
class Offer:
    change: Discount | Fee


class Note(TypedDict):
    text: str


def test_documents_come_back_as_dataclasses(db: blockdb.Database) -> None:
    orders = db.collection("default", Order)
    order = Order("ada", [Line("pen", 120), Line("ink", 300)])
    assert orders.insert(order, key="o-1").document == order
    # Fields that a newer program has added are ignored.
    db["default"].insert({"user": "bo", "lines": [], "colour": "red"}, key="o-2")
    assert orders["o-2"].document == Order("bo")


def test_a_dataclass_comes_back_with_the_types_of_all_its_fields(db: blockdb.Database) -> None:
    db.create_collection("invoices", revisions=True)
    invoices, pen = db.collection("invoices", Invoice), Line("pen", 120)
    changes: list[Line | Discount | str] = [pen, Discount(5), "gift"]
    invoice = Invoice((pen,), (pen, 1), [None, pen], {"a": [pen], "b": None}, changes, Level.HIGH)
    invoice.reminders = 2
    invoices.put("i-1", invoice)
    found = invoices.update("i-1", lambda it: it).document
    assert found == invoice and found.level is Level.HIGH


type Lines = list[Line]
type Change = Line | Discount
type Position = int


@dataclass
class Basket:
    lines: Lines
    changes: dict[Position, Change | None]


def test_a_field_can_have_the_alias_of_a_type_statement(db: blockdb.Database) -> None:
    basket = Basket([Line("pen", 120)], {1: Discount(5), 2: Line("ink", 300), 3: None})
    assert db.collection("default", Basket).insert(basket).document == basket


def test_classes_with_the_same_fields_are_not_guessed(db: blockdb.Database) -> None:
    with pytest.raises(blockdb.InvalidArgument, match="Discount or Fee"):
        db.collection("default", Offer).insert(Offer(Fee(5)))


def test_typed_dicts_stay_dicts(db: blockdb.Database) -> None:
    notes = db.collection("default", Note)
    assert notes.insert({"text": "hi"}, key="n-1").document == {"text": "hi"}


def test_other_types_are_refused(db: blockdb.Database) -> None:
    with pytest.raises(blockdb.InvalidArgument, match="model must be a pydantic model"):
        db.collection("default", int)


class Colour(Enum):
    RED = 1


@dataclass
class Shift:
    id: UUID | None
    start: time
    colours: set[Colour]
    hours: dict[date, dict[int, Colour]]
    people: dict[Colour, UUID]


def test_a_dataclass_gets_back_the_values_that_are_stored_as_text(db: blockdb.Database) -> None:
    start, id = time(8, tzinfo=UTC), UUID(int=1)
    shift = Shift(id, start, {Colour.RED}, {date(2026, 1, 1): {8: Colour.RED}}, {Colour.RED: id})
    record = db.collection("default", Shift).insert(shift)
    assert record.document == shift
    assert (record["start"], record["hours"]) == ("08:00:00Z", {"2026-01-01": {"8": 1}})


@dataclass
class Resident:
    name: str
    city: str


def test_only_the_document_of_a_refused_revision_raises(db: blockdb.Database) -> None:
    stored = db.create_collection("residents", revisions=True)
    stored.put("a", {"name": "Ada"})
    stored.put("a", {"name": "Ada", "city": "Ulm"})
    residents = db.collection("residents", Resident)
    page = residents.find(all_revisions=True, sort="$seq").page(10).records
    for refused, valid in (residents.history("a"), records_in(residents.changes()), page):
        assert (refused.stored, valid.document) == ({"name": "Ada"}, Resident("Ada", "Ulm"))
        assert residents.changes(after=refused.cursor).all() == [valid]
        with pytest.raises(TypeError, match="city"):
            _ = refused.document

"""`update` keeps the stored values that its function does not change, and loses no change."""

import asyncio
import copy
import dataclasses
import enum
import random
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Annotated, Any
from uuid import UUID

import pytest
from conftest import Server
from pydantic import AfterValidator, BaseModel, ConfigDict, Field, PlainSerializer, model_validator

import blockdb
from blockdb import aio

AT = datetime(2026, 1, 1, 0, 0, 0, 123456, UTC)
ID = UUID(int=10)

State = Annotated[str, AfterValidator(lambda it: "open" if it.lower() == "open" else "other")]
Rounded = Annotated[float, PlainSerializer(lambda it: round(it, 1))]
Card = Annotated[str, AfterValidator(lambda it: f"****{it[-4:]}")]


class Step(str, enum.Enum):  # noqa: UP042 (unlike in a StrEnum, str() is not the value)
    OPEN = "open"
    UNKNOWN = "unknown"

    @classmethod
    def _missing_(cls, value: object) -> Step:
        return cls.UNKNOWN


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
    card: Card
    steps: list[Step]
    by_name: dict[str, Step]
    positive: Annotated[list[float], AfterValidator(lambda it: sorted(n for n in it if n > 0))]


class CheckedOrder(Order):
    model_config = ConfigDict(validate_assignment=True)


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
        at = pick([AT, "2026-01-01T01:00:00+01:00"])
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
        "lines": [line(id) for id in range(1, 5)],
        "card": pick(["4111111111111111", "****1111"]),
        "steps": [pick(["open", "unknown", "paid", "refunded"]) for _ in range(3)],
        "by_name": {"a": pick(["open", "paid"])},
        "positive": pick([[2, -1, 1], [2, 1], [-1], [1.0]]),
    }


def random_changes(chance: random.Random, order: Order, expected: dict[str, Any]) -> None:
    """Changes the object, and makes the same changes to the exact stored fields."""
    as_read = {id(each): dict(each) for each in (order, order.first)}
    originals = {id(it): dict(it) for it in (expected, expected["first"])}
    for _ in range(chance.randrange(6)):
        random_change(chance, order, expected, as_read, originals)


def random_change(
    chance: random.Random, order: Order, expected: dict[str, Any], as_read: Any, originals: Any
) -> None:
    place = chance.randrange(len(order.lines))
    line, fields = order.first, expected["first"]

    def assign(target: BaseModel, stored: dict[str, Any], name: str, value: Any) -> None:
        setattr(target, name, value)
        is_as_read = value == as_read[id(target)][name]
        stored[name] = originals[id(stored)][name] if is_as_read else value

    match chance.randrange(14):
        case 0:
            assign(order, expected, "n", chance.choice([0, 1]))
        case 1:
            assign(order, expected, "state", chance.choice(["other", "open"]))
        case 2:
            order.customer, order.card = UUID(int=10), "****1111"
        case 3:
            assign(line, fields, "weight", chance.choice([12.0, 13.0]))
        case 4:
            assign(line, fields, "at", line.at + timedelta(microseconds=chance.randrange(2)))
        case 5:
            order.lines.reverse()
            expected["lines"].reverse()
        case 6 if len(order.lines) > 1:
            del order.lines[place], expected["lines"][place]
        case 7:
            order.sizes.append(3.0)
            expected["sizes"].append(3.0)
        case 8 if "c" not in order.tags:
            order.tags.add("c")
            expected["tags"].append("c")
        case 9:
            order.ratio = expected["ratio"] = 0.7
        case 10:
            order.steps += [Step.OPEN]
            expected["steps"].append("open")
        case 11:
            order.by_name = {**order.by_name, "b": Step.OPEN}
            expected["by_name"]["b"] = "open"
        case 12:
            order.lines = list(order.lines)
        case 13:
            order.positive = list(order.positive)


@pytest.mark.parametrize("model", [Order, CheckedOrder])
@pytest.mark.parametrize("seed", range(3))
def test_exactly_the_changed_values_differ(db: blockdb.Database, model: Any, seed: int) -> None:
    chance = random.Random(seed)
    for _ in range(40):
        stored = random_order(chance.choice)
        expected = copy.deepcopy(stored)

        def change(order: Order, expected: dict[str, Any] = expected) -> None:
            random_changes(chance, order, expected)

        found = updated(db, model, stored, change)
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


def test_an_equal_value_changes_nothing_and_put_stores_the_values_of_the_model(
    db: blockdb.Database,
) -> None:
    stored = {"state": "OPEN", "weight": 1}
    changes: list[Callable[[Any], Any]] = [
        lambda it: setattr(it, "state", "open"),
        lambda it: it.model_copy(update={"state": "open"}),
        lambda it: type(it)(state="open", weight=1.0),
        lambda it: it.model_dump(),
    ]
    for model in (Task, CheckedTask):
        for change in changes:
            found = updated(db, model, stored, change)
            assert repr(found) == repr({"note": "none", **stored})
    tasks = db.collection("orders", Task)
    repaired = tasks.put("a", tasks["a"].document).stored
    assert repr(repaired) == repr({"note": "none", "state": "open", "weight": 1.0})
    plain = {"id": ID.hex, "state": "OPEN"}
    assert updated(db, PlainTask, plain, changes[0]) == plain


def test_an_unchanged_list_or_dict_keeps_what_the_model_filters(db: blockdb.Database) -> None:
    def without_old(given: Any) -> Any:
        if isinstance(given, dict):
            return {name: each for name, each in given.items() if name != "old"}
        return [each for each in given if each.note != "old"]

    class Board(BaseModel):
        n: int
        tasks: Annotated[list[Task], AfterValidator(without_old)]
        counts: Annotated[dict[str, int], AfterValidator(without_old)]

    old, new = {"state": "x", "weight": 1, "note": "old"}, {"state": "y", "weight": 2}
    stored = {"n": 0, "tasks": [old, new], "counts": {"old": 1, "new": 2}}
    found = updated(db, Board, stored, lambda it: setattr(it, "n", 1))
    assert found == {**stored, "n": 1, "tasks": [old, new]}


class Tasks(BaseModel):
    task: Task


OLD_TASKS = {"task": {"state": "on hold", "weight": "1", "new": 1}}
NEW_TASKS = {"task": {"note": "done", "state": "on hold", "weight": 1.0, "new": 1}}
DONE = {"properties": {"weight": {"type": "number"}, "note": {"const": "done"}}}
RULE = {"anyOf": [{"not": {"required": ["note"]}}, DONE]}
SCHEMA = {"properties": {"task": RULE}}


def finish(document: Tasks) -> None:
    document.task.note = "done"


def test_a_refusal_of_the_schema_leads_to_the_values_of_the_model(db: blockdb.Database) -> None:
    stored = db.create_collection("tasks", revisions=True)
    for key in "abc":
        stored.put(key, OLD_TASKS)
    stored.set_schema(SCHEMA)
    tasks = db.collection("tasks", Tasks)
    assert tasks.update("a", finish).stored == NEW_TASKS
    with db.transaction() as tx:
        assert tx.collection("tasks", Tasks).update("b", finish) == "b"
    assert tasks["b"].stored == NEW_TASKS
    with pytest.raises(blockdb.SchemaViolation):
        tasks.update("c", lambda it: None)


def test_a_refused_value_is_also_replaced_when_awaited(server: Server) -> None:
    async def main() -> None:
        async with await aio.connect(server.url) as db:
            stored = await db.create_collection("orders", revisions=True)
            for key in "ab":
                await stored.put(key, OLD_TASKS)
            await stored.set_schema(SCHEMA)
            tasks = db.collection("orders", Tasks)
            await tasks.update("a", finish)
            async with db.transaction() as tx:
                await tx.collection("orders", Tasks).update("b", finish)
            assert [each.stored async for each in tasks.find()] == [NEW_TASKS] * 2

    asyncio.run(main())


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


class Renamed(BaseModel):
    value: int

    @model_validator(mode="before")
    @classmethod
    def _rename(cls, given: Any) -> Any:
        return {"value": given["amount"]} if "amount" in given else given


@pytest.mark.parametrize(
    ("model", "stored"),
    [(Amount, {"unit": "euro", "value": 2, "weight": 1}), (Renamed, {"amount": 2})],
)
def test_a_stored_value_never_changes_the_meaning_of_a_new_one(
    db: blockdb.Database, model: Any, stored: dict[str, Any]
) -> None:
    def change(document: Any) -> None:
        document.value = 250

    with pytest.raises(blockdb.InvalidArgument, match=r"put\(key, record.document\)"):
        updated(db, model, stored, change)
    orders = db.collection("orders", model)
    assert orders["a"].stored == stored
    orders.put("a", orders["a"].document)
    assert orders.update("a", change).document.value == 250


class Item(BaseModel):
    id: int
    step: Step
    count: int = 1


class Cart(BaseModel):
    items: list[Item]


def test_a_list_that_is_read_with_a_loss_can_only_grow(db: blockdb.Database) -> None:
    paid, new = {"id": 1, "step": "paid"}, {"id": 7, "step": "open", "count": 1}
    stored = {"items": [paid]}
    found = updated(db, Cart, stored, lambda it: it.items.append(Item(id=7, step=Step.OPEN)))
    assert found == {"items": [paid, new]}
    with pytest.raises(blockdb.InvalidArgument, match='the list "items"'):
        updated(db, Cart, stored, lambda it: setattr(it.items[0], "count", 2))
    assert db["orders"]["a"].stored == stored


def test_an_item_that_is_read_fully_can_be_changed(db: blockdb.Database) -> None:
    stored = {"items": [{"id": 1, "step": "open"}]}
    found = updated(db, Cart, stored, lambda it: setattr(it.items[0], "count", 2))
    assert found == {"items": [{"id": 1, "step": "open", "count": 2}]}


def test_an_assigned_value_is_a_change_even_if_its_mask_is_the_same(db: blockdb.Database) -> None:
    class Wallet(BaseModel):
        card: Card
        other: Card

    stored = {"card": "11114242", "other": "11115555"}
    found = updated(db, Wallet, stored, lambda it: setattr(it, "card", "99994242"))
    assert found == {"card": "****4242", "other": "11115555"}


def test_a_value_that_the_model_cannot_write_can_be_replaced(db: blockdb.Database) -> None:
    stored = {"id": 1, "weight": "1", "at": "2026-01-01 10:00:00", "new": 1}
    assert updated(db, Line, stored, lambda it: setattr(it, "at", AT)) == {**stored, "at": AT}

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
        "card": pick(["4111111111111111", "****1111"]),
        "steps": [pick(["open", "unknown", "paid", "refunded"]) for _ in range(3)],
        "by_name": {"a": pick(["open", "paid"])},
        "positive": pick([[2, -1, 1], [2, 1], [-1], [1.0]]),
    }


def random_changes(chance: random.Random, order: Order, expected: dict[str, Any]) -> None:
    """Changes the object, and makes the same changes to the exact stored fields."""
    as_read = {id(each): dict(each) for each in (order, order.first, *order.lines)}
    originals = {id(it): dict(it) for it in (expected, expected["first"], *expected["lines"])}
    for _ in range(chance.randrange(6)):
        random_change(chance, order, expected, as_read, originals)


def random_change(
    chance: random.Random, order: Order, expected: dict[str, Any], as_read: Any, originals: Any
) -> None:
    place = chance.randrange(len(order.lines))
    line, fields = chance.choice(
        [(order.first, expected["first"]), (order.lines[place], expected["lines"][place])]
    )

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
        case 8:
            order.tags.add("c")
            expected["tags"] = sorted(order.tags)
        case 9 if order.ratio == 0.54:
            # The model writes 0.5 for both values.
            order.ratio = expected["ratio"] = 0.5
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


@dataclasses.dataclass(eq=False)
class Job:
    step: Step
    note: str = "none"


@dataclasses.dataclass(eq=False)
class Plan:
    jobs: list[Job]
    steps: list[Step]


def test_items_keep_their_stored_values_if_it_is_certain_which_they_are(
    db: blockdb.Database,
) -> None:
    jobs = [{"step": step, "note": "none"} for step in ("paid", "refunded", "open")]
    stored = {"jobs": [{"step": "paid"}, {"step": "refunded"}], "steps": ["paid", "refunded"]}

    def change(plan: Plan) -> None:
        plan.jobs.reverse()
        plan.jobs += [Job(Step.OPEN)]
        plan.steps.insert(0, Step.OPEN)

    found = updated(db, Plan, stored, change)
    assert found == {"jobs": [jobs[1], jobs[0], jobs[2]], "steps": ["open", "paid", "refunded"]}
    assert updated(db, Plan, stored, copy.deepcopy) == {**stored, "jobs": jobs[:2]}
    assert updated(db, Plan, stored, lambda it: it.steps.__delitem__(0))["steps"] == ["unknown"]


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
    assert found == {**stored, "n": 1, "tasks": [old, {**new, "note": "none"}]}


class Tasks(BaseModel):
    tasks: list[Task]


OLD_TASKS = {"tasks": [{"state": "on hold", "weight": "1"}]}
NEW_TASKS = {"tasks": [{"note": "done", "state": "on hold", "weight": 1.0}]}
DONE = {"properties": {"weight": {"type": "number"}, "note": {"const": "done"}}}
RULE = {"anyOf": [{"not": {"required": ["note"]}}, DONE]}
SCHEMA = {"properties": {"tasks": {"items": RULE}}}


def finish(document: Tasks) -> None:
    document.tasks[0].note = "done"


def test_only_the_value_that_the_schema_refuses_is_replaced(db: blockdb.Database) -> None:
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
    stored = {"lines": [{"id": id, "weight": id, "at": AT} for id in (2, 1)], "sizes": [-1, 1]}

    def change(order: Sorted) -> None:
        order.lines[0].at = later
        order.sizes.clear()

    lines = [{"id": 1, "weight": 1, "at": later}, {"id": 2, "weight": 2, "at": AT}]
    assert updated(db, Sorted, stored, change) == {"lines": lines, "sizes": []}


class Item(BaseModel):
    id: int
    step: Step
    count: int = 1


class Cart(BaseModel):
    items: list[Item]
    done: list[Item] = []


PAID, SENT = {"id": 1, "step": "paid", "count": 1}, {"id": 2, "step": "sent", "count": 1}


def test_a_changed_copy_of_an_item_keeps_its_stored_values(db: blockdb.Database) -> None:
    def change(cart: Cart) -> None:
        cart.items = [each.model_copy(update={"count": 2}) for each in reversed(cart.items)]

    found = updated(db, Cart, {"items": [PAID, SENT]}, change)
    assert found["items"] == [{**SENT, "count": 2}, {**PAID, "count": 2}]


def test_an_item_in_doubt_is_refused_only_if_it_could_lose_a_value(db: blockdb.Database) -> None:
    stored = {"items": [PAID, SENT], "done": []}
    new = {"id": 7, "step": "unknown", "count": 1}

    def replace(step: Step) -> Callable[[Cart], None]:
        return lambda it: it.items.__setitem__(0, Item(id=7, step=step))

    def move(cart: Cart) -> None:
        cart.done.append(cart.items.pop())
        cart.items.append(Item(id=7, step=Step.UNKNOWN))

    with pytest.raises(blockdb.InvalidArgument, match=r"items\.0\.step: .* in place"):
        updated(db, Cart, stored, replace(Step.UNKNOWN))
    assert db["orders"]["a"].stored == stored
    assert updated(db, Cart, stored, replace(Step.OPEN))["items"] == [{**new, "step": "open"}, SENT]
    assert updated(db, Cart, stored, move) == {"items": [PAID, new], "done": [SENT]}
    assert updated(db, Cart, stored, lambda it: Cart(items=it.items[1:]))["items"] == [SENT]


def test_copies_that_exchange_their_only_plain_value_are_refused(db: blockdb.Database) -> None:
    class Entry(BaseModel):
        is_default: bool
        number: Card

    class Wallet(BaseModel):
        cards: list[Entry]

    def flip(wallet: Wallet) -> None:
        wallet.cards = [
            Entry(is_default=not it.is_default, number=it.number) for it in wallet.cards
        ]

    cards = [
        {"is_default": True, "number": "11112222"},
        {"is_default": False, "number": "33334444"},
    ]
    with pytest.raises(blockdb.InvalidArgument, match="in place"):
        updated(db, Wallet, {"cards": cards}, flip)


def test_an_assigned_value_is_a_change_even_if_its_mask_is_the_same(db: blockdb.Database) -> None:
    class Wallet(BaseModel):
        card: Card
        cards: Annotated[list[Card], AfterValidator(sorted)]

    def change(wallet: Wallet) -> None:
        wallet.card = wallet.cards[0] = "99994242"
        wallet.cards.append("99990000")

    found = updated(db, Wallet, {"card": "11114242", "cards": ["11114242", "11115555"]}, change)
    assert found == {"card": "****4242", "cards": ["****0000", "****4242", "11115555"]}


def test_a_value_that_the_model_cannot_write_can_be_replaced(db: blockdb.Database) -> None:
    stored = {"id": 1, "weight": "1", "at": "2026-01-01 10:00:00", "new": 1}
    assert updated(db, Line, stored, lambda it: setattr(it, "at", AT)) == {**stored, "at": AT}


def test_the_number_of_reads_does_not_grow_with_a_list(db: blockdb.Database) -> None:
    reads = []

    def counted(card: str) -> str:
        reads.append(card)
        return card

    class Bill(BaseModel):
        amounts: list[Amount]
        card: Annotated[Card, AfterValidator(counted)]

    def change(bill: Bill) -> None:
        for each in bill.amounts:
            each.value = 5

    amounts = [{"unit": "euro", "value": 2, "weight": n} for n in range(100)]
    found = updated(db, Bill, {"amounts": amounts, "card": "11114242"}, change)
    assert len(reads) < 80
    assert found["card"] == "11114242"
    assert {(each["unit"], each["value"]) for each in found["amounts"]} == {("cent", 5)}

"""What a record with a model shows to its readers, and what a write of it stores."""

import asyncio
import copy
import pickle
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Literal

import pydantic
import pytest
from fastapi import FastAPI
from fastapi.testclient import TestClient

import blockdb
from blockdb import aio


class Card(pydantic.BaseModel):
    number: str


class User(pydantic.BaseModel):
    name: str
    role: str = "guest"
    cards: list[Card] = []
    token: str | None = pydantic.Field(default=None, exclude=True)


class Profile(pydantic.BaseModel):
    role: str


STORED = {"name": "ada", "cards": [{"number": "1", "pin": 7}], "token": "t", "hash": "h"}
SHOWN = {"name": "ada", "role": "guest", "cards": [{"number": "1"}]}


@pytest.fixture
def users(db: blockdb.Database) -> blockdb.Collection[User]:
    db.create_collection("users", revisions=True).insert(STORED, "ada")
    return db.collection("users", User)


def test_iteration_yields_the_fields_of_the_model(users: blockdb.Collection[User]) -> None:
    record = users["ada"]
    assert dict(record) == {**record} == dict(record.items()) == SHOWN
    assert (list(record), list(record.values()), len(record)) == ([*SHOWN], [*SHOWN.values()], 3)
    assert (record["hash"], record.get("token"), record["cards"][0]["pin"]) == ("h", "t", 7)
    assert "hash" in record and record.stored == STORED
    record.document.name = "Ada"
    assert dict(record)["name"] == "Ada"


@pytest.mark.parametrize(
    "annotation", [None, Any, dict, dict[str, Any], Mapping[str, Any], User, blockdb.Record[User]]
)
def test_fastapi_sends_the_same_under_each_annotation(
    users: blockdb.Collection[User], annotation: Any
) -> None:
    app = FastAPI()
    app.get("/one", response_model=annotation)(lambda: users["ada"])
    app.get("/all", response_model=annotation and list[annotation])(lambda: users.scan().all())
    app.get("/profile", response_model=Profile)(lambda: users["ada"])
    client = TestClient(app)
    assert (client.get("/one").json(), client.get("/all").json()) == (SHOWN, [SHOWN])
    assert client.get("/profile").json() == {"role": "guest"}


def test_the_text_of_a_record_has_the_fields_of_the_model(users: blockdb.Collection[User]) -> None:
    assert repr(users["ada"]).endswith(f"document={SHOWN})")
    assert str(users.find(fields=["name", "hash"])[0]).endswith("document={'name': 'ada'})")


@pytest.mark.parametrize("model", [None, User])
def test_put_refuses_a_record_with_chosen_fields(
    db: blockdb.Database, users: blockdb.Collection[User], model: Any
) -> None:
    handle: Any = db.collection("users", model)
    part = handle.find(fields="name")[0]

    async def awaited() -> None:
        async with aio.open(":memory:") as other:
            await (await other.create_collection("users", revisions=True)).put("ada", part)

    writes: list[Callable[[], object]] = [
        lambda: handle.put("ada", part),
        lambda: handle.put("ada", copy.copy(part)),
        lambda: handle.update("ada", lambda _: part),
        lambda: db.transaction(lambda tx: tx[handle].put("ada", part)),
        lambda: asyncio.run(awaited()),
    ]
    for write in writes:
        with pytest.raises(blockdb.InvalidArgument, match="would lose its other fields"):
            write()
    assert users["ada"].stored == STORED
    assert db["default"].insert(part).stored == {"name": "ada"}
    assert db["users"].put("ada", part.document).stored == {"name": "ada"}


def test_a_record_that_its_model_refuses_shows_no_more(
    db: blockdb.Database, users: blockdb.Collection[User]
) -> None:
    db["users"].put("ada", {**STORED, "name": None})
    assert dict(users["ada"]) == {"name": None, "cards": [{"number": "1"}]}


def test_a_write_of_a_record_stores_all_its_fields(
    db: blockdb.Database, users: blockdb.Collection[User]
) -> None:
    assert db["default"].insert(users["ada"]).document == STORED
    assert users.put("ada", users["ada"]).stored == {**STORED, "role": "guest"}
    record = users["ada"]
    record["cards"].append({"number": "2"})
    assert users.put("ada", record).stored["cards"] == [{"number": "1", "pin": 7}, {"number": "2"}]
    record = users["ada"]
    record.document.role = "admin"
    db.transaction(lambda tx: tx[users].put("ada", record))
    assert users["ada"].stored == {**record.stored, "role": "admin"}


def test_another_model_stores_only_its_own_fields_of_a_record(
    db: blockdb.Database, users: blockdb.Collection[User]
) -> None:
    record = db["default"].insert({"role": "admin", "hash": "h"})
    assert db.collection("default", Profile).insert(record).stored == {"role": "admin"}


def test_a_write_that_would_lose_an_excluded_field_is_refused(users: Any) -> None:
    record = users["ada"]
    record.document.token = "new"
    writes: list[Callable[[], object]] = [
        lambda: users.insert(User(name="bo", token="t")),
        lambda: users.insert({"name": "bo", "token": "t"}),
        lambda: users.update("ada", lambda it: setattr(it, "role", "admin")),
        lambda: users.put("ada", record),
    ]
    for write in writes:
        with pytest.raises(blockdb.InvalidArgument, match="field token: .* would be lost"):
            write()
    assert "token" not in users.insert(User(name="bo")).stored


def test_chosen_fields_show_only_those_of_the_model(
    db: blockdb.Database, users: blockdb.Collection[User]
) -> None:
    query = users.find(fields=[*STORED])
    shown = {"name": "ada", "cards": [{"number": "1"}]}
    app = FastAPI()
    app.get("/")(lambda: query.all())
    assert TestClient(app).get("/").json() == [shown]
    within = db.transaction(lambda tx: tx[users].find(fields=[*STORED])[0])
    for record in (query[0], query.page().records[0], within, pickle.loads(pickle.dumps(within))):
        assert dict(record) == shown
        assert record.document == record.stored == STORED
        assert (record["token"], record["hash"], record["cards"][0]["pin"]) == ("t", "h", 7)
        record.document["name"] = "Ada"
        record["cards"].append({"number": "2"})
        assert (record["name"], len(record.document["cards"])) == ("Ada", 2)

    async def awaited() -> list[blockdb.Record]:
        async with aio.open(":memory:") as db:
            await db["default"].insert(STORED)
            return await db.collection("default", User).find(fields=[*STORED]).all()

    assert [dict(record) for record in asyncio.run(awaited())] == [shown]


@pytest.mark.parametrize(
    "clone", [copy.copy, copy.deepcopy, lambda it: pickle.loads(pickle.dumps(it))]
)
def test_a_copy_has_the_changes_of_its_record(
    db: blockdb.Database, users: blockdb.Collection[User], clone: Callable[[Any], Any]
) -> None:
    plain = db["users"]["ada"]
    plain.document["name"] = "Ada"
    assert db["users"].put("bo", clone(plain)).stored == {**STORED, "name": "Ada"}
    record = users["ada"]
    record.document.name = "Ada"
    assert users.put("bo", clone(record)).stored == {**STORED, "name": "Ada", "role": "guest"}
    clone(plain).document["name"] = "Bo"
    clone(record).document.name = "Bo"
    assert plain["name"] == record["name"] == "Ada"
    record = users["ada"]
    record["cards"].clear()
    assert users.put("bo", clone(record)).stored["cards"] == []


@dataclass
class Wallet:
    cents: int
    main: Card
    cards: list[Card]
    notes: dict[str, str]


def card(number: str, pin: int) -> dict[str, Any]:
    return {"number": number, "pin": pin}


NEWER: dict[str, Any] = {
    "cents": 1,
    "frozen": True,
    "main": card("0", 0),
    "cards": [card("1", 1), card("2", 2), card("3", 3)],
    "notes": {"a": "b"},
}


def deposit(wallet: Wallet) -> None:
    wallet.cents += 1


def test_an_update_keeps_unknown_fields(db: blockdb.Database) -> None:
    def change(wallet: Wallet) -> None:
        del wallet.notes["a"], wallet.cards[0]

    def add(wallet: Wallet) -> None:
        wallet.cards.insert(0, Card(number="4"))

    db.create_collection("wallets", revisions=True).put("w", NEWER)
    wallets = db.collection("wallets", Wallet)
    copied = wallets.update("w", lambda it: replace(copy.deepcopy(it), cents=2))
    assert copied.stored == {**NEWER, "cents": 2}
    db.transaction(lambda tx: [tx[wallets].update("w", each) for each in (deposit, change, add)])
    cards = [{"number": "4"}, card("2", 2), card("3", 3)]
    assert wallets["w"].stored == {**NEWER, "cents": 3, "cards": cards, "notes": {}}


def test_an_awaited_update_keeps_unknown_fields() -> None:
    async def run() -> None:
        async with aio.open(":memory:") as db:
            newer = await db.create_collection("wallets", revisions=True)
            await newer.insert_many([("v", NEWER), ("w", NEWER)])
            wallets = db.collection("wallets", Wallet)
            assert (await wallets.update("v", deposit)).stored == {**NEWER, "cents": 2}
            await db.transaction(lambda tx: tx[wallets].update("w", deposit))
            assert (await wallets.update("w", deposit)).stored == {**NEWER, "cents": 3}

    asyncio.run(run())


@pytest.mark.parametrize(
    "clone", [lambda it: it, copy.copy, lambda it: pickle.loads(pickle.dumps(it))]
)
def test_a_write_of_a_record_keeps_the_unknown_fields_of_its_items(
    db: blockdb.Database, clone: Callable[[Any], Any]
) -> None:
    db.create_collection("wallets", revisions=True).put("w", NEWER)
    wallets = db.collection("wallets", Wallet)
    record = wallets["w"]
    record.document.cards.reverse()
    assert wallets.put("v", clone(record)).stored["cards"] == NEWER["cards"][::-1]
    del record.document.cards[0]
    db.transaction(lambda tx: tx[wallets].put("v", clone(record)))
    assert wallets["v"].stored == {**NEWER, "cards": [card("2", 2), card("1", 1)]}
    record = wallets["w"]
    del record["cards"][0]
    assert wallets.put("v", clone(record)).stored["cards"] == NEWER["cards"][1:]


class Giro(Card):
    kind: Literal["giro"]


class Purse(pydantic.BaseModel):
    main: Giro | Card
    cards: list[Card]


@pytest.mark.parametrize(
    ("change", "main", "cards"),
    [
        (lambda it: setattr(it, "main", it.cards.pop()), card("1", 0), []),
        (lambda it: it.cards.append(it.main), card("0", 0), [card("1", 1), {"number": "0"}]),
        (lambda it: setattr(it, "main", Card(number="2")), card("2", 0), [card("1", 1)]),
        (
            lambda it: setattr(it, "main", Giro(number="2", kind="giro")),
            {**card("2", 0), "kind": "giro"},
            [card("1", 1)],
        ),
        (
            lambda it: it.cards.append(Card(number="1")),
            card("0", 0),
            [card("1", 1), {"number": "1"}],
        ),
    ],
)
def test_the_rules_for_the_unknown_fields_of_nested_objects(
    db: blockdb.Database, change: Callable[[Purse], None], main: Any, cards: Any
) -> None:
    plain = db.create_collection("purses", revisions=True)
    plain.put("p", {"main": card("0", 0), "cards": [card("1", 1)]})
    purses = db.collection("purses", Purse)
    record = purses["p"]
    change(record.document)
    assert purses.update("p", change).stored == {"main": main, "cards": cards}
    assert purses.put("p", record).stored == {"main": main, "cards": cards}
    assert "pin" not in str(purses.put("p", record.document).stored)


def test_an_update_does_not_keep_fields_that_its_model_reads(db: blockdb.Database) -> None:
    class Renamed(User):
        name: str = pydantic.Field(validation_alias=pydantic.AliasChoices("login", "name"))

    stored = {"login": "ada", "token": "t", "hash": "h"}
    db.create_collection("users", revisions=True).put("ada", stored)
    users = db.collection("users", Renamed)
    with pytest.raises(blockdb.InvalidArgument, match="field token: .* would be lost"):
        users.update("ada", lambda it: it)
    record = users.update("ada", lambda it: it.model_copy(update={"name": "Ada", "token": None}))
    assert record.stored == {"name": "Ada", "role": "guest", "cards": [], "hash": "h"}


def test_an_update_removes_an_excluded_field_that_is_set_to_its_default(
    db: blockdb.Database,
) -> None:
    class Team(pydantic.BaseModel):
        lead: User
        members: list[User]

    def forget_tokens(team: Team) -> None:
        for user in (team.lead, *team.members):
            user.token = None

    stored = {"lead": STORED, "members": [{"name": "bo", "token": "t"}]}
    db.create_collection("teams", revisions=True).put("a", stored)
    found = db.collection("teams", Team).update("a", forget_tokens).stored
    assert "token" not in str(found) and found["lead"]["hash"] == "h"


class Line(pydantic.BaseModel):
    sku: int
    count: int = 1
    card: Card | None = None


class Order(pydantic.BaseModel):
    lines: list[Line]


class Sorted(Order):
    @pydantic.field_validator("lines")
    @classmethod
    def tidy(cls, lines: list[Line]) -> list[Line]:
        return sorted((line for line in lines if line.count), key=lambda line: line.sku)


class WrittenSorted(Order):
    @pydantic.field_serializer("lines")
    def tidy(self, lines: list[Line]) -> list[Line]:
        return sorted((line for line in lines if line.count), key=lambda line: line.sku)


def orders_with(db: blockdb.Database, model: type[Order], lines: list[Any]) -> Any:
    db.create_collection("orders", revisions=True).put("o", {"lines": lines})
    return db.collection("orders", model)


def assert_refused(orders: Any, change: Callable[[Order], None]) -> None:
    record = orders["o"]
    change(record.document)
    for write, argument in ((orders.update, change), (orders.put, record)):
        with pytest.raises(blockdb.InvalidArgument, match='the list "lines"') as raised:
            write("o", argument)
        assert "secret" not in str(raised.value)


def copy_first(order: Order) -> None:
    order.lines[0] = order.lines[0].model_copy(update={"count": 2}, deep=True)


@pytest.mark.parametrize("more", [{"tax": "secret"}, {"card": card("1", 1)}])
def test_a_change_of_an_item_with_unknown_fields_is_refused(
    db: blockdb.Database, more: dict[str, Any]
) -> None:
    lines = [{"sku": 1, **more}, {"sku": 2}]
    orders = orders_with(db, Order, lines)
    assert_refused(orders, copy_first)
    assert_refused(orders, lambda it: setattr(it.lines[0], "count", 2))
    assert orders["o"].stored == {"lines": lines}
    orders.update("o", lambda it: it.lines.reverse())
    first, second = orders.update("o", copy_first).stored["lines"]
    assert first["count"] == 2 and more.items() <= second.items()


@pytest.mark.parametrize("model", [Sorted, WrittenSorted])
def test_items_that_a_model_sorts_and_filters_are_read_and_kept(
    db: blockdb.Database, model: type[Order]
) -> None:
    lines = [{"sku": 5, "count": 0, "tax": 5}, *({"sku": n, "tax": n} for n in (3, 4, 2))]
    orders = orders_with(db, model, lines)
    assert [(line["sku"], line["tax"]) for line in orders["o"]["lines"]] == [(2, 2), (3, 3), (4, 4)]
    assert_refused(orders, lambda it: it.lines.__delitem__(1))
    added = orders.update("o", lambda it: it.lines.append(Line(sku=9))).stored["lines"]
    assert added == [*lines, {"sku": 9, "count": 1, "card": None}]


def test_a_change_of_a_shown_item_with_unknown_fields_is_refused(db: blockdb.Database) -> None:
    orders = orders_with(db, Order, [{"sku": 1, "tax": 1}])
    record = orders["o"]
    record["lines"][0]["count"] = 2
    with pytest.raises(blockdb.InvalidArgument, match='the list "lines"'):
        orders.put("o", record)

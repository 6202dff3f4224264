"""Differences of a collection with a model."""

import asyncio
import random
from dataclasses import dataclass
from typing import Annotated, Any, Literal

import pytest
from conftest import Server
from pydantic import (
    AfterValidator,
    BaseModel,
    ConfigDict,
    Field,
    PlainSerializer,
    SecretStr,
    field_serializer,
    model_validator,
)

import blockdb
from blockdb import aio, results


@dataclass
class PublicUser:
    name: str


class Line(BaseModel):
    n: int
    pin: Any = Field(default=None, exclude=True)


class Card(BaseModel):
    kind: Literal["card"]


class Gift(BaseModel):
    kind: Literal["gift"]
    code: str


class User(BaseModel):
    name: str = Field(alias="fullName")
    home: Line | None = Field(alias="a.b\\")
    lines: list[Line]
    by_name: dict[str, Line]
    pay: Card | Gift


def values(change: results.Change) -> list[tuple[str, str, Any, Any]]:
    return [(it.field, it.change, it.before, it.after) for it in change.fields]


def test_a_diff_equals_that_of_the_documents_that_the_model_shows(db: blockdb.Database) -> None:
    stored = db.create_collection("users", revisions=True)
    shown = db.create_collection("shown", revisions=True)
    users = db.collection("users", User)
    pick = random.Random(7).choice

    def secrets() -> Any:
        return pick([{}, {"hash": "secret"}, {"pin": {"deep": ["secret"]}}, {"name": "secret"}])

    def line() -> Any:
        return {"n": pick([1, 2]), **secrets()}

    for _ in range(40):
        document = {
            "fullName": pick(["Ada", "Bo"]),
            "a.b\\": pick([None, line()]),
            "lines": pick([[], [line()], [line(), line()]]),
            "by_name": pick([{}, {"x": line()}, {"$y": line()}]),
            "pay": pick([{"kind": "card", "code": "secret"}, {"kind": "gift", "code": "open"}]),
            **secrets(),
        }
        key = pick(["a", "b"])
        stored.put(key, document)
        shown.put(key, dict(users[key]))
        assert values(users.diff_revisions(key)) == values(shown.diff_revisions(key))
        assert list(map(values, users.diff())) == list(map(values, shown.diff()))
        assert "secret" not in repr(users.diff(after=1))


def test_a_diff_hides_fields_of_a_refused_revision_also_when_awaited(server: Server) -> None:
    async def main() -> None:
        async with await aio.connect(server.url) as db:
            stored = await db.create_collection("users", revisions=True)
            await stored.put("a", {"hash": "secret 1"})
            await stored.put("a", {"name": "Ada", "hash": "secret 2"})
            users = db.collection("users", PublicUser)
            for change in (await users.diff_revisions("a"), *await users.diff(after=1)):
                assert values(change) == [("name", "added", None, "Ada")]
            assert "secret" in repr(await stored.diff_revisions("a"))

    asyncio.run(main())


def test_a_diff_has_the_masks_of_a_model_its_open_fields_and_erasures(db: blockdb.Database) -> None:
    class Masked(BaseModel):
        model_config = ConfigDict(extra="allow")
        card: str
        token: SecretStr

        @field_serializer("card")
        def _masked(self, card: str) -> str:
            return f"*{card[-1]}"

    stored = db.create_collection("users", revisions=True)
    for n in (1, 2):
        stored.put("a", {"card": f"4{n}", "n": n, "token": f"hidden {n}"})
    masked = db.collection("users", Masked)
    change = masked.diff_revisions("a")
    assert values(change)[:2] == [("card", "changed", "*1", "*2"), ("n", "changed", 1, 2)]
    assert "hidden" not in repr(change)
    stored.erase("a", reason="request", revision=1)
    assert values(masked.diff_revisions("a"))[0] == ("card", "added", None, "*2")
    assert len(masked.diff()) == len(stored.diff())


Number = Annotated[str, AfterValidator(lambda it: f"*{it[-1]}")]
MASK = "**********"


def test_a_visible_change_stays_if_both_values_look_the_same(db: blockdb.Database) -> None:
    class Wallet(BaseModel):
        card: Number
        cards: list[Number]
        lines: list[Line]
        total: Annotated[Line, PlainSerializer(lambda it: f"{it.n} EUR")]

    stored = db.create_collection("users", revisions=True)
    for card in ("41", "51"):
        lines, total = [{"n": 1, "pin": card}], {"n": int(card)}
        stored.put("a", {"card": card, "cards": [card], "lines": lines, "total": total})
    assert values(db.collection("users", Wallet).diff_revisions("a")) == [
        ("card", "changed", "*1", "*1"),
        ("cards", "changed", ["*1"], ["*1"]),
        ("total", "changed", "41 EUR", "51 EUR"),
    ]


class Checked(BaseModel):
    user: PublicUser

    @model_validator(mode="after")
    def _check(self) -> Checked:
        return self


class Account(BaseModel):
    n: int
    name: str = ""
    card: Number | None = None
    cards: dict[str, list[Number]] = {}
    iban: str = ""
    token: SecretStr | None = None
    checked: Checked | None = None
    one: PublicUser | None = None
    many: list[PublicUser] = []
    by_name: dict[str, PublicUser] = {}
    free: Any = None

    @field_serializer("iban")
    def _last_digit(self, iban: str) -> str:
        return iban[-1:]


ADA, SHOWN = {"name": "Ada", "code": "secret"}, {"name": "Ada"}


@pytest.mark.parametrize(
    ("name", "stored", "shown"),
    [
        ("name", "Ada", "Ada"),
        ("card", "secret", MASK),
        ("cards", {"a": ["secret"]}, {"a": [MASK]}),
        ("cards", "secret", MASK),
        ("iban", "secret", MASK),
        ("token", "secret", MASK),
        ("checked", {"user": ADA}, {"user": {"name": MASK}}),
        ("one", [ADA], [SHOWN]),
        ("many", ADA, SHOWN),
        ("many", [[ADA]], [[SHOWN]]),
        ("by_name", [ADA], [SHOWN]),
        ("by_name", ADA, {}),
        ("name", ADA, {}),
        ("free", {"a": [{"b": "c"}]}, {"a": [{"b": "c"}]}),
    ],
)
def test_the_diff_of_a_refused_revision_shows_nothing_that_the_model_might_hide(
    db: blockdb.Database, name: str, stored: Any, shown: Any
) -> None:
    db.create_collection("users", revisions=True).put("a", {name: stored})
    accounts = db.collection("users", Account)
    assert "secret" not in repr(accounts.diff_revisions("a"))
    (change,) = accounts.diff()
    if not isinstance(shown, dict):
        assert values(change) == [(name, "added", None, shown)]
    record = accounts["a"]
    assert record.stored == {name: stored}
    assert "code" not in repr(record) + repr(dict(record))
    if MASK not in repr(shown):
        assert dict(record) == {name: shown}


def test_a_refused_record_has_its_stored_texts_but_not_its_secrets(db: blockdb.Database) -> None:
    stored = {"card": "41", "checked": {"user": ADA}, "token": "secret"}
    db.create_collection("users", revisions=True).put("a", stored)
    record = db.collection("users", Account)["a"]
    assert dict(record) == {"card": "41", "checked": {"user": SHOWN}}
    assert record["card"] == "41"
    assert MASK not in repr(record)
    assert "secret" not in repr(record)

"""What a record with a model shows to its readers, and what a write of it stores."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import pydantic
import pytest
from fastapi import FastAPI
from fastapi.testclient import TestClient

import blockdb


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

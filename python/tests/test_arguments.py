"""Wrong arguments raise `InvalidArgument` with the name, the expected type and the value."""

from collections.abc import Callable
from typing import Any

import pytest

import blockdb


def wrong_calls(db: Any, events: Any) -> dict[str, Callable[[], Any]]:
    """Wrong calls by the start of their message. `Any` hides the errors from type checkers."""
    package: Any = blockdb
    return {
        "key must be a str, got 5": lambda: events.get(5),
        "keys must be a list of str, got 5": lambda: events.get_many(5),
        "sort must be a list of str, got [('a', -1)]": lambda: events.find(sort=[("a", -1)]),
        "sort must be a str or a list of str, got a mapping": lambda: events.find(sort={"a": -1}),
        "fields must be a str or a list of str": lambda: events.find(fields={"password": 0}),
        "fields must be a list of str, got 7": lambda: events.find(fields=7),
        "filter must be a dict, got list": lambda: events.find([]),
        "schema must be a dict, got list": lambda: events.set_schema([]),
        "limit must be an int from 0": lambda: events.find(limit=-1),
        "prefix must be a str, got b'e'": lambda: events.scan(prefix=b"e"),
        "after must be an int from 0": lambda: events.changes(after="yesterday"),
        "expect must be an int from 0": lambda: events.put("e-1", {}, expect=2**64),
        "items must be an iterable, got 5": lambda: events.insert_many(5),
        "unique must be a bool, got 1": lambda: events.create_index("i", "user", unique=1),
        "id must be an int from 0": lambda: events.block(-1),
        "name must be a str, got 5": lambda: events.drop_index(5),
        "keys must be a list of str, got [5]": lambda: events.hold("h", [5]),
        "name must be a str, got None": lambda: db[None],
        "timeout_ms must be an int from 0": lambda: db.begin(timeout_ms=0.5),
        "operations must be an iterable": lambda: db.run(5),
        "path must be a path: str or os.PathLike, got 5": lambda: package.open(5),
    }


def test_a_wrong_argument_is_named(db: blockdb.Database, events: blockdb.Collection) -> None:
    for message, call in wrong_calls(db, events).items():
        with pytest.raises(blockdb.InvalidArgument) as raised:
            call()
        assert str(raised.value).startswith(message)
        assert raised.value.detail == str(raised.value)
    assert events.count() == 2


def test_a_wrong_argument_is_also_the_error_that_python_has_for_it(events: Any) -> None:
    with pytest.raises(TypeError, match="key must be"):
        events.get(5)
    with pytest.raises(OverflowError, match="limit must be"):
        events.find(limit=-1)
    with pytest.raises(TypeError, match="name must be"):
        events.release(5)
    with pytest.raises(OverflowError, match="days must be"):
        events.due(-1)


def test_a_mapping_is_accepted_if_only_its_keys_matter(events: Any) -> None:
    assert [each.key for each in events.get_many({"e-1": 0})] == ["e-1"]
    found = events.find(sort={"amount_cents": 1}, fields={"user": True})
    assert [each.document for each in found] == [{"user": "u2"}, {"user": "u1"}]


def test_the_largest_number_is_a_valid_argument(events: blockdb.Collection) -> None:
    with pytest.raises(blockdb.NotFound):
        events.block(2**64 - 1)


def test_a_function_cannot_replace_a_document_by_accident(db: blockdb.Database) -> None:
    people = db.create_collection("people", revisions=True)
    people.put("ada", {"name": "Ada", "address": {"name": "home"}})
    with pytest.raises(blockdb.InvalidArgument, match="changed its argument"):
        people.update("ada", lambda it: it.pop("address"))
    with pytest.raises(blockdb.InvalidArgument, match="changed its argument"):
        db.transaction(lambda tx: tx[people].update("ada", lambda it: it.pop("address")))
    copied = people.update("ada", lambda it: it.pop("address") and {**it, "moved": True})
    assert (copied.revision, copied.document) == (2, {"name": "Ada", "moved": True})


def test_a_function_that_has_not_run_commits_nothing(db: blockdb.Database) -> None:
    async def later(tx: blockdb.Transaction) -> None:
        tx["default"].insert({})

    with pytest.raises(blockdb.InvalidArgument, match="use the transaction after the commit"):
        _ = db.transaction(later)
    assert not db.collections() or db["default"].count() == 0


def test_records_with_two_fields_are_not_taken_for_pairs(events: blockdb.Collection) -> None:
    """FastAPI tries `dict` and then `vars` on the result of a route."""
    results: list[Any] = [events.find(), events.scan()]
    for records in results:
        with pytest.raises(TypeError, match="call all"):
            dict(records)
        assert not hasattr(records, "__dict__")

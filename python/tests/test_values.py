"""Document values are stored unchanged. Unsupported values are refused with advice."""

import copy
import json
import pickle
import uuid
from collections import OrderedDict
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from enum import Enum, IntEnum
from types import MappingProxyType
from typing import Any

import pytest
from waiting import (
    TIMEOUT,
)

import blockdb
from blockdb.tables import arrow_table


class Color(str, Enum):  # noqa: UP042 (unlike in a StrEnum, str() is not the value)
    RED = "red"


class Size(IntEnum):
    LARGE = 3


@pytest.mark.parametrize(
    "value",
    [
        None,
        True,
        0,
        -(2**63),
        2**63 - 1,
        0.5,
        1e300,
        -0.0,
        "",
        "naïve 🦀\x00",
        b"",
        b"\x00\xff",
        [],
        [1, [2.5, None], {"a": []}],
        {},
        {"b": {"c": "d"}},
        datetime(1, 1, 1, tzinfo=UTC),
        datetime(1969, 12, 31, 23, 59, 59, 999_999, tzinfo=UTC),
        datetime(9999, 12, 31, 23, 59, 59, 999_999, tzinfo=UTC),
    ],
    ids=repr,
)
def test_a_value_comes_back_as_it_was(events: blockdb.Collection, value: Any) -> None:
    record = events.insert({"value": value})
    found = events[record.key].document["value"]
    assert found == value
    assert type(found) is type(value)


@pytest.mark.parametrize(
    ("given", "found"),
    [
        (Color.RED, "red"),
        (Size.LARGE, 3),
        (uuid.UUID(int=1), str(uuid.UUID(int=1))),
        ({date(2026, 1, 1): date(2026, 1, 2)}, {"2026-01-01": "2026-01-02"}),
        ((1, 2), [1, 2]),
        (bytearray(b"ab"), b"ab"),
        (memoryview(b"ab"), b"ab"),
        (OrderedDict(a=1), {"a": 1}),
        (MappingProxyType({"a": 1}), {"a": 1}),
        (
            datetime(2026, 1, 1, 12, tzinfo=timezone(timedelta(hours=5, minutes=30))),
            datetime(2026, 1, 1, 6, 30, tzinfo=UTC),
        ),
    ],
    ids=repr,
)
def test_equivalent_types_are_accepted(events: blockdb.Collection, given: Any, found: Any) -> None:
    assert events.insert({"value": given}).document == {"value": found}


class Point:
    pass


@pytest.mark.parametrize(
    ("value", "advice"),
    [
        (Decimal("NaN"), "must be finite"),
        (Decimal("1E+999999999"), "1,000 characters"),
        (datetime(2026, 1, 1), "time zone"),
        ({1, 2}, "sorted(value)"),
        (frozenset("a"), "sorted(value)"),
        (2**63, "64 bits"),
        (-(2**63) - 1, "64 bits"),
        (10**400, "64 bits"),
        (float("nan"), "NaN"),
        (float("inf"), "inf"),
        (1j, "found complex"),
        (Point(), "found test_values.Point"),
        ("\ud800", "surrogate"),
        ({1: "a"}, "names of fields are str"),
        ({date(2026, 1, 1): 1, "2026-01-01": 2}, "two names"),
        ({"$binary": "eA=="}, "reserved"),
    ],
    ids=repr,
)
def test_an_unsupported_value_is_refused_with_path_and_advice(
    events: blockdb.Collection, value: Any, advice: str
) -> None:
    with pytest.raises(blockdb.InvalidArgument) as raised:
        events.insert({"order": {"lines": [0, value]}})
    assert "field order.lines.1" in str(raised.value)
    assert advice in str(raised.value)
    assert events.count() == 2


def test_the_place_of_a_refused_value_can_be_read_by_programs(events: blockdb.Collection) -> None:
    with pytest.raises(blockdb.InvalidArgument) as raised:
        events.insert({"a": {"b": 1j}})
    assert raised.value.errors == (blockdb.Violation("a.b", "type", "complex"),)


def test_filters_are_read_like_documents(events: blockdb.Collection) -> None:
    with pytest.raises(blockdb.InvalidArgument, match=r"field amount_cents\.\$gt: a Decimal"):
        events.find({"amount_cents": {"$gt": Decimal("Infinity")}})


def test_a_decimal_is_stored_as_text_and_compared_as_a_number(db: blockdb.Database) -> None:
    bills = db.create_collection("bills")
    amounts = [Decimal("12.50"), Decimal("1E+2"), 12.5, Decimal("12345678901234567.89"), 9]
    for key, amount in enumerate(amounts):
        bills.insert({"amount": amount, "parts": [amount, 1]}, key=str(key))
    stored = [record["amount"] for record in bills.scan()]
    assert stored == ["12.50", "100", 12.5, "12345678901234567.89", 9]

    def keys(filter: dict[str, Any]) -> str:
        return "".join(record.key for record in bills.find(filter, sort="$key"))

    assert keys({"amount": Decimal("12.500")}) == "02"
    assert keys({"amount": {"$in": [Decimal(9), Decimal(100)]}}) == "14"
    assert keys({"amount": {"$gt": Decimal("12.5")}}) == "13"
    assert keys({"amount": {"$gt": Decimal("12345678901234567.88")}}) == "3"
    assert keys({"amount": {"$gt": Decimal("12345678901234567.89")}}) == ""
    assert keys({"parts": [Decimal("12.50"), 1]}) == "0"
    [group] = bills.aggregate({"amount": {"$gt": Decimal(10)}}, sum="amount")
    assert Decimal(group["sum"]["amount"]) == Decimal("12345678901234692.89")
    bills.hold("case-7", filter={"amount": {"$gte": Decimal("9.99")}})
    assert [hold.records for hold in bills.holds()] == [4]


@dataclass
class Bill:
    amount: Decimal
    tip: Decimal | None = None


def test_a_dataclass_gets_its_decimals_back(db: blockdb.Database) -> None:
    db.create_collection("bills")
    bills = db.collection("bills", Bill)
    bill = Bill(Decimal("12.50"), Decimal("0.10"))
    bills.insert(bill, key="b")
    assert [repr(record.document) for record in bills.scan()] == [repr(bill)]


def test_a_uuid_is_a_key_in_each_call(db: blockdb.Database) -> None:
    notes = db.create_collection("notes", revisions=True)
    key = uuid.UUID(int=1)
    notes.insert_many([(key, {"id": key})])
    notes.update(key, lambda it: None)
    db.transaction(lambda tx: tx[notes].put(key, tx[notes][key]))
    assert (notes[key].key, notes[key].revision) == (str(key), 3)
    assert notes.get_many([key]) == notes.find({"id": key}).all() == notes.history(key)[-1:]
    assert notes.erase(key, reason="test", all_revisions=True).records == 3


def endless() -> Any:
    value: list[Any] = []
    value.append(value)
    return value


def crowded() -> Any:
    value: Any = "x" * 1000
    for _ in range(60):
        value = [value, value]
    return value


@pytest.mark.parametrize("make", [endless, crowded, lambda: b"x" * (17 << 20)])
def test_an_oversized_value_is_refused_before_it_is_copied(
    events: blockdb.Collection, make: Callable[[], Any]
) -> None:
    with pytest.raises(blockdb.TooLarge, match="limited to"):
        events.insert({"value": make()})


class Meddler(tzinfo):
    """A time zone that changes the document while the document is being read."""

    def __init__(self, document: dict[str, Any]) -> None:
        self.document = document

    def utcoffset(self, _: datetime | None) -> timedelta:
        for n in range(1000):
            self.document[f"more-{n}"] = n
        return timedelta(0)

    def dst(self, _: datetime | None) -> None: ...

    def tzname(self, _: datetime | None) -> None: ...


def test_changing_a_document_while_it_is_read_causes_no_crash(events: blockdb.Collection) -> None:
    document: dict[str, Any] = {}
    document["at"] = datetime(2026, 1, 1, tzinfo=Meddler(document))
    document["last"] = 1
    try:
        events.insert(document)
    except Exception as error:
        assert isinstance(error, (blockdb.Error, RuntimeError))
    assert events.count() in (2, 3)


def test_numbers_of_numpy_and_times_of_pandas(events: blockdb.Collection) -> None:
    numpy = pytest.importorskip("numpy")
    pandas = pytest.importorskip("pandas")
    at = pandas.Timestamp("2026-01-01T12:00:00.000001Z")
    record = events.insert({"n": numpy.int64(7), "x": numpy.float64(0.5), "at": at})
    assert record.document == {"n": 7, "x": 0.5, "at": at.to_pydatetime()}
    with pytest.raises(blockdb.InvalidArgument, match="microseconds"):
        events.insert({"at": pandas.Timestamp("2026-01-01T12:00:00.000000001Z")})


def test_a_table_has_a_column_for_each_field(events: blockdb.Collection) -> None:
    pytest.importorskip("pyarrow")
    pytest.importorskip("pandas")
    events.insert({"user": "u3", "at": datetime(2026, 1, 1, tzinfo=UTC)}, key="e-3")
    table = events.scan().to_arrow()
    assert table.column_names[:3] == ["$key", "$seq", "$time"]
    assert table["amount_cents"].to_pylist() == [1200, 800, None]
    frame = events.find({"user": {"$prefix": "u"}}, sort="$key").to_pandas()
    assert list(frame["$key"]) == ["e-1", "e-2", "e-3"]
    events.insert({"user": 4})
    with pytest.raises(blockdb.InvalidArgument, match="field user"):
        events.scan().to_arrow()


def test_one_name_may_stand_for_a_list_of_one(events: blockdb.Collection) -> None:
    assert [record.document for record in events.find(fields="user", sort="$key")] == [
        {"user": "u1"},
        {"user": "u2"},
    ]
    with pytest.raises(TypeError, match="found 'e-1'; use get for one key"):
        events.get_many("e-1")


def test_a_filter_that_is_not_an_object_is_refused(events: blockdb.Collection) -> None:
    with pytest.raises(blockdb.InvalidArgument, match="dict"):
        events.find("user")  # type: ignore[call-overload]


class Counted(list[blockdb.Record]):
    """Counts calls of `len`. The table calls it once per column."""

    asked = 0

    def __len__(self) -> int:
        self.asked += 1
        return super().__len__()


def test_a_table_makes_each_column_once_and_not_for_each_value(db: blockdb.Database) -> None:
    pytest.importorskip("pyarrow")
    rows = 500
    wide = db.create_collection("wide")
    wide.insert_many({"a": n, "b": -n, f"only-{n % 7}": n} for n in range(rows))
    records = Counted(wide.scan())
    records.asked = 0
    table = arrow_table(records)
    assert records.asked <= table.num_columns
    assert table["a"].to_pylist() == list(range(rows))
    assert table["only-3"].to_pylist() == [n if n % 7 == 3 else None for n in range(rows)]


def test_a_field_never_takes_the_place_of_a_column_of_the_record(
    events: blockdb.Collection,
) -> None:
    pytest.importorskip("pyarrow")
    events.insert({"$key": "not the key"}, key="e-3")
    with pytest.raises(blockdb.InvalidArgument, match=r"the field \$key of key 'e-3'"):
        events.scan().to_arrow()


def test_a_record_is_a_mapping_of_its_document(events: blockdb.Collection) -> None:
    record = events["e-1"]
    document = {"user": "u1", "amount_cents": 1200}
    assert dict(record) == {**record} == record.document == document
    assert (record["user"], record.get("user"), record.get("x", 1)) == ("u1", "u1", 1)
    assert (len(record), "user" in record, "x" in record) == (2, True, False)
    assert (list(record), list(record.keys())) == (list(record.document), list(record.document))
    assert (dict(record.items()), set(record.values())) == (document, {"u1", 1200})
    assert isinstance(record, Mapping)
    with pytest.raises(KeyError):
        record["x"]
    assert json.loads(json.dumps(record, default=dict)) == document
    # A document without fields is still a record.
    assert events.insert({}, key="empty")
    assert events.insert(record, key="copy").document == document


def test_records_can_be_pickled_and_copied(events: blockdb.Collection) -> None:
    with events.watch(after=0) as feed:
        for record in (events["e-1"], feed.next(timeout_ms=TIMEOUT * 1000)):
            assert record is not None
            for again in (pickle.loads(pickle.dumps(record)), copy.deepcopy(record)):
                assert again == record
                assert (again.cursor, again.timestamp) == (record.cursor, record.timestamp)

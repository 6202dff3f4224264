"""Documents as pydantic models."""

import pickle
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from typing import Any, NewType

import pydantic
import pytest

import blockdb


class Payment(pydantic.BaseModel):
    user: str
    cents: int = pydantic.Field(gt=0)
    note: str | None = None


class Visit(pydantic.BaseModel):
    id: uuid.UUID
    at: datetime


class Basket(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(strict=True, extra="forbid")

    id: uuid.UUID
    cents: tuple[int, ...]
    tags: set[str]
    options: pydantic.Json[dict[str, int]]

    @pydantic.computed_field
    def total(self) -> int:
        return sum(self.cents)


class Login(pydantic.BaseModel):
    passwords: list[pydantic.SecretStr]


@dataclass
class Refund:
    payment: Payment


def test_the_schema_of_a_pydantic_model_checks_documents(db: blockdb.Database) -> None:
    payments = db.create_collection("payments", schema=Payment.model_json_schema())
    payments.insert({"user": "ada", "cents": 5, "note": None})
    with pytest.raises(blockdb.SchemaViolation) as raised:
        payments.insert({"user": "ada", "cents": 0})
    assert [(error.path, error.rule) for error in raised.value.errors] == [
        ("cents", "exclusiveMinimum")
    ]


def test_documents_come_back_as_pydantic_models(db: blockdb.Database) -> None:
    db.create_collection("payments", revisions=True)
    payments = db.collection("payments", Payment)
    first = Payment(user="ada", cents=5)
    assert payments.insert(first, key="p-1").document == first
    payments.insert_many([("p-2", Payment(user="bo", cents=7))])
    payments.update("p-1", lambda it: it.model_copy(update={"cents": it.cents + 1}))
    assert [record.document.cents for record in payments.scan()] == [6, 7]
    found = payments.find_one({"user": "bo"})
    assert found is not None and found.document == Payment(user="bo", cents=7)
    with db.transaction() as tx:
        assert tx.collection("payments", Payment)["p-1"].document.cents == 6
    # A part of a document may lack required fields, so it is a dict.
    part: Any = payments.find({"user": "bo"}, fields="user").all()[0].document
    assert part == {"user": "bo"}
    db["payments"].insert({"user": "eve"}, key="p-3")
    with pytest.raises(pydantic.ValidationError, match="cents"):
        _ = payments["p-3"].document


def test_values_of_pydantic_are_stored_and_read_by_the_model(db: blockdb.Database) -> None:
    visit = Visit(id=uuid.UUID(int=1), at=datetime(2026, 1, 1, tzinfo=UTC))
    record = db.collection("default", Visit).insert(visit)
    assert record.document == visit
    assert dict(record) == {"id": str(visit.id), "at": visit.at}


def test_a_strict_model_reads_what_it_has_written(db: blockdb.Database) -> None:
    given = {"id": uuid.UUID(int=1), "cents": (1, 2), "tags": {"new"}, "options": '{"gift": 1}'}
    basket = Basket.model_validate(given)
    record = db.collection("default", Basket).insert(basket)
    assert record.document == basket
    assert pickle.loads(pickle.dumps(record)).document == basket


def test_a_secret_is_refused_and_not_stored_as_asterisks(db: blockdb.Database) -> None:
    login = Login(passwords=[pydantic.SecretStr("open sesame")])
    with pytest.raises(blockdb.InvalidArgument, match="passwords.0.*SecretStr") as raised:
        db.collection("default", Login).insert(login)
    assert "sesame" not in str(raised.value)


def test_a_dataclass_can_contain_a_pydantic_model(db: blockdb.Database) -> None:
    refund = Refund(Payment(user="ada", cents=5))
    assert db.collection("default", Refund).insert(refund).document == refund


class Price(pydantic.BaseModel):
    cents: int

    @pydantic.field_validator("cents")
    @classmethod
    def from_euros(cls, euros: int) -> int:
        return euros * 100


class Person(pydantic.BaseModel):
    mail: str
    id: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)

    @pydantic.field_validator("mail")
    @classmethod
    def in_lower_case(cls, mail: str) -> str:
        return mail.lower()


def test_no_write_stores_a_document_that_the_model_cannot_read(db: blockdb.Database) -> None:
    payments: Any = db.create_collection("payments", Payment, revisions=True)
    payments.insert(Payment(user="ada", cents=5), key="p-1")

    def refund(payment: Payment) -> None:
        payment.cents -= 10

    def in_transaction(tx: blockdb.Transaction) -> None:
        misspelt: Any = {"usr": "bo"}
        tx.collection("payments", Payment).insert(misspelt)

    writes: list[Callable[[], object]] = [
        lambda: payments.update("p-1", refund),
        lambda: payments.insert({"usr": "bo"}),
        lambda: payments.put("p-1", Person(mail="bo@example.org")),
        lambda: payments.get_or_insert("p-2", {"user": "bo", "cents": 0}),
        lambda: db.transaction(in_transaction),
    ]
    for write in writes:
        with pytest.raises(pydantic.ValidationError):
            write()
    with pytest.raises(blockdb.InvalidArgument, match="the model refuses the document"):
        payments.insert_many([{"usr": "bo"}])
    assert len(payments.changes().all()) == 1


def test_a_model_may_correct_a_document_once_but_not_on_each_read(db: blockdb.Database) -> None:
    prices: Any = db.create_collection("prices", Price)
    for price in (Price(cents=12), {"cents": 12}):
        with pytest.raises(blockdb.InvalidArgument, match="changes its own result"):
            prices.insert(price)
    assert prices.count() == 0
    people: Any = db.create_collection("people", Person)
    assert people.insert({"mail": "Ada@Example.org"}).document.mail == "ada@example.org"


def test_an_object_with_a_time_meets_the_schema_of_its_model(db: blockdb.Database) -> None:
    visits = db.create_collection("visits", Visit, schema=Visit.model_json_schema())
    visit = Visit(id=uuid.UUID(int=1), at=datetime(2026, 1, 1, tzinfo=UTC))
    assert visits.insert(visit).document == visit


class Level(Enum):
    LOW = 1
    HIGH = 2


class Alarm(pydantic.BaseModel):
    id: uuid.UUID
    day: date
    level: Level


def test_a_filter_takes_the_values_of_an_object(db: blockdb.Database) -> None:
    alarms = db.create_collection("alarms", Alarm)
    both = [Alarm(id=uuid.UUID(int=n), day=date(2026, 1, n), level=Level(n)) for n in (1, 2)]
    alarms.insert_many(both)
    for name, value in both[1]:
        assert [record.document for record in alarms.find({name: {"$in": [value]}})] == both[1:]


class State(Enum):
    OPEN = "open"


class Report(pydantic.BaseModel):
    counts: dict[int, dict[uuid.UUID, dict[date, dict[State, int]]]]


def test_the_keys_of_a_dict_are_stored_as_pydantic_writes_them(db: blockdb.Database) -> None:
    report = Report(counts={7: {uuid.UUID(int=1): {date(2026, 1, 1): {State.OPEN: 1}}}})
    record = db.collection("default", Report).insert(report)
    assert (record.document, record.stored) == (report, report.model_dump(mode="json"))


class Account(pydantic.BaseModel):
    blocked: bool = pydantic.Field(False, serialization_alias="isBlocked")


class Team(pydantic.BaseModel):
    accounts: list[Account]


def test_a_field_that_the_model_writes_but_does_not_read_is_refused(db: blockdb.Database) -> None:
    with pytest.raises(blockdb.InvalidArgument, match="Account writes the field 'isBlocked'"):
        db.collection("default", Team).insert(Team(accounts=[Account(blocked=True)]))


def test_every_write_stores_the_result_of_the_model(db: blockdb.Database) -> None:
    people: Any = db.create_collection("people", Person, revisions=True)
    given = {"mail": "Ada@Example.org", "password": "made-up"}
    people.insert(given, "insert")
    people.put("put", given)
    people.insert_many([("bulk", given)])
    db.transaction(lambda tx: tx[people].insert(given, "transaction"))
    people.update("update", lambda it: setattr(it, "mail", given["mail"]), Person(mail="a"))
    assert people.count({"mail": "ada@example.org"}) == 5
    for record in people.scan():
        assert dict(record) == {"mail": "ada@example.org", "id": str(record.document.id)}


class Card(Payment):
    number: str


class Order(pydantic.BaseModel):
    payments: dict[str, list[Payment]] = {}
    cache: Payment | None = pydantic.Field(default=None, exclude=True)


def test_the_values_of_a_subclass_are_not_lost_in_silence(db: blockdb.Database) -> None:
    card = Card(user="ada", cents=5, number="4711")
    orders = db.collection("default", Order)
    with pytest.raises(blockdb.InvalidArgument, match="payments.a.0: a Card .* without number"):
        orders.insert(Order(payments={"a": [card]}))
    assert db.collection("default", Payment).insert(card)["number"] == "4711"


def test_a_subclass_without_further_fields_is_accepted_in_a_field(db: blockdb.Database) -> None:
    class Entered(Payment):
        pass

    refund = db.collection("default", Refund).insert(Refund(Entered(user="ada", cents=5)))
    assert refund.document == Refund(Payment(user="ada", cents=5))


def test_the_error_of_a_read_names_the_record(db: blockdb.Database) -> None:
    db["default"].insert({}, key="p-1")
    with pytest.raises(pydantic.ValidationError) as raised:
        _ = db.collection("default", Payment)["p-1"].document
    assert raised.value.__notes__ == ["in the record 'p-1' of 'default'"]


def test_pydantic_writes_records_as_fastapi_needs_it(db: blockdb.Database) -> None:
    record = db["default"].insert({"at": datetime(2026, 1, 1, tzinfo=UTC)})
    for kind in (Any, list[blockdb.Record], list[blockdb.Record[Visit]]):
        adapter: pydantic.TypeAdapter[Any] = pydantic.TypeAdapter(kind)
        written = adapter.dump_json(adapter.validate_python([record]))
        assert written == b'[{"at":"2026-01-01T00:00:00Z"}]'


class Member(pydantic.BaseModel):
    user_id: int = pydantic.Field(alias="userId")
    tags: list[str] = []


def test_a_record_is_written_with_the_changes_of_its_document(db: blockdb.Database) -> None:
    db.create_collection("members", revisions=True)
    members: Any = db.collection("members", Member)
    record = members.put("ada", Member(userId=1))
    record.document.user_id = 2
    assert members.put("ada", record).document.user_id == 2
    record["tags"].append("new")
    with pytest.raises(blockdb.InvalidArgument, match=r"differ from record\.document"):
        members.put("ada", record)


def test_a_handle_without_a_model_writes_the_changes_of_a_record(db: blockdb.Database) -> None:
    plain = db.create_collection("payments", revisions=True)
    plain.put("p-1", {"user": "ada", "cents": 5, "city": "Oslo"})
    record = db.collection("payments", Payment)["p-1"]
    assert record.document.cents == 5
    assert plain.put("same", record).document == {"user": "ada", "cents": 5, "city": "Oslo"}
    record.document.cents = 7
    plain.put("put", record)
    plain.insert_many([("bulk", record)])
    plain.insert(record, "insert")
    db.transaction(lambda tx: tx["payments"].insert(record, "transaction"))
    db.run([{"op": "insert", "collection": "payments", "document": record}])
    assert plain.count({"cents": 7, "city": "Oslo"}) == 5
    assert plain.insert({"of": [record]})["of"][0]["cents"] == 7
    orders: Any = db.collection("default", Order)
    assert orders.insert({"payments": {"a": [record]}}).document.payments["a"][0].cents == 7
    record.document.cents = -1
    with pytest.raises(blockdb.InvalidArgument, match="greater than 0"):
        plain.put("put", record)


def test_a_route_without_a_return_type_sends_what_the_model_has(db: blockdb.Database) -> None:
    # FastAPI passes the result of such a route to this function.
    from fastapi.encoders import jsonable_encoder

    payment = {"user": "ada", "cents": 5, "note": None}
    stored = {"payments": {"a": [{**payment, "pin": 1}]}, "cache": payment, "password": "made-up"}
    plain = db["default"].insert(stored, "o-1")
    record = db.collection("default", Order)["o-1"]
    assert jsonable_encoder([record]) == [{"payments": {"a": [payment]}}]
    assert jsonable_encoder(record, exclude={"payments"}) == {}
    assert record.stored == jsonable_encoder(plain) == stored
    assert not hasattr(record, "__dict__")
    db["default"].insert({"net": "1.10", "tax": 0, "password": "made-up"}, "i-1")
    assert jsonable_encoder(db.collection("default", Invoice)["i-1"]) == {"net": "1.10", "tax": 0}
    db["default"].insert({"user": "ada", "password": "made-up"}, "unreadable")
    assert jsonable_encoder(db.collection("default", Payment)["unreadable"]) == {"user": "ada"}


def test_pydantic_writes_only_the_fields_of_the_model_of_a_record(db: blockdb.Database) -> None:
    db.create_collection("members").insert({"userId": 1, "password": "secret"}, key="ada")
    record = db.collection("members", Member)["ada"]
    response = pydantic.TypeAdapter(blockdb.Record[Member])
    for value in (record, response.validate_python(record)):
        assert response.dump_json(value) == b'{"userId":1,"tags":[]}'


@pytest.mark.filterwarnings("error")
def test_a_query_warns_of_a_name_that_is_stored_as_an_alias(db: blockdb.Database) -> None:
    db.create_collection("members")
    members = db.collection("members", Member)
    members.insert(Member(userId=1))
    assert len(members.find({"userId": 1}, sort="userId").all()) == 1
    with db.transaction() as tx:
        queries: list[Callable[[], object]] = [
            lambda: members.count({"$or": [{"user_id": 1}]}),
            lambda: members.find(sort="-user_id"),
            lambda: tx[members].find({"user_id": 1}),
        ]
        for query in queries:
            # The engine can report the name too.
            with pytest.warns(blockdb.QueryWarning, match="userId") as caught:
                query()
            assert "stores 'user_id' as 'userId'" in str(caught[0].message)


Money = NewType("Money", Decimal)


@dataclass
class Invoice:
    net: Money
    tax: Decimal | int


class Rate(pydantic.BaseModel):
    value: float | Decimal


def test_a_decimal_in_a_union_is_kept_or_refused(db: blockdb.Database) -> None:
    db.create_collection("prices")
    price = Invoice(Money(Decimal("1.50")), Decimal("0.30"))
    assert db.collection("prices", Invoice).insert(price).document == price
    with pytest.raises(blockdb.InvalidArgument, match="would be read as the float"):
        db.collection("prices", Rate).insert(Rate(value=Decimal("0.10000000000000000001")))


def test_a_record_keeps_its_stored_fields_for_another_model(db: blockdb.Database) -> None:
    class Earlier(pydantic.BaseModel):
        n: int
        id: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)

    class Later(pydantic.BaseModel):
        n: int = 0
        city: str = ""

    db.create_collection("old").insert_many(
        [("a", {"n": 1, "city": "Oslo"}), ("b", {"city": "Rom"})]
    )
    old, new = db.collection("old", Earlier), db.create_collection("new", Later)
    edited = old["a"]
    edited.document.n = 2
    records: list[Any] = [old["a"], edited, old["b"]]
    stored = [new.insert(each).stored for each in records]
    assert stored == [{"n": 1, "city": "Oslo"}, {"n": 2, "city": "Oslo"}, {"n": 0, "city": "Rom"}]


def test_a_committed_write_raises_no_error_of_the_model(db: blockdb.Database) -> None:
    class Strict(pydantic.BaseModel):
        model_config = pydantic.ConfigDict(extra="forbid")
        cents: int

    schema = {"properties": {"currency": {"default": "EUR"}}}
    db.create_collection("payments", schema=schema, revisions=True)
    old = db.collection("payments", Strict)
    records = [
        old.insert(Strict(cents=5)),
        old.put("a", Strict(cents=5)),
        old.get_or_insert("b", Strict(cents=5)),
        old.update("c", lambda _: None, Strict(cents=5)),
    ]
    for record in records:
        assert (dict(record), record["currency"]) == ({"cents": 5}, "EUR")


@pytest.mark.parametrize("text", ["0E-8", "1E+3", "1.50", "-1.2E-9"])
def test_a_decimal_of_a_model_is_stored_like_that_of_a_dict(
    db: blockdb.Database, text: str
) -> None:
    class Account(pydantic.BaseModel):
        balance: Decimal

    balance = Decimal(text)
    record = db.collection("default", Account).insert(Account(balance=balance))
    assert record.stored == db.collection("default").insert({"balance": balance}).stored
    assert record.document.balance == balance

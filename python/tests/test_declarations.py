"""The names of a model in the declaration of a collection, and in its indexes."""

from typing import Any

import pydantic
import pytest
from pydantic.alias_generators import to_camel

import blockdb


class Line(pydantic.BaseModel):
    unit_price: int = pydantic.Field(alias="unitPrice")


class Payment(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(alias_generator=to_camel, populate_by_name=True)

    request_id: str
    is_deleted: bool = False
    order_lines: list[Line] = []


def test_an_attribute_stands_for_its_stored_name(db: blockdb.Database) -> None:
    indexes = {"a": "request_id,-$number(order_lines.unit_price)"}
    payments = db.create_collection("payments", Payment, key_field="request_id", indexes=indexes)
    assert payments.indexes()[0].fields == ["requestId", "-$number(orderLines.unitPrice)"]
    assert payments.create_index("b", "-is_deleted, $actor").fields == ["-isDeleted", "$actor"]
    assert payments.insert(Payment(request_id="r-1")).key == "r-1"
    other = db.create_collection("other", Payment, revisions=True)
    assert other.configure(ended_field="is_deleted").settings.ended_field == "isDeleted"


@pytest.mark.parametrize(
    ("indexes", "message"),
    [
        ({"a": "requestID"}, "which the model lacks"),
        ({"a": ["orderLines.count"]}, "which the model lacks"),
        ({"a": {"fields": "requestId", "uniqe": True}}, "has the options"),
        (["requestId"], "indexes must be a dict"),
    ],
)
def test_a_wrong_index_creates_nothing(db: blockdb.Database, indexes: Any, message: str) -> None:
    with pytest.raises(blockdb.InvalidArgument, match=message):
        db.create_collection("payments", Payment, indexes=indexes)
    assert db.collections() == []


def test_a_model_with_extra_fields_accepts_each_name(db: blockdb.Database) -> None:
    class Open(Payment, extra="allow"):
        pass

    assert db.create_collection("payments", Open, indexes={"a": "note"}).indexes()[0].name == "a"


def test_two_versions_of_a_program_start_in_any_order(db: blockdb.Database) -> None:
    class Later(Payment):
        note: str | None = None

    for model in (Payment, Later, Payment):
        schema = model.model_json_schema()
        indexes = {"by_note": "note"} if model is Later else {}
        db.create_collection("payments", model, schema=schema, indexes=indexes, if_not_exists=True)
    assert db["payments"].insert({"requestId": "r-1"}).schema == 2
    assert [index.name for index in db["payments"].indexes()] == ["by_note"]

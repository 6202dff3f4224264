"""The types and arguments of answers. `tests/conformance/answers.scenario` has their behaviour."""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

import blockdb
from blockdb import results

# More digits than a float or the default context of `decimal` has.
LARGE = "12345678901234567890.123456789012"


@dataclass
class Payment:
    customer: int
    amount: str


@pytest.fixture
def db() -> Iterator[blockdb.Database]:
    """A database in memory, because it trusts its own key."""
    with blockdb.open(":memory:") as db:
        yield db


@pytest.fixture
def payments(db: blockdb.Database) -> blockdb.Collection:
    payments = db.create_collection("payments", provable=True)
    payments.create_index("by_customer", "customer")
    payments.make_provable("by_customer", "amount")
    payments.insert({"customer": 17, "amount": LARGE}, key="p-1")
    payments.insert({"customer": 18, "amount": "1"}, key="p-2")
    return payments


def test_a_sum_is_an_exact_decimal(db: blockdb.Database, payments: blockdb.Collection) -> None:
    totals = payments.count_verified({"customer": 17}, sum="amount")
    assert totals == results.VerifiedCount(count=1, sum=Decimal(LARGE))
    answer = payments.prove_find({"customer": 17}, sum="amount")
    assert blockdb.check_answer(answer, verifier_key=db.verifier_key()).sum == Decimal(LARGE)
    assert payments.count_verified({"customer": 19}, sum="amount").sum == Decimal(0)


def test_results_have_the_types_of_the_package(
    db: blockdb.Database, payments: blockdb.Collection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("BLOCKDB_VERIFIER_KEY", db.verifier_key())
    erased_seq = payments["p-2"].seq
    payments.erase("p-2", reason="request 1")
    checked = blockdb.check_answer(payments.prove_find({"$key": {"$prefix": "p-"}}))
    assert checked.records == [payments["p-1"]]
    assert checked.records[0].timestamp <= checked.time <= datetime.now(UTC)
    [erased] = checked.erased_revisions
    assert (erased.key, erased.seq, erased.reason) == ("p-2", erased_seq, "request 1")
    modelled = db.collection("payments", Payment).find_verified({"customer": 17})
    assert [record.document for record in modelled] == [Payment(17, LARGE)]


def test_reports_show_the_maps(payments: blockdb.Collection) -> None:
    info = payments.describe()
    assert info.settings.provable
    assert [(it.fields, it.sum) for it in info.maps] == [(["$key"], None), (["customer"], "amount")]
    assert isinstance(info.maps[0], results.MapInfo)


def test_an_auditor_must_have_signed(db: blockdb.Database, payments: blockdb.Collection) -> None:
    answer, key = payments.prove_find({"customer": 17}), db.verifier_key()
    with pytest.raises(blockdb.Unverified, match="has not signed its statement"):
        blockdb.check_answer(answer, verifier_key=key, auditor=key.splitlines()[0], audits="")


def test_an_empty_filter_also_names_the_question(
    db: blockdb.Database, payments: blockdb.Collection
) -> None:
    answer = payments.prove_find({}, totals=True)
    with pytest.raises(blockdb.IntegrityViolation, match="it has the form totals"):
        blockdb.check_answer(answer, verifier_key=db.verifier_key(), filter={})


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"answer": "text"}, "answer must be bytes"),
        ({"filter": []}, "filter must be a dict"),
        ({"as_of_seq": -1}, "as_of_seq must be an int"),
        ({"history": True, "sum": "amount"}, "a history or totals, but not both"),
        ({"auditor": "a key"}, "only one of auditor and audits"),
        ({"audits": ""}, "only one of auditor and audits"),
    ],
)
def test_a_check_names_a_wrong_argument(arguments: dict[str, Any], message: str) -> None:
    with pytest.raises(blockdb.InvalidArgument, match=message):
        blockdb.check_answer(**{"answer": b"", **arguments})


def test_a_collection_names_a_wrong_argument(events: Any) -> None:
    with pytest.raises(blockdb.InvalidArgument, match="sum must be a str"):
        events.make_provable("by_user", ["amount"])
    with pytest.raises(blockdb.InvalidArgument, match="filter must be a dict"):
        events.prove_find("e-1")
    with pytest.raises(blockdb.InvalidArgument, match="history must be a bool"):
        events.find_verified({}, history="yes")
    with pytest.raises(blockdb.InvalidArgument, match="sum must be a str"):
        events.count_verified({}, sum=True)


def test_a_check_warns_of_a_witness_that_has_not_signed(
    db: blockdb.Database, payments: blockdb.Collection
) -> None:
    witness = "witness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X"
    keys = f"{db.verifier_key()}\n{witness}"
    receipt, answer = payments.prove("p-1"), payments.prove_find({"$key": "p-1"})
    with pytest.warns(blockdb.ProofWarning, match="has not signed") as caught:
        assessments = [
            blockdb.check(receipt, verifier_key=keys).assessment,
            blockdb.check_answer(answer, verifier_key=keys).assessment,
        ]
    assert [warning.filename for warning in caught] == [__file__] * 2
    assert all(it and "warning: the witness" in it.summary for it in assessments)
    with pytest.raises(blockdb.Unverified):
        blockdb.check(receipt, verifier_key=f"{keys}\nwitnesses 1")


def test_a_check_can_require_a_collection_and_a_time(
    db: blockdb.Database, payments: blockdb.Collection
) -> None:
    key, receipt, answer = db.verifier_key(), payments.prove("p-1"), payments.prove_find({})
    assert blockdb.check(receipt, verifier_key=key, collection="payments").record.key == "p-1"
    with pytest.raises(blockdb.IntegrityViolation, match="expected the collection"):
        blockdb.check(receipt, verifier_key=key, collection="refunds")
    with pytest.raises(blockdb.IntegrityViolation, match="expected the collection"):
        blockdb.check_answer(answer, verifier_key=key, collection="refunds")
    early = datetime(2000, 1, 1, tzinfo=UTC)
    assert blockdb.check_answer(answer, verifier_key=key, complete_until=early).count == 2
    with pytest.raises(blockdb.Unverified, match="complete up to 2200"):
        blockdb.check_answer(answer, verifier_key=key, complete_until="2200-01-01T00:00:00Z")


def test_verified_reads_warn_once_of_what_they_do_not_prove(tmp_path: Path) -> None:
    witness = "witness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X"
    with blockdb.open(tmp_path / "data") as db:
        (tmp_path / "keys").write_text(f"{db.verifier_key()}\n{witness}")
    with blockdb.open(tmp_path / "data", verifier_key=str(tmp_path / "keys")) as db:
        payments = db.create_collection("payments")
        payments.create_index("by_customer", "customer")
        payments.make_provable("by_customer")
        payments.insert({"customer": "17"}, key="p-1")
        with pytest.warns(blockdb.ProofWarning) as warned:
            payments.get_verified("p-1")
            payments.scan_verified().all()
            assert payments.find_verified({"customer": 17}).all() == []
    first, second = (str(warning.message) for warning in warned)
    assert "not required" in first and "values of the type text" in second

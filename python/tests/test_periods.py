"""Period files are made and checked with the same arguments."""

import asyncio
from datetime import date
from pathlib import Path

import pytest

import blockdb
from blockdb import aio


def test_a_period_has_each_revision_and_must_be_the_required_one(tmp_path: Path) -> None:
    file = tmp_path / "all.period"
    table = tmp_path / "all.csv"
    since = date(2020, 1, 1)
    with blockdb.open(tmp_path / "data") as db:
        key = db.verifier_key()
        payments = db.create_collection("payments", revisions=True)
        payments.put("p-1", {"amount": 999})
        until = payments.put("p-1", {"amount": 20}).timestamp
        assert payments.prove_period(file, since=since, until=until).records == 2
        with pytest.warns(blockdb.ProofWarning, match="before the end of the period"):
            payments.prove_period(tmp_path / "early.period", until="2999-12-31")

    checked = blockdb.check_period(file, since=since, until=until, verifier_key=key, export=table)
    assert (checked.collection, checked.records, checked.time) == ("payments", 2, until)
    assert ",999" in table.read_text()
    assert asyncio.run(aio.check_period(file, verifier_key=key)) == checked
    with pytest.raises(blockdb.Unverified, match="not a sign of forgery"):
        blockdb.check_period(file, since="2019-01-01", verifier_key=key)
    with pytest.raises(blockdb.Unverified, match="before the end of the period"):
        blockdb.check_period(tmp_path / "early.period", until="2999-12-31", verifier_key=key)

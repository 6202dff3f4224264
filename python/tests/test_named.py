"""A name that is bound to its request, and the first commit in `AlreadyCommitted`."""

import asyncio
import pickle
from dataclasses import dataclass
from decimal import Decimal

import pytest
from conftest import Server

import blockdb
from blockdb import aio


@dataclass
class Payment:
    amount: Decimal


def test_a_function_runs_once_for_its_request(db: blockdb.Database) -> None:
    payments = db.create_collection("payments", Payment)

    def pay(amount: str) -> str:
        payment = Payment(Decimal(amount))
        return db.transaction(
            lambda tx: tx[payments].insert(payment), request_id="pay/1", request=payment
        )

    key = pay("5.00")
    with pytest.raises(blockdb.AlreadyCommitted) as repeat:
        pay("5.00")
    for error in (repeat.value, pickle.loads(pickle.dumps(repeat.value))):
        assert error.commit is not None and error.commit.transaction == payments[key].transaction
        assert [each.key for each in error.commit.records] == [key]
    with pytest.raises(blockdb.InvalidArgument) as other:
        pay("9.00")
    assert (other.value.reason, payments.count()) == ("request_id_reused", 1)

    payments.erase(key, reason="request 17")
    with pytest.raises(blockdb.AlreadyCommitted) as erased:
        pay("5.00")
    assert erased.value.commit is None


def test_a_function_that_fails_because_of_its_twin_gets_the_first_commit(server: Server) -> None:
    async def main() -> None:
        async with aio.connect(server.url) as db:
            payments = await db.create_collection("payments")
            first = await db.begin(request_id="pay/1", request={"cents": 5})
            await first[payments].insert({"cents": 5}, "p-1")

            async def pay(tx: aio.Transaction) -> None:
                await first.commit()
                await tx[payments].insert({"cents": 5}, "p-1")

            with pytest.raises(blockdb.AlreadyCommitted) as repeat:
                await db.transaction(pay, request_id="pay/1", request={"cents": 5})
            assert repeat.value.commit == first.committed

    asyncio.run(main())


def test_a_request_is_a_document_and_needs_a_request_id(db: blockdb.Database) -> None:
    with pytest.raises(blockdb.InvalidArgument, match="request needs a request_id"):
        db.begin(request={"cents": 5})
    with pytest.raises(blockdb.InvalidArgument, match="request must be a dict"):
        db["default"].update("a", lambda it: it, request_id="a", request=5)

"""The transfer that the manual of 0.3 shows, as a function. `tests/manual` has the excerpt."""

import asyncio
from dataclasses import dataclass

import pytest
from fastapi import HTTPException

import blockdb
from blockdb import aio


@dataclass
class Account:
    name: str
    cents: int


@dataclass
class Transfer:
    payer: str
    payee: str
    cents: int


@dataclass
class Order:
    id: str


@dataclass
class Ledger:
    db: aio.Database
    accounts: aio.Collection[Account]
    transfers: aio.Collection[Transfer]


class MissingFunds(Exception):
    """The payer has less than the amount of a transfer."""


async def pay(ledger: Ledger, order: Order, transfer: Transfer) -> None:
    def withdraw(account: Account) -> None:
        if account.cents < transfer.cents:
            raise MissingFunds(f"{account.name} has only {account.cents} cents")
        account.cents -= transfer.cents

    def deposit(account: Account) -> None:
        account.cents += transfer.cents

    async def move(tx: aio.Transaction) -> None:
        await tx[ledger.transfers].insert(transfer, key=order.id)
        await tx[ledger.accounts].update(transfer.payer, withdraw)
        await tx[ledger.accounts].update(transfer.payee, deposit)

    try:
        await ledger.db.transaction(move, request_id=f"transfer/{order.id}")
    except blockdb.DuplicateKey:
        # This is `AlreadyCommitted`, or the key's own error after the request id has expired.
        first = await ledger.transfers.get(order.id)
        if first is None or first.document != transfer:
            raise HTTPException(409, "another transfer has this id") from None


def test_the_transfer_of_the_released_manual_is_stored_once() -> None:
    async def run() -> list[int]:
        async with aio.open(":memory:") as db:
            accounts = await db.create_collection("accounts", Account, revisions=True)
            ledger = Ledger(db, accounts, await db.create_collection("transfers", Transfer))
            for name in ("ada", "bo"):
                await accounts.put(name, Account(name, 10))
            for _ in range(2):
                await pay(ledger, Order("t-1"), Transfer("ada", "bo", 7))
            with pytest.raises(HTTPException):
                await pay(ledger, Order("t-1"), Transfer("ada", "bo", 1))
            with pytest.raises(MissingFunds):
                await pay(ledger, Order("t-2"), Transfer("ada", "bo", 7))
            return [record.document.cents async for record in accounts.scan()]

    assert asyncio.run(run()) == [3, 17]

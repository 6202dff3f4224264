"""A ledger: accounts, transfers between them, a feed of new transfers, and receipts."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Annotated, Any

import uvicorn
from fastapi import Depends, FastAPI, Header, HTTPException, Query, Request, Response
from fastapi.responses import JSONResponse
from fastapi.sse import EventSourceResponse, ServerSentEvent
from pydantic import BaseModel, Field

import blockdb
from blockdb import aio


class Account(BaseModel):
    name: str
    email: str
    cents: int = Field(ge=0)


class Transfer(BaseModel):
    payer: str
    payee: str
    cents: int = Field(gt=0)


class TransferOrder(Transfer):
    id: str = Field(pattern=r"^[A-Za-z0-9_-]{1,100}$")
    """The client chooses it, and sends it again with each repeat of the request."""


@dataclass
class Ledger:
    db: aio.Database
    accounts: aio.Collection[Account]
    transfers: aio.Collection[Transfer]


async def declare(db: aio.Database) -> Ledger:
    accounts = await db.create_collection(
        "accounts",
        Account,
        schema=Account.model_json_schema(),
        indexes={"by_email": {"fields": "email", "unique": True}},
        key_field="name",
        revisions=True,
        if_not_exists=True,
    )
    transfers = await db.create_collection(
        "transfers",
        Transfer,
        schema=Transfer.model_json_schema(),
        indexes={"by_payer": "payer"},
        if_not_exists=True,
    )
    return Ledger(db, accounts, transfers)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    place = os.environ.get("LEDGER_DATABASE", "./data")
    async with aio.connect(place) if "://" in place else aio.open(place, shared=True) as db:
        app.state.ledger = await declare(db)
        yield


async def current_ledger(request: Request) -> Ledger:
    ledger: Ledger = request.app.state.ledger
    return ledger


app = FastAPI(lifespan=lifespan)
CurrentLedger = Annotated[Ledger, Depends(current_ledger)]


@app.post("/accounts", status_code=201)
async def create_account(account: Account, ledger: CurrentLedger) -> Account:
    record = await ledger.accounts.insert(account)
    return record.document


@app.get("/accounts/{name}")
async def read_account(name: str, ledger: CurrentLedger) -> Account:
    record = await ledger.accounts.get(name)
    if record is None:
        raise blockdb.NotFound(f"there is no account {name!r}")
    return record.document


@app.post("/transfers", status_code=201)
async def create_transfer(order: TransferOrder, ledger: CurrentLedger) -> dict[str, Any]:
    payer, payee, cents = order.payer, order.payee, order.cents
    transfer = Transfer(payer=payer, payee=payee, cents=cents)
    operations: list[blockdb.Operation] = [
        {"op": "insert", "collection": "transfers", "key": order.id, "document": transfer},
        {"op": "update", "collection": "accounts", "key": payer, "add": {"cents": -cents}},
        {"op": "update", "collection": "accounts", "key": payee, "add": {"cents": cents}},
    ]
    try:
        await ledger.db.run(operations, request_id=f"transfer/{order.id}")
    except blockdb.SchemaViolation:
        raise HTTPException(422, f"{payer} has less than {cents} cents") from None
    return {"key": order.id, **transfer.model_dump()}


@app.get("/transfers")
async def list_transfers(
    ledger: CurrentLedger,
    page: Annotated[int, Query(ge=1, le=1_000_000)] = 1,
    size: Annotated[int, Query(ge=1, le=100)] = 20,
) -> dict[str, Any]:
    query = ledger.transfers.find(sort="-$seq", skip=(page - 1) * size, limit=size)
    transfers = [{"key": record.key, **record} async for record in query]
    return {"total": await query.count(), "transfers": transfers}


async def new_transfers(
    ledger: CurrentLedger,
    after: str | None = None,
    last_event_id: Annotated[str | None, Header()] = None,
) -> AsyncIterator[aio.Watch[Transfer]]:
    async with ledger.transfers.watch(after=last_event_id or after or "now") as watch:
        yield watch


@app.get("/feed", response_class=EventSourceResponse)
async def feed(
    watch: Annotated[aio.Watch[Transfer], Depends(new_transfers)],
) -> AsyncIterator[ServerSentEvent]:
    async for item in watch:
        if isinstance(item, blockdb.Removal):
            yield ServerSentEvent(id=item.cursor, event="removal", data={"keys": item.gone_keys})
        else:
            yield ServerSentEvent(id=item.cursor, data={"key": item.key, **item})


@app.get("/transfers/{key}/receipt")
async def read_receipt(key: str, ledger: CurrentLedger) -> Response:
    return Response(await ledger.transfers.prove(key), media_type="application/octet-stream")


@app.exception_handler(blockdb.DuplicateKey)
async def taken(_: Request, error: blockdb.DuplicateKey) -> Response:
    field = error.errors[0].path if error.reason == "unique_value" else "name"
    return JSONResponse({"detail": f"this {field} is taken", "field": field}, 409)


@app.exception_handler(blockdb.NotFound)
async def not_found(_: Request, error: Exception) -> Response:
    return JSONResponse({"detail": str(error)}, 404)


@app.exception_handler(blockdb.InvalidArgument)
@app.exception_handler(blockdb.PreconditionFailed)
@app.exception_handler(blockdb.TooLarge)
async def refused(_: Request, error: blockdb.Error) -> Response:
    if error.reason == "request_id_reused":
        return JSONResponse({"detail": "another transfer has this id"}, 409)
    return JSONResponse({"detail": str(error)}, 422)


@app.exception_handler(blockdb.Error)
async def failed(_: Request, error: blockdb.Error) -> Response:
    if not (error.retryable or error.outcome_unknown):
        raise error
    outcome = {"retryable": error.retryable, "outcome_unknown": error.outcome_unknown}
    return JSONResponse({"detail": "the database has not completed the request", **outcome}, 503)


if __name__ == "__main__":
    # A feed never ends by itself, so the shutdown does not wait for its clients.
    uvicorn.run(app, port=int(os.environ.get("PORT", "8000")), timeout_graceful_shutdown=5)

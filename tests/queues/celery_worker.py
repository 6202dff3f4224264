"""A Celery task that makes one transfer. Celery repeats it after each error of BlockDB."""

import functools
import os
from typing import Any

import redis
from celery import Celery

import blockdb

app = Celery("transfers", broker=os.environ["REDIS_URL"])
counters = redis.Redis.from_url(os.environ["REDIS_URL"])


@functools.cache
def database() -> blockdb.Database:
    """Connects each process of the worker at its first task."""
    return blockdb.connect(os.environ["DATABASE_URL"])


@app.task(
    name="transfer",
    autoretry_for=(blockdb.Error,),
    max_retries=None,
    retry_backoff=True,
    retry_backoff_max=10,
)
def make_transfer(transfer: dict[str, Any]) -> None:
    """The record gets a generated key, so only the request id prevents a second one."""

    def move(tx: blockdb.Transaction) -> None:
        cents = transfer["cents"]
        tx["accounts"].update(transfer["payer"], lambda it: {"cents": it["cents"] - cents})
        tx["accounts"].update(transfer["payee"], lambda it: {"cents": it["cents"] + cents})
        tx["transfers"].insert(transfer)

    try:
        database().transaction(move, request_id=transfer["id"], request=transfer)
    except blockdb.AlreadyCommitted:
        counters.hincrby("counts:celery", "already_committed")
    except blockdb.Error as error:
        counters.hincrby("counts:celery", "unknown" if error.outcome_unknown else "not_stored")
        raise
    counters.sadd("done", transfer["id"])

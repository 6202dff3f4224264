"""A small application for real servers and job queues. Each order becomes a record and a log line.

It opens its database when it is imported, which some servers do before they fork.
"""

import asyncio
import logging
import os
from collections.abc import Callable
from typing import Any

import blockdb
from blockdb.logging import Handler

PLACE = os.environ["SHOP_DB"]
db = blockdb.connect(PLACE) if "://" in PLACE else blockdb.open(PLACE, shared=True)
orders = db["orders"]
log = logging.Logger("shop")
log.addHandler(Handler(PLACE))


def order(key: str) -> None:
    # The client repeats a request that has failed, for example while the owner of a folder changed.
    orders.get_or_insert(key, {"process": os.getpid()})
    log.info(key)


def wsgi(environ: dict[str, Any], start_response: Callable[..., object]) -> list[bytes]:
    order(environ["PATH_INFO"][1:])
    start_response("200 OK", [("content-length", "0")])
    return []


async def asgi(scope: dict[str, Any], _: object, send: Callable[..., Any]) -> None:
    await asyncio.to_thread(order, scope["path"][1:])
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body"})


if "SHOP_CELERY" in os.environ:
    import celery

    app = celery.Celery("shop", broker=os.environ["SHOP_CELERY"])
    app.task(name="order", autoretry_for=(blockdb.Error,), default_retry_delay=1)(order)

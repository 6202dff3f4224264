"""Tests the example application of the guide."""

import importlib.util
import json
import threading
from collections.abc import Iterator
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from conftest import CHECKOUT
from waiting import (
    TIMEOUT,
)

import blockdb


@pytest.fixture
def url(db: blockdb.Database) -> Iterator[str]:
    path = CHECKOUT / "python/examples/audit_trail.py"
    spec = importlib.util.spec_from_file_location("audit_trail", path)
    assert spec is not None and spec.loader is not None
    example: Any = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(example)
    example.Request.log_message = lambda *_: None
    with example.Settings(("127.0.0.1", 0), db) as service:
        thread = threading.Thread(target=service.serve_forever)
        thread.start()
        yield f"http://127.0.0.1:{service.server_port}/settings"
        service.shutdown()
        thread.join()


def ask(url: str) -> Any:
    with urlopen(url, timeout=TIMEOUT) as answer:
        return json.loads(answer.read())


def test_a_change_is_recorded_reported_and_proven(db: blockdb.Database, url: str) -> None:
    for value, user in ((10, "ada"), (20, "bo")):
        headers = {"X-User": user, "Content-Type": "application/json"}
        change = Request(f"{url}/limit", json.dumps(value).encode(), headers, method="PUT")
        with urlopen(change, timeout=TIMEOUT) as answer:
            assert answer.status == 201
    assert ask(f"{url}/limit") == 20
    history = ask(f"{url}/limit/history")
    assert [(each["value"], each["user"]) for each in history] == [(10, "ada"), (20, "bo")]
    with urlopen(f"{url}/limit/receipt", timeout=TIMEOUT) as answer:
        receipt = answer.read()
    checked = blockdb.check(receipt, verifier_key=db.verifier_key())
    assert (checked.collection, checked.record.key) == ("settings", "limit")
    assert checked.record.document == {"value": 20, "user": "bo"}
    with pytest.raises(HTTPError, match="404"):
        ask(f"{url}/nothing")

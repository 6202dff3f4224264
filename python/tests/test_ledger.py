"""Runs the FastAPI application of `examples/fastapi`, on a folder and on a server."""

import json
import os
import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request, urlopen

import pytest
from conftest import CHECKOUT
from ports import reserve_port
from waiting import TIMEOUT, wait_until

import blockdb

pytest.importorskip("fastapi")

APPLICATION = CHECKOUT / "examples/fastapi/app.py"


@pytest.fixture(params=["folder", "server"])
def place(request: pytest.FixtureRequest, folder: Path) -> str:
    if request.param == "folder":
        return str(folder / "ledger")
    return str(request.getfixturevalue("server").url)


@pytest.fixture
def url(place: str) -> Iterator[str]:
    port = reserve_port()
    environment = {**os.environ, "LEDGER_DATABASE": place, "PORT": str(port)}
    with subprocess.Popen([sys.executable, APPLICATION], env=environment) as process:

        def listens() -> bool:
            assert process.poll() is None, "the application has ended"
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        try:
            wait_until("the application listens", listens)
            yield f"http://127.0.0.1:{port}"
        finally:
            process.kill()


def ask(url: str, **body: object) -> tuple[int, Any]:
    """Sends a GET, or a POST if there is a body. Returns the status and the JSON response."""
    data = json.dumps(body).encode() if body else None
    request = Request(url, data, {"Content-Type": "application/json"})
    try:
        with urlopen(request, timeout=TIMEOUT) as response:
            return response.status, json.load(response)
    except HTTPError as error:
        return error.code, json.load(error)


def next_event(feed: Iterator[bytes]) -> dict[str, str]:
    event = {}
    for line in feed:
        if found := re.fullmatch(r"(\w+): (.*)\n", line.decode()):
            event[found[1]] = found[2]
        elif event:
            break
    return event


def test_the_ledger_transfers_pages_follows_and_proves(url: str, place: str) -> None:
    for name in ("ada", "bo"):
        assert ask(f"{url}/accounts", name=name, email=f"{name}@example.org", cents=10)[0] == 201
    for name, email, field in (("ada", "new", "name"), ("eve", "bo@example.org", "email")):
        status, refusal = ask(f"{url}/accounts", name=name, email=email, cents=0)
        assert (status, refusal["field"]) == (409, field)
    assert ask(f"{url}/accounts", name="eve", email="e" * 2000, cents=0)[0] == 422

    def pay(id: str, cents: int, payee: str = "bo") -> tuple[int, Any]:
        return ask(f"{url}/transfers", id=id, payer="ada", payee=payee, cents=cents)

    with urlopen(f"{url}/feed", timeout=TIMEOUT) as feed:
        made = [pay(f"t-{n}", n)[1] for n in (1, 2, 3)]
        first = next_event(feed)
    assert json.loads(first["data"]) == made[0]
    by_header = Request(f"{url}/feed", headers={"Last-Event-ID": first["id"]})
    for resumed in (by_header, Request(f"{url}/feed?after={quote(first['id'])}")):
        with urlopen(resumed, timeout=TIMEOUT) as feed:
            assert json.loads(next_event(feed)["data"]) == made[1]
    assert ask(f"{url}/feed?after=yesterday")[0] == 422

    assert pay("t-3", 3) == (201, made[2])
    assert pay("t-3", 1)[0] == 409
    assert pay("t-4", 5)[0] == 422
    assert pay("t-4", 1, payee="eve")[0] == 404
    assert [ask(f"{url}/accounts/{name}")[1]["cents"] for name in ("ada", "bo")] == [4, 16]
    assert ask(f"{url}/transfers?page=2&size=2")[1] == {"total": 3, "transfers": made[:1]}

    with urlopen(f"{url}/transfers/{made[0]['key']}/receipt", timeout=TIMEOUT) as response:
        receipt = response.read()
    with blockdb.connect(place) if "://" in place else blockdb.open(place, shared=True) as db:
        verifier_key = db.verifier_key()
    assert blockdb.check(receipt, verifier_key=verifier_key).record["cents"] == 1


def test_the_guide_shows_the_code_of_the_application() -> None:
    guide = (CHECKOUT / "docs/guides/python.md").read_text(encoding="utf-8")
    section = guide.split("\n## An application\n")[1].split("\n## ")[0]
    excerpts = re.findall(r"^```python\n(.*?)^```", section, re.M | re.S)
    assert excerpts
    application = re.sub(r"(?m)^ +", "", APPLICATION.read_text(encoding="utf-8"))
    for excerpt in excerpts:
        assert re.sub(r"(?m)^ +", "", excerpt) in application

"""The example that records the tool calls of an MCP server, with the client of the package mcp."""

import asyncio
import base64
import re
import runpy
import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import pytest
from conftest import CHECKOUT, command
from feed_items import records_in
from waiting import (
    TIMEOUT,
    wait_until_async,
)

import blockdb

pytestmark = pytest.mark.skipif(not find_spec("mcp"), reason="the package mcp is not installed")
EXAMPLE = CHECKOUT / "python/examples/mcp_receipts.py"


class Shop:
    """The server of the example, with a second tool that reports what is recorded when it runs."""

    def __init__(self, db: blockdb.Database) -> None:
        self.db, self.server = db, runpy.run_path(str(EXAMPLE))["shop"](db)
        self.seen: list[list[str]] = []

        async def look(order: str, hangs: bool = False) -> str:
            self.seen.append([it["event"] for it in self.records()])
            if hangs:
                await asyncio.Event().wait()
            return order

        self.server.add_tool(look)

    def records(self) -> list[blockdb.Record]:
        return records_in(self.db["tool_calls"].changes())

    def call(self, tool: str, arguments: dict[str, Any]) -> dict[str, Any]:
        """Calls a tool, and returns the document that its receipt proves."""
        from mcp import Client, MCPError

        async def call() -> Any:
            async with Client(self.server) as client:
                try:
                    return (await client.call_tool(tool, arguments)).meta
                except MCPError as error:
                    return error.data

        receipt = base64.b64decode(asyncio.run(call())["blockdb/receipt"])
        outcome = blockdb.check(receipt, verifier_key=self.db.verifier_key()).record
        attempt = self.db["tool_calls"][outcome["attempt"]]
        assert (attempt["tool"], attempt["arguments"]) == (tool, outcome["arguments"])
        return dict(outcome)


@pytest.fixture
def shop(db: blockdb.Database) -> Shop:
    return Shop(db)


def test_the_example_of_the_guide_runs_as_printed(folder: Path) -> None:
    text = (CHECKOUT / "docs/guides/agents.md").read_text(encoding="utf-8")
    [program] = re.findall(r"^```python\n(.*?)^```", text, re.M | re.S)
    shutil.copy(EXAMPLE, folder)

    def run(*words: str) -> str:
        return subprocess.check_output(words, cwd=folder, text=True, timeout=TIMEOUT)

    assert program.endswith(f"# {run(sys.executable, '-c', program)}")
    commands = re.findall(r"^\$ blockdb (.*)", text, re.M)
    found, groups = (run(str(command()), *it.replace("'", "").split()) for it in commands)
    assert "refunded 1200 cents" in found and "succeeded" in groups


def test_the_attempt_is_recorded_before_the_tool_runs(shop: Shop) -> None:
    outcome = shop.call("look", {"order": "o-1"})
    assert (outcome["status"], outcome["result"]["content"][0]["text"]) == ("succeeded", "o-1")
    assert shop.seen == [["attempt"]]


def test_calls_that_fail_have_receipts_whatever_their_arguments(shop: Shop) -> None:
    outcome = shop.call("refund", {"order": "o-1", "cents": 10**20, "$timestamp": {"$binary": 1}})
    expected = {"order": "o-1", "cents": str(10**20), "_$timestamp": {"_$binary": 1}}
    assert (outcome["status"], outcome["arguments"]) == ("failed", expected)
    assert shop.call("refund", {})["status"] == shop.call("missing", {})["status"] == "failed"
    assert shop.db["tool_calls"].count({"arguments.order": "o-1"}) == 2


@pytest.mark.parametrize(("count", "length"), [(1, 17_000_000), (70_000, 1)])
def test_filler_hides_no_argument_and_its_call_does_not_run(
    shop: Shop, count: int, length: int
) -> None:
    filler = {f"a{number}": "x" * length for number in range(count)}
    outcome = shop.call("look", {**filler, "order": "o-1"})
    assert (outcome["status"], outcome["truncated"]) == ("rejected", True)
    assert outcome["arguments"]["order"] == "o-1" and not shop.seen


def test_a_cancelled_call_has_an_outcome(shop: Shop) -> None:
    from mcp import Client

    async def cancel() -> None:
        async with Client(shop.server) as client:
            call = asyncio.create_task(client.call_tool("look", {"order": "o", "hangs": True}))
            await wait_until_async("the tool runs", lambda: shop.seen)
            call.cancel()
            await wait_until_async("the outcome is stored", lambda: len(shop.records()) >= 2)

    asyncio.run(asyncio.wait_for(cancel(), TIMEOUT))
    assert shop.records()[1]["status"] == "cancelled"


def test_a_tool_does_not_run_if_its_attempt_cannot_be_stored(shop: Shop) -> None:
    from mcp import Client, MCPError

    async def call() -> None:
        async with Client(shop.server) as client:
            with pytest.raises(MCPError):
                await client.call_tool("look", {"order": "o-1"})

    shop.db.drop_collection("tool_calls")
    asyncio.run(call())
    assert not shop.seen

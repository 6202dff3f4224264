"""An MCP server that records each tool call, and returns a receipt for it.

    python mcp_receipts.py ./data

A call makes two records in the collection `tool_calls`. The attempt is durable before the tool
runs. The outcome repeats its fields and adds the result. The receipt of the outcome is in `_meta`
of the result, or in `data` of a protocol error. To use this in another server, copy `Recorder`.
"""

import base64
import sys
from datetime import UTC, datetime
from typing import Any

import anyio
from mcp import MCPError
from mcp.server import MCPServer
from mcp.server.context import CallNext, HandlerResult, ServerRequestContext
from mcp.server.mcpserver.exceptions import ToolError
from mcp.types import INTERNAL_ERROR, INVALID_PARAMS
from pydantic import BaseModel, ValidationError

import blockdb
from blockdb.logging import to_document

RECEIPT = "blockdb/receipt"


class Recorder:
    """Middleware that records the tool calls of `server` in `calls`."""

    def __init__(self, server: MCPServer, calls: blockdb.Collection) -> None:
        self.server = server
        self.calls = calls

    async def __call__(self, ctx: ServerRequestContext[Any], call_next: CallNext) -> HandlerResult:
        if ctx.method != "tools/call":
            return await call_next(ctx)

        # If the attempt cannot be stored, the error ends the request, and the tool does not run.
        call = to_document(await self.describe(ctx))
        attempt = await self.record({**call, "event": "attempt"})
        outcome = {**call, "event": "outcome", "attempt": attempt}

        try:
            if "truncated" in call:
                # Otherwise filler could push the real content of an argument out of the record.
                raise MCPError(INVALID_PARAMS, "the arguments exceed 4 MiB; send smaller ones")
            result = as_fields(await call_next(ctx))
        except anyio.get_cancelled_exc_class():
            await self.record({**outcome, "status": "cancelled"})
            raise
        except Exception as error:
            receipt = await self.finish(outcome, "rejected", {"error": error})
            raise with_receipt(error, receipt) from error
        status = "failed" if result.get("isError") else "succeeded"
        if result.get("resultType") == "input_required":
            status = "needs_input"
        receipt = await self.finish(outcome, status, {"result": result})
        return {**result, "_meta": {**result.get("_meta", {}), RECEIPT: receipt}}

    async def describe(self, ctx: ServerRequestContext[Any]) -> dict[str, Any]:
        """Returns the call as the model has sent it, before any validation."""
        params = ctx.params or {}
        name, arguments = params.get("name"), params.get("arguments")
        if isinstance(arguments, dict):
            # Of too many arguments, `to_document` keeps the first. These must be the tool's own.
            for tool in await self.server.list_tools():
                if tool.name == name:
                    own = tool.input_schema.get("properties", {})
                    arguments = {it: arguments[it] for it in own if it in arguments} | arguments
        return {"tool": name, "arguments": arguments, "request": ctx.request_id}

    async def record(self, document: dict[str, Any]) -> str:
        """Stores a record, also if the client cancels its request. Returns the key."""
        document = {**document, "time": datetime.now(UTC)}
        with anyio.CancelScope(shield=True):
            record = await anyio.to_thread.run_sync(lambda: self.calls.insert(document))
        return record.key

    async def finish(self, outcome: dict[str, Any], status: str, answer: dict[str, Any]) -> str:
        """Stores the outcome. Returns its receipt in base64."""
        key = await self.record({**outcome, "status": status, **to_document(answer)})
        return base64.b64encode(await anyio.to_thread.run_sync(self.calls.prove, key)).decode()


def as_fields(result: HandlerResult) -> dict[str, Any]:
    if isinstance(result, BaseModel):
        return result.model_dump(mode="json", by_alias=True, exclude_none=True)
    return result or {}


def with_receipt(error: Exception, receipt: str) -> MCPError:
    """Returns the error for the client. The text of an unexpected one stays in the record."""
    if isinstance(error, MCPError):
        data = error.data if isinstance(error.data, dict) else {"detail": error.data}
        return MCPError(error.code, error.message, {**data, RECEIPT: receipt})
    if isinstance(error, ValidationError):
        return MCPError(INVALID_PARAMS, "Invalid request parameters", {RECEIPT: receipt})
    return MCPError(INTERNAL_ERROR, "Internal server error", {RECEIPT: receipt})


def shop(db: blockdb.Database) -> MCPServer:
    """A server with one made-up tool."""
    server = MCPServer("shop")
    calls = db.create_collection("tool_calls", if_not_exists=True)
    server.middleware.append(Recorder(server, calls))

    @server.tool()
    def refund(order: str, cents: int) -> str:
        """Refunds up to 10,000 cents of an order."""
        if not 0 < cents <= 10_000:
            raise ToolError(f"cents must be from 1 to 10000, got {cents}")
        return f"refunded {cents} cents of {order}"

    return server


if __name__ == "__main__":
    with blockdb.open(sys.argv[1], shared=True) as database:
        shop(database).run()

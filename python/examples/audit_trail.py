"""The settings of a web service, with an audit trail that can be proven.

    python audit_trail.py ./audit-data

| request | does |
|---|---|
| PUT /settings/NAME | changes a setting to the JSON value sent; the header X-User says who |
| GET /settings/NAME | the value now |
| GET /settings/NAME/history | every change, oldest first: value, who, when |
| GET /settings/NAME/receipt | the proof of the newest change, for `blockdb.check` |

The auditor gets the line that is printed at the start, once and by a way that he trusts. From then
on he needs neither this program nor its files to know that a change was recorded, and that none
was rewritten.
"""

import json
import sys
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import unquote

import blockdb


class Settings(ThreadingHTTPServer):
    """The service: a thread for each request, and one database for all."""

    def __init__(self, address: tuple[str, int], db: blockdb.Database) -> None:
        super().__init__(address, Request)
        self.changes = db.create_collection("settings", revisions=True, if_not_exists=True)


class Request(BaseHTTPRequestHandler):
    """One request."""

    server: Settings

    def do_PUT(self) -> None:
        name, _ = self.names()
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        change = {"value": json.loads(body), "user": self.headers.get("X-User", "unknown")}
        record = self.server.changes.put(name, change)
        self.answer({"revision": record.revision}, HTTPStatus.CREATED)

    def do_GET(self) -> None:
        name, what = self.names()
        try:
            newest = self.server.changes[name]
            if what == "receipt":
                self.send(self.server.changes.prove(name), "application/cbor")
            elif what == "history":
                history = self.server.changes.history(name)
                self.answer([{**each.document, "at": f"{each.timestamp}"} for each in history])
            else:
                self.answer(newest.document["value"])
        except blockdb.NotFound as error:
            self.answer({"error": error.detail}, HTTPStatus.NOT_FOUND)

    def names(self) -> tuple[str, str]:
        """The setting, and what is asked of it."""
        _, _, name, what = f"{self.path}///".split("/")[:4]
        return unquote(name), what

    def answer(self, value: Any, status: HTTPStatus = HTTPStatus.OK) -> None:
        self.send(json.dumps(value).encode(), "application/json", status)

    def send(self, body: bytes, kind: str, status: HTTPStatus = HTTPStatus.OK) -> None:
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def main() -> None:
    with blockdb.open(sys.argv[1]) as db, Settings(("127.0.0.1", 8080), db) as service:
        print(f"for the auditor:\n{db.verifier_key()}", flush=True)
        service.serve_forever()


if __name__ == "__main__":
    main()

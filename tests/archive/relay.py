"""Passes requests on to the S3 server, and notes them."""

import http.client
import threading
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote

from servers import BUCKET


@dataclass
class Request:
    """A request that has succeeded."""

    method: str
    path: str
    sent_bytes: int
    copied: str | None
    """The bucket and the name of the object that the server has copied."""


class Relay(ThreadingHTTPServer):
    """Listens on a free port until the run ends."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.requests: list[Request] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    """Handles one connection."""

    protocol_version = "HTTP/1.1"
    server: Relay

    def handle(self) -> None:
        """Closes the connection if one of the two sides was killed."""
        try:
            super().handle()
        except OSError, http.client.HTTPException:
            self.close_connection = True

    def pass_on(self) -> None:
        """Keeps all headers, because they are signed."""
        length = int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length)
        if len(body) < length:
            raise ConnectionAbortedError
        connection = http.client.HTTPConnection("127.0.0.1", BUCKET, timeout=120)
        try:
            connection.request(self.command, self.path, body or None, dict(self.headers))
            answer = connection.getresponse()
            content = answer.read()
        finally:
            connection.close()
        if answer.status < 300:
            source = self.headers.get("x-amz-copy-source")
            copied = unquote(source).lstrip("/") if source else None
            self.server.requests.append(Request(self.command, self.path, length, copied))

        self.send_response_only(answer.status)
        for name, value in answer.getheaders():
            if name.lower() == "transfer-encoding":
                self.send_header("Content-Length", str(len(content)))
            else:
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = pass_on

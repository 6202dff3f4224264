"""HTTP, gRPC and the console through nginx."""

import http.client
import json
import os
import socket
import ssl
import subprocess
from pathlib import Path
from queue import SimpleQueue
from types import ModuleType
from typing import Any, BinaryIO
from urllib.parse import quote

import grpc
import pytest
import requests
from conftest import KEYS
from ports import reserve_port
from proxied import Proxied, listening, start
from waiting import TIMEOUT

LINES = {"Content-Type": "application/x-ndjson"}


def fill(proxied: Proxied, name: str, megabytes: int) -> str:
    """Creates a collection with ten records per megabyte, and returns its path."""
    session = proxied.session()
    session.post(f"{proxied.url}/v1/collections", json={"name": name}).raise_for_status()
    line = json.dumps({"document": {"text": "x" * 100_000}}) + "\n"
    path = f"/v1/collections/{name}"
    result = session.post(f"{proxied.url}{path}/import", line * 10 * megabytes, headers=LINES)
    assert result.json()["inserted"] == 10 * megabytes
    return path


def test_a_long_response_arrives_whole(proxied: Proxied) -> None:
    path = fill(proxied, "whole", megabytes=8)
    for url in proxied.url, *proxied.urls_with_defaults:
        plain = {"Accept-Encoding": "identity"}
        lines = proxied.session().get(f"{url}{path}/records.ndjson", headers=plain)
        assert lines.content.count(b"\n") == 80


def test_a_response_fails_if_the_server_is_killed(command: str, tmp_path: Path) -> None:
    with start(command, tmp_path) as proxied:
        path = fill(proxied, "cut", megabytes=0)
        session = proxied.session()
        session.headers["Accept-Encoding"] = "identity"
        session.post(
            f"{proxied.url}{path}/records", json={"key": "k", "document": {"text": "x" * 10**6}}
        )
        # These are 100 MB, which no buffer on the way can hold.
        responses = [
            session.get(f"{url}{path}/records.ndjson", params={"key": ["k"] * 100}, stream=True)
            for url in (proxied.url, *proxied.urls_with_defaults)
        ]
        proxied.server.kill()
        for response in responses:
            assert response.status_code == 200
            with pytest.raises(requests.exceptions.ChunkedEncodingError):
                list(response.iter_content(1 << 20))


def test_without_tls_only_a_cut_response_of_http_1_0_is_reset(command: str, tmp_path: Path) -> None:
    port = reserve_port()
    url = f"http://127.0.0.1:{port}/v1/collections"
    serve = [command, "--db", str(tmp_path / "data"), "serve", "--listen", f"127.0.0.1:{port}"]

    def begin(count: int) -> BinaryIO:
        with socket.create_connection(("127.0.0.1", port)) as client:
            path = "/v1/collections/cut/records.ndjson?" + "key=k&" * count
            client.sendall(f"GET {path} HTTP/1.0\r\n\r\n".encode())
            response = client.makefile("rb")
        assert b" 200 " in response.readline()
        return response

    with listening(port, *serve) as server:
        requests.post(url, json={"name": "cut"})
        requests.post(f"{url}/cut/records", json={"key": "k", "document": {"text": "x" * 10**6}})
        with begin(10) as whole, begin(500) as cut:
            assert whole.read().count(b'"}}\n') == 10
            server.kill()
            with pytest.raises(ConnectionResetError):
                cut.read()


def test_keys_pass_unchanged(proxied: Proxied) -> None:
    records = proxied.url + fill(proxied, "keys", megabytes=0) + "/records"
    session = proxied.session()
    for key in KEYS:
        session.post(records, json={"key": key, "document": {}}).raise_for_status()
        assert session.get(f"{records}/{quote(key, safe='')}").json()["key"] == key


def test_the_console_works_under_the_public_name(proxied: Proxied) -> None:
    find = proxied.url + fill(proxied, "console", megabytes=0) + "/find"
    session = proxied.session()
    session.headers["Host"] = "db.example.com"
    assert "/console/console.js" in session.get(f"{proxied.url}/console").text
    assert session.get(f"{proxied.url}/console/console.js").status_code == 200
    for origin, status in ("https://db.example.com", 200), ("https://other.example.com", 403):
        assert session.post(find, json={}, headers={"Origin": origin}).status_code == status


def address_in_audit_log(proxied: Proxied, collection: str) -> str:
    token = (proxied.folder / "auditor/auditor.token").read_text().strip()
    lines = proxied.session(token).get(f"{proxied.url}/v1/collections/_audit/changes.ndjson")
    line = next(line for line in lines.text.splitlines() if f'"{collection}"' in line)
    return str(json.loads(line)["document"]["from"])


def test_only_the_proxy_sets_the_address_in_the_audit_log(proxied: Proxied) -> None:
    context = ssl.create_default_context(cafile=proxied.authority)
    headers = {
        "Authorization": f"Bearer {proxied.token}",
        "Content-Type": "application/json",
        "X-Forwarded-For": "192.0.2.66",
    }
    for name, url, expected in (
        ("by-proxy", proxied.url, "127.0.0.7, forwarded by 127.0.0.1"),
        ("direct", proxied.url_of_server, "127.0.0.7"),
    ):
        address = url.removeprefix("https://")
        client = http.client.HTTPSConnection(
            address, context=context, source_address=("127.0.0.7", 0)
        )
        client.request("POST", "/v1/collections", json.dumps({"name": name}), headers)
        assert client.getresponse().status == 201
        client.close()
        assert address_in_audit_log(proxied, name) == expected


def test_the_command_works_through_the_proxy(
    proxied: Proxied, command: str, tmp_path: Path
) -> None:
    variables = {**os.environ, "BLOCKDB_TOKEN": proxied.token, "BLOCKDB_CA": str(proxied.authority)}

    def run(*arguments: str | Path) -> str:
        words = [command, "--db", proxied.url, *arguments]
        return subprocess.check_output(words, env=variables, text=True)

    file = tmp_path / "lines.jsonl"
    file.write_text((json.dumps({"text": "x" * 1000}) + "\n") * 3000)
    run("create", "by-command")
    run("import", "by-command", file)
    assert run("export", "by-command").count("\n") == 3000
    assert address_in_audit_log(proxied, "by-command") == "127.0.0.1, forwarded by 127.0.0.1"


def test_an_import_does_not_confirm_a_guess_of_a_token_that_may_not_read(proxied: Proxied) -> None:
    url = proxied.url + fill(proxied, "secret", megabytes=0) + "/import"
    role = {"grants": [{"may": ["write"]}]}
    proxied.administrator().put(f"{proxied.url}/v1/access/roles/blind", json=role)
    session = proxied.session(proxied.new_token("blind", "blind"))
    first, right, wrong = (
        session.post(url, json.dumps({"key": "k", "document": {"pin": pin}}), headers=LINES).json()
        for pin in (1, 1, 2)
    )
    assert first["inserted"] == 1
    assert right == wrong
    assert "on_error=skip" in right["detail"]


def test_an_import_gets_its_header_before_it_sends_items(proxied: Proxied, v1: ModuleType) -> None:
    fill(proxied, "waiting", megabytes=0)
    messages: SimpleQueue[Any] = SimpleQueue()
    messages.put(v1.InsertManyRequest(options={"collection": "waiting"}).SerializeToString())
    security = grpc.ssl_channel_credentials(proxied.authority.read_bytes())
    token = [("authorization", f"Bearer {proxied.token}")]
    with grpc.secure_channel(proxied.url.removeprefix("https://"), security) as channel:
        insert_many = channel.stream_stream("/blockdb.v1.BlockDB/InsertMany")
        responses = insert_many(iter(messages.get, None), metadata=token, timeout=TIMEOUT)
        responses.initial_metadata()
        messages.put(None)
        assert v1.InsertManyResponse.FromString(list(responses)[-1]).done

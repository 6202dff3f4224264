"""Python's `requests` with default settings."""

import gzip
import http.client
import json
import socket
import uuid
from collections.abc import Iterator
from urllib.parse import quote

import pytest
import requests
from conftest import KEYS
from waiting import TIMEOUT


@pytest.fixture
def session() -> Iterator[requests.Session]:
    with requests.Session() as session:
        yield session


@pytest.fixture
def records(url: str, collection: str) -> str:
    return f"{url}/v1/collections/{collection}/records"


def test_any_text_can_be_a_key(session: requests.Session, records: str) -> None:
    for number, key in enumerate(KEYS):
        address = f"{records}/{quote(key, safe='')}"
        assert session.put(address, json={"number": number}).status_code == 201
        found = session.get(address).json()
        assert (found["key"], found["document"]) == (key, {"number": number})
        assert [r["key"] for r in session.get(f"{address}/history").json()["records"]] == [key]
    assert {r["key"] for r in session.get(records).json()["records"]} == set(KEYS)


def test_keys_that_an_address_cannot_contain_are_found(
    session: requests.Session, records: str
) -> None:
    for key in [".", ".."]:
        made = session.post(records, json={"key": key, "document": {}})
        query = {"filter": {"$key": key}}
        found = session.post(records.replace("/records", "/find"), json=query)
        assert found.json()["records"] == [made.json()]


def test_values_come_back_as_they_were_sent(session: requests.Session, records: str) -> None:
    document = {
        "integers": [0, -(2**63), 2**63 - 1],
        "floats": [0.1, -1e300, 5e-324],
        "text": 'Zoë "鍵" \u2028 \x00 🔑',
        "others": [None, True, {}, []],
        "": {"$binary": "AAH/"},
    }
    made = session.post(records, json={"key": "a", "document": document})
    assert (made.status_code, made.json()["document"]) == (201, document)
    # The header Location leads to the record.
    assert session.get(requests.compat.urljoin(records, made.headers["Location"])).json() == (
        made.json()
    )


def test_large_answers_arrive_complete_in_pages_lines_and_compressed(
    session: requests.Session, records: str
) -> None:
    documents = [{"n": n, "text": f"{n} Zoë 鍵 " * 300} for n in range(1200)]
    lines = (json.dumps({"document": document}).encode() + b"\n" for document in documents)
    # A generator as a body is sent in chunks, without a length.
    lines_type = {"Content-Type": "application/x-ndjson"}
    sent = session.post(records.removesuffix("records") + "import", data=lines, headers=lines_type)
    assert (sent.status_code, sent.json()["inserted"]) == (200, 1200)

    parameters: dict[str, str | int] = {"limit": 1000}
    pages = []
    while True:
        page = session.get(records, params=parameters)
        assert page.headers["Content-Encoding"] == "zstd"
        assert len(page.content) <= 4 << 20
        pages += [record["document"] for record in page.json()["records"]]
        if page.json()["next_cursor"] is None:
            break
        parameters["cursor"] = page.json()["next_cursor"]
    assert pages == documents

    for encoding in ["zstd", "gzip", "identity"]:
        headers = {"Accept": "application/x-ndjson", "Accept-Encoding": encoding}
        with session.get(records, headers=headers, stream=True) as answer:
            assert answer.headers.get("Content-Encoding", "identity") == encoding
            assert [json.loads(line)["document"] for line in answer.iter_lines()] == documents


def test_a_compressed_body_is_stored_as_the_plain_one(
    session: requests.Session, records: str
) -> None:
    body = gzip.compress(b'{"text": "' + b"a" * 100_000 + b'"}')
    headers = {"Content-Type": "application/json", "Content-Encoding": "gzip"}
    assert session.put(f"{records}/a", data=body, headers=headers).status_code == 201
    assert session.get(f"{records}/a").json()["document"] == {"text": "a" * 100_000}


def test_an_error_is_a_problem_document(session: requests.Session, url: str, records: str) -> None:
    answer = session.get(f"{records}/absent")
    assert answer.headers["Content-Type"] == "application/problem+json"
    problem = answer.json()
    assert (problem["status"], problem["code"]) == (404, "not_found")
    assert "absent" in problem["detail"] and problem["retryable"] is False
    with pytest.raises(requests.HTTPError, match="404 Client Error"):
        answer.raise_for_status()

    schema = {"properties": {"age": {"type": "integer"}}, "required": ["name"]}
    session.put(records.replace("/records", "/schema"), json=schema).raise_for_status()
    problem = session.put(f"{records}/a", json={"age": "ten"}).json()
    assert (problem["status"], problem["code"]) == (422, "schema_violation")
    assert {(error["path"], error["rule"]) for error in problem["errors"]} == {
        ("age", "type"),
        ("name", "required"),
    }
    assert session.get(records).json()["records"] == []


def test_entity_tags_guard_writes_and_save_answers(session: requests.Session, records: str) -> None:
    address = f"{records}/a"
    session.put(address, json={"cents": 1}).raise_for_status()
    tag = session.get(address).headers["ETag"]
    unchanged = session.get(address, headers={"If-None-Match": tag})
    assert (unchanged.status_code, unchanged.content) == (304, b"")

    guarded = {"If-Match": tag}
    assert session.put(address, json={"cents": 2}, headers=guarded).json()["revision"] == 2
    late = session.put(address, json={"cents": 3}, headers=guarded)
    assert (late.status_code, late.json()["code"]) == (412, "precondition_failed")
    exists = session.put(address, json={"cents": 4}, headers={"If-None-Match": "*"})
    assert exists.status_code in (409, 412)
    changed = session.get(address, headers={"If-None-Match": tag})
    assert (changed.status_code, changed.json()["document"]) == (200, {"cents": 2})


def test_a_repeated_request_is_carried_out_once(session: requests.Session, records: str) -> None:
    named = {"Idempotency-Key": f"order {uuid.uuid4()}"}
    first, second = (
        session.post(records, json={"document": {"cents": 5}}, headers=named) for _ in range(2)
    )
    assert first.status_code == second.status_code == 201
    assert first.json() == second.json()
    other = session.post(records, json={"document": {"cents": 6}}, headers=named)
    assert other.status_code == 422
    assert session.get(records).json()["records"] == [first.json()]


# `requests` usually notices a closed connection before it sends the next request, but not always.
def test_a_refusal_before_the_body_announces_that_the_connection_closes(url: str) -> None:
    host, port = url.removeprefix("http://").split(":")
    with socket.create_connection((host, int(port)), timeout=TIMEOUT) as connection:
        head = b"POST /v1/absent HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2\r\n\r\n"
        connection.sendall(head)  # the body never comes
        answer = http.client.HTTPResponse(connection)
        answer.begin()
        assert (answer.status, answer.getheader("connection")) == (404, "close")

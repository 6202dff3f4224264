"""Input is obeyed or refused, never ignored.

Each test takes a valid request, and changes one field at a time. The outcome must change too. The
fields come from the protocol and the OpenAPI document, so a new field is tried without a new test.
"""

import json
import re
import uuid
from collections.abc import Iterator
from itertools import islice
from types import ModuleType
from typing import Any

import grpc
import pytest
import requests
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.json_format import MessageToJson, Parse
from waiting import TIMEOUT

Json = dict[str, Any]

# `$C` is a new collection, and `$T` is an open transaction.
NAMED = {"collection": "$C"}
KEYED = {**NAMED, "key": "a"}
WITHIN = {"transaction": "$T"}
EMPTY = {"json": "{}"}
ITEM = {"key": "new", "document": EMPTY}
INSERT = {**NAMED, "item": ITEM}
PUT = {**KEYED, "document": EMPTY}
RANGE = {**NAMED, "lower": {"key": "YQ=="}, "upper": {"key": "Yw=="}}
QUERY = {**NAMED, "filter": {"json": '{"n": {"$gt": 0}}'}}
LIST = {"operations": json.dumps([{"op": "put", **KEYED, "document": {}}])}
INDEX = {"name": "by_m", "fields": ["m"]}

# Valid requests for each method whose request has more fields than `collection`.
REQUESTS: dict[str, list[Json]] = {
    "CreateCollection": [{"collection": "$C.new", "indexes": [INDEX]}],
    "ListCollections": [{"prefix": "$C"}],
    "ConfigureCollection": [{**NAMED, "changes": {"json": '{"description": "d"}'}}],
    "DropCollection": [NAMED],
    "SetSchema": [{**NAMED, "schema": {"json": '{"type": "object"}'}}],
    "CreateIndex": [{**NAMED, "index": "by_n", "fields": ["n"]}],
    "DropIndex": [{**NAMED, "index": "by_m"}],
    "Insert": [INSERT, {**INSERT, **WITHIN}],
    "InsertEach": [{"inserts": [{**INSERT, "request": {"lane": "$L", "number": 5}}]}],
    "Put": [PUT, {**PUT, **WITHIN}],
    "InsertMany": [{"options": NAMED, "items": [ITEM, {**ITEM, "key": "newer"}]}],
    "Get": [KEYED, {**KEYED, **WITHIN}],
    "GetEach": [{"gets": [KEYED]}],
    "GetMany": [{**NAMED, "keys": ["a"]}],
    "History": [KEYED],
    "Scan": [RANGE, {**RANGE, **WITHIN}],
    "Find": [QUERY, {**QUERY, **WITHIN}],
    "FindPage": [{"query": QUERY, "limit": 9}],
    "Explain": [QUERY],
    "Count": [QUERY, {**QUERY, **WITHIN}],
    "Changes": [NAMED],
    "Feed": [
        {"prefix": "$C"},
        {"prefix": "$C", "follow": True, "cursor": "1970-01-01T00:00:00Z"},
        {**NAMED, "follow": True, "after": {"seq": 0}},
    ],
    "Transact": [LIST],
    "TransactInParts": [LIST],
    "Begin": [{}],
    "Commit": [WITHIN],
    "CommitInParts": [WITHIN],
    "FindCommit": [{"name": {"lane": "$L"}}],
    "Rollback": [WITHIN],
    "TransactionOutcome": [WITHIN],
    "Block": [NAMED],
    "Checkpoint": [NAMED],
    "Prove": [KEYED],
    "ProveEach": [{"proofs": [KEYED]}],
    "ProveRange": [NAMED],
    "Consistency": [{**NAMED, "from_size": 2, "to_size": 3}],
    "Verify": [NAMED],
    "Perform": [{"operation": "collection.indexes", "arguments": {"json": json.dumps(NAMED)}}],
}

# These need a folder, tokens or a cluster. The Rust tests of the server and the command call them.
NEED_OTHER_SERVERS = {"Backup", "ManageAccess", "PerformOnNode"}

# Patterns of the fields that do not change the outcome here, with the reason.
WITHOUT_EFFECT = {
    r".* in_parts": "it only divides responses above 4 MiB",
    r".*(background|pause|lock_timeout_ms)": "it only decides how long a call waits",
    r"Begin ends_with_connection": "it only decides what happens after the connection has closed",
    r"Get in a transaction for_update": "only another transaction notices the lock",
    r"(Explain|.* in a transaction) count_left_out": "these calls have no warnings",
    r"Explain (fields|skip)": "the query reads the same records",
    r"FindPage query.limit": "the limit of the page replaces it, and the packages send both",
    r"Commit.* request.*": "the id of the transaction identifies a repeated commit",
    r"(InsertEach inserts.request|FindCommit name).number": "any number is valid on a new lane",
    r".*keep_seconds": "it only decides when a result is forgotten",
}

# Values for fields on which the usual value of their type has no effect.
VALUES = {"timeout_ms": 0, "time_us": 2**60, "sort": "", "fields": ""}


def new_collection(url: str) -> str:
    """Creates a collection in which `a` has two revisions, and `c` has a value of another type."""
    name = f"c-{uuid.uuid4()}"
    settings = {"name": name, "revisions": True, "seal_interval_ms": 3_600_000}
    requests.post(f"{url}/v1/collections", json=settings).raise_for_status()
    puts = [
        [{"op": "put", "collection": name, "key": key, "document": {"n": n}} for key, n in batch]
        for batch in ([("a", 1)], [("b", 2), ("c", "text"), ("a", 3)])
    ]
    for operations in puts:
        requests.post(f"{url}/v1/transactions", json=operations).raise_for_status()
    return name


def comparable(text: str) -> str:
    """Replaces the parts that differ between two equal calls: ids, times, hashes and cursors."""
    text = re.sub(r'"receipt": "(.*)"', lambda found: f"receipt {len(found[1]) // 40}", text)
    text = re.sub(r'\w*(bytes|second|_ms)\w*\\?": ?[\d.e-]+', "*", text)
    return re.sub(r"\d{4}-\d\d-\d\dT[\d:.]+Z|[\w+/=-]{22,}|\d{16}", "*", text)


def paths_of(message: Any) -> Iterator[list[Any]]:
    """The scalar fields of a message type, each after the fields that contain it."""
    for field in message.fields:
        for rest in paths_of(field.message_type) if field.message_type else [[]]:
            yield [field, *rest]


def change(message: Any, path: list[Any]) -> None:
    *parents, field = path
    for parent in parents:
        message = getattr(message, parent.name)
        message = message[0] if parent.is_repeated else message
    usual = {
        FieldDescriptor.TYPE_BOOL: not getattr(message, field.name),
        FieldDescriptor.TYPE_STRING: "other!",
        FieldDescriptor.TYPE_BYTES: b"b",
    }
    value = VALUES.get(field.name, usual.get(field.type, 1))
    if field.name == "time_us" and parents[-1].name != "after":
        value = 1
    if field.is_repeated:
        getattr(message, field.name).append(value)
    else:
        setattr(message, field.name, value)


def call(blockdb: Any, method: Any, request: Any) -> str:
    """The responses or the error of a call, as text."""
    send = getattr(blockdb, method.name)
    try:
        response = send(iter([request]) if method.client_streaming else request, timeout=TIMEOUT)
        count = None
        if getattr(request, "follow", False):
            # If a feed without an end has stored events, they are in its second message.
            is_past = request.HasField("cursor") or request.after.HasField("seq")
            count = 2 if is_past and request.prefix != "other!" else 1
        responses = islice(response, count) if method.server_streaming else [response]
        return "".join(MessageToJson(it) for it in responses if not getattr(it, "total", 0))
    except grpc.RpcError as error:
        return f"refused: {error.details()}"


def test_each_method_has_a_request(v1: ModuleType) -> None:
    methods = v1.DESCRIPTOR.services_by_name["BlockDB"].methods
    names = {it.name for it in methods if it.input_type.name not in ("Empty", "CollectionRequest")}
    assert names == {*REQUESTS, *NEED_OTHER_SERVERS}


@pytest.mark.parametrize(
    ("name", "valid"), [(name, it) for name in REQUESTS for it in REQUESTS[name]]
)
def test_each_grpc_field_changes_the_outcome(
    url: str, v1: ModuleType, blockdb: Any, name: str, valid: Json
) -> None:
    method = v1.DESCRIPTOR.services_by_name["BlockDB"].methods_by_name[name]
    only_reads = re.match(
        "Get|Hist|Scan|Find|Expl|Count|Changes|Feed|List|Prove|Block|Cons|Verify", name
    )
    shared = new_collection(url) if only_reads else None
    if shared:
        blockdb.Checkpoint(v1.CheckpointRequest(collection=shared))

    def outcome(path: list[Any]) -> str:
        collection = shared or new_collection(url)
        write = {"collection": collection, "key": "z", "document": EMPTY}
        transaction = blockdb.Begin(v1.BeginRequest()).transaction
        if name.startswith("Commit"):
            blockdb.Put(v1.PutRequest(transaction=transaction, **write))
        if name == "DropIndex":
            blockdb.CreateIndex(
                v1.CreateIndexRequest(collection=collection, index="by_m", fields=["m"])
            )
        text = json.dumps(valid).replace("$C", collection).replace("$T", transaction)
        text = text.replace("$L", uuid.uuid4().hex[:21] + "A==")
        request = Parse(text, getattr(v1, method.input_type.name)())
        if path:
            change(request, path)
        # Some fields only decide what a second call does.
        seen = call(blockdb, method, request)
        seen += "" if shared else call(blockdb, method, request)
        if name == "Begin" and (begun := re.search(r'"transaction": "(.*)"', seen)):
            put = method.containing_service.methods_by_name["Put"]
            seen += call(blockdb, put, v1.PutRequest(transaction=begun[1], **write))
        ended = v1.TransactionRequest(transaction=transaction)
        seen += blockdb.TransactionOutcome(ended).state
        blockdb.Rollback(ended)
        return comparable(seen)

    usual = outcome([])
    assert not usual.startswith("refused")
    assert outcome([]) == usual
    ignored = []
    for path in paths_of(method.input_type):
        context = " in a transaction" if "transaction" in valid else ""
        label = f"{name}{context} {'.'.join(field.name for field in path)}"
        if not any(re.fullmatch(it, label) for it in WITHOUT_EFFECT) and outcome(path) == usual:
            ignored.append(label)
    assert ignored == []


@pytest.mark.parametrize("name", ["blockdb-documents", "idempotency-key", "if-match"])
def test_metadata_without_an_effect_is_refused(
    v1: ModuleType, blockdb: Any, collection: str, name: str
) -> None:
    with pytest.raises(grpc.RpcError, match=name):
        blockdb.Insert(v1.InsertRequest(collection=collection, item=ITEM), metadata=[(name, "1")])


@pytest.mark.parametrize(
    "route",
    [
        "get records",
        "get records?key=a&key=b",
        "get records.ndjson",
        "get records.ndjson?key=a&key=b",
        "get records/{key}",
        "get records/{key}/history",
        "get records/{key}/history.ndjson",
        "get records/{key}/receipt.json",
        "get changes",
        "get changes.ndjson",
        "post find",
        "post find.ndjson",
        "post count",
        "post export",
        "post aggregate",
    ],
)
def test_each_option_of_an_http_read_changes_the_outcome(url: str, route: str) -> None:
    document = requests.get(f"{url}/openapi.json").json()
    method, rest = route.split()
    path = "/v1/collections/{collection}/" + rest
    operation = document["paths"][path.split("?")[0]][method]
    address = url + path.format(collection=new_collection(url), key="a")

    def outcome(query: Json, body: Json) -> str:
        return requests.request(
            method, address, params=query, json=body if method == "post" else None
        ).text

    def value_of(schema: Json) -> Any:
        values = {"integer": 1, "boolean": True, "array": ["-n"], "string": "c"}
        return next((values[it] for it in values if it in schema.get("type", "")), {"n": 2})

    usual = outcome({}, {})
    assert "retryable" not in usual
    assert outcome({}, {}) == usual
    for parameter in operation["parameters"]:
        value = "c" if parameter["name"] == "key" else str(value_of(parameter["schema"])).lower()
        assert parameter["in"] != "query" or outcome({parameter["name"]: value}, {}) != usual, (
            parameter
        )
    if method == "post":
        schema = operation["requestBody"]["content"]["application/json"]["schema"]
        schema = document["components"]["schemas"].get(
            schema.get("$ref", "").split("/")[-1], schema
        )
        base = {"by": ["n"]} if rest == "aggregate" else {}
        for name, field in schema["properties"].items():
            assert outcome({}, {**base, name: value_of(field)}) != outcome({}, base), name

"""`grpcio` with default settings: generated stubs, server reflection and the health service."""

import json
import uuid
from collections.abc import Iterator
from types import ModuleType
from typing import Any, cast

import grpc
import pytest
from conftest import KEYS
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass
from google.rpc.error_details_pb2 import BadRequest, ErrorInfo
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)
from grpc_status import rpc_status
from requests import post
from waiting import TIMEOUT

# Requests documents as JSON. The default is CBOR.
JSON = [("blockdb-documents", "json")]


def test_any_text_can_be_a_key(v1: ModuleType, blockdb: Any, collection: str) -> None:
    for number, key in enumerate(KEYS):
        document = v1.Document(json=json.dumps({"number": number}))
        blockdb.Put(v1.PutRequest(collection=collection, key=key, document=document))
        request = v1.GetRequest(collection=collection, key=key)
        record = blockdb.Get(request, metadata=JSON).record
        assert (record.key, json.loads(record.document.json)) == (key, {"number": number})
        # {"number": number} as CBOR.
        assert blockdb.Get(request).record.document.cbor == b"\xa1\x66number" + bytes([number])


def test_large_answers_stay_below_the_limit_of_a_message(
    v1: ModuleType, blockdb: Any, collection: str
) -> None:
    keys = [f"{number:03}" for number in range(120)]
    documents = [{"key": key, "text": f"{key} Zoë 鍵 " * 3000} for key in keys]

    def requests() -> Iterator[Any]:
        yield v1.InsertManyRequest(options=v1.InsertManyOptions(collection=collection))
        for key, document in zip(keys, documents, strict=True):
            item = v1.Item(key=key, document=v1.Document(json=json.dumps(document)))
            yield v1.InsertManyRequest(items=[item])

    *_, last = blockdb.InsertMany(requests())
    assert (last.done, last.result.inserted, last.result.rejected) == (True, 120, 0)

    streamed = blockdb.Scan(v1.ScanRequest(collection=collection), metadata=JSON)
    records = [record for answer in streamed for record in answer.records]
    assert [json.loads(record.document.json) for record in records] == documents

    paged: list[Any] = []
    request = v1.FindPageRequest(query=v1.FindRequest(collection=collection), limit=1000)
    while not paged or request.cursor:
        page = blockdb.FindPage(request, metadata=JSON)
        paged += page.records
        request.cursor = page.next_cursor
    assert paged == records

    found: list[Any] = []
    cursor = None
    while len(found) < len(keys):
        rest = keys[len(found) :]
        many = v1.GetManyRequest(collection=collection, keys=rest, in_parts=True, cursor=cursor)
        part = blockdb.GetMany(many, metadata=JSON)
        found += [one.record for one in part.found]
        cursor = part.next_cursor
    assert found == records

    gets = [{"op": "get", "collection": collection, "key": key} for key in keys]
    transact = v1.TransactRequest(operations=json.dumps(gets))
    answers = blockdb.TransactInParts(transact, metadata=JSON)
    assert [one.read.record for answer in answers for one in answer.results] == records


def test_an_error_has_a_code_and_names_the_violated_rules(
    v1: ModuleType, blockdb: Any, collection: str
) -> None:
    # More violations than fit into the header in which gRPC sends errors.
    names = [f"field_{number:03}" for number in range(200)]
    schema = v1.Document(json=json.dumps({"required": names}))
    blockdb.SetSchema(v1.SetSchemaRequest(collection=collection, schema=schema))
    item = v1.Item(document=v1.Document(json="{}"))
    with pytest.raises(grpc.RpcError) as caught:
        blockdb.Insert(v1.InsertRequest(collection=collection, item=item))
    assert caught.value.code() == grpc.StatusCode.INVALID_ARGUMENT
    info, rules = ErrorInfo(), BadRequest()
    for detail in rpc_status.from_call(cast(grpc.Call, caught.value)).details:
        assert detail.Unpack(info) or detail.Unpack(rules)
    assert info.reason == "schema_violation"
    assert rules.field_violations[0].field == names[0]


def test_a_repeated_request_is_carried_out_once(
    v1: ModuleType, blockdb: Any, collection: str
) -> None:
    request = v1.InsertRequest(
        collection=collection,
        item=v1.Item(document=v1.Document(json="{}")),
        request=v1.RequestId(lane=uuid.uuid4().bytes, number=1),
    )
    assert blockdb.Insert(request) == blockdb.Insert(request)
    assert blockdb.Count(v1.CountRequest(collection=collection)).count == 1


def test_a_feed_follows_commits_until_its_deadline(
    v1: ModuleType, blockdb: Any, collection: str
) -> None:
    item = v1.Item(key="a", document=v1.Document(json="{}"))
    inserted = blockdb.Insert(v1.InsertRequest(collection=collection, item=item))
    request = v1.FeedRequest(collection=collection, after=v1.Place(seq=0), follow=True)
    patient = blockdb.Feed(request, timeout=TIMEOUT)
    assert next(event.record for answer in patient for event in answer.events) == inserted
    patient.cancel()

    feed = blockdb.Feed(request, timeout=0.5)
    records = []
    with pytest.raises(grpc.RpcError) as caught:
        for answer in feed:
            records += [event.record for event in answer.events]
    assert caught.value.code() == grpc.StatusCode.DEADLINE_EXCEEDED
    # On a busy machine, the deadline can pass before the record arrives.
    assert records in ([], [inserted])


def test_reflection_describes_the_service_well_enough_to_call_it(
    channel: grpc.Channel, collection: str
) -> None:
    database = ProtoReflectionDescriptorDatabase(channel)
    assert {"blockdb.v1.BlockDB", "grpc.health.v1.Health"} <= set(database.get_services())
    service = DescriptorPool(database).FindServiceByName("blockdb.v1.BlockDB")
    method = service.FindMethodByName("DescribeCollection")
    request, response = (GetMessageClass(m) for m in (method.input_type, method.output_type))
    describe = channel.unary_unary(
        f"/{service.full_name}/{method.name}",
        request_serializer=request.SerializeToString,
        response_deserializer=response.FromString,
    )
    assert json.loads(describe(request(collection=collection)).json)["name"] == collection


@pytest.mark.parametrize("service", ["", "blockdb.v1.BlockDB"])
def test_the_health_service_reports_that_the_server_serves(
    channel: grpc.Channel, service: str
) -> None:
    health = health_pb2_grpc.HealthStub(channel)
    answer = health.Check(health_pb2.HealthCheckRequest(service=service))
    assert answer.status == health_pb2.HealthCheckResponse.SERVING


def test_a_feed_continues_after_a_cursor_in_either_field(
    v1: ModuleType, blockdb: Any, collection: str
) -> None:
    for key in "first", "second":
        blockdb.Put(v1.PutRequest(collection=collection, key=key, document={"json": "{}"}))
    cursor = next(blockdb.Feed(v1.FeedRequest(prefix=collection))).events[0].cursor
    for scope in {"collection": collection}, {"prefix": collection}:
        for start in {"cursor": cursor}, {"after": {"record": cursor}}:
            feed = blockdb.Feed(v1.FeedRequest(follow=True, **scope, **start), timeout=TIMEOUT)
            assert next(event for it in feed for event in it.events).record.key == "second"
            feed.cancel()


def test_a_call_does_not_wait_for_the_feeds_of_its_connection(
    v1: ModuleType, blockdb: Any, collection: str
) -> None:
    request = v1.FeedRequest(collection=collection, follow=True)
    feeds = [blockdb.Feed(request, timeout=TIMEOUT) for _ in range(150)]
    assert all(next(feed).begins_us for feed in feeds)
    assert blockdb.Count(v1.CountRequest(collection=collection), timeout=TIMEOUT).count == 0


@pytest.mark.parametrize("skip", [False, True])
def test_an_import_has_the_same_result_as_over_http(
    v1: ModuleType, blockdb: Any, url: str, collection: str, skip: bool
) -> None:
    records = [("a", "{}"), ("a", "{}"), ("b", "{}"), ("c", f'{{"n": {2**64 - 1}}}'), ("d", "{}")]
    lines = "".join(f'{{"key": "http-{key}", "document": {text}}}\n' for key, text in records)
    over_http = post(
        f"{url}/v1/collections/{collection}/import?batch=2&on_error={'skip' if skip else 'stop'}",
        data=lines,
        headers={"Content-Type": "application/x-ndjson"},
    ).json()
    options = {"collection": collection, "batch": 2, "skip": skip, "skip_identical": True}
    items = [{"key": key, "document": {"json": text}} for key, text in records]
    responses = blockdb.InsertMany(iter([v1.InsertManyRequest(options=options, items=items)]))
    if skip:
        result = list(responses)[-1].result
        assert (result.inserted, result.rejected) == (3, 2)
        assert (over_http["inserted"], over_http["rejected"]) == (3, 2)
        errors = [(error.index, error.detail) for error in result.errors]
        assert errors == [(3, error["detail"]) for error in over_http["errors"]] != []
    else:
        with pytest.raises(grpc.RpcError) as raised:
            list(responses)
        info = ErrorInfo()
        assert rpc_status.from_call(raised.value).details[0].Unpack(info)
        assert (info.metadata["item"], info.metadata["inserted"]) == ("3", "1")
        assert (over_http["item"], over_http["inserted"]) == (3, 1)


def test_perform_takes_the_body_of_the_http_route(
    v1: ModuleType, blockdb: Any, collection: str
) -> None:
    blockdb.Put(v1.PutRequest(collection=collection, key="a", document={"json": '{"n": 7}'}))
    for body in {"by": ["n"]}, {"query": {"by": ["n"]}}:
        arguments = {"json": json.dumps({"collection": collection, **body})}
        request = v1.PerformRequest(operation="collection.aggregate", arguments=arguments)
        assert json.loads(next(blockdb.Perform(request)).answer)["groups"][0]["by"]["n"] == 7


def test_reflection_describes_the_details_of_errors(channel: grpc.Channel) -> None:
    file = ProtoReflectionDescriptorDatabase(channel).FindFileContainingSymbol(
        "google.rpc.ErrorInfo"
    )
    assert file.package == "google.rpc"

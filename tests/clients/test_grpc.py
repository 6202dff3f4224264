"""`grpcio` with default settings: generated stubs, server reflection and the health service."""

import importlib
import json
import sys
import uuid
from collections.abc import Iterator
from pathlib import Path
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
from grpc_tools import protoc
from waiting import TIMEOUT

PROTO = Path(__file__).parents[2] / "proto"
# Requests documents as JSON. The default is CBOR.
JSON = [("blockdb-documents", "json")]


@pytest.fixture(scope="session")
def v1(tmp_path_factory: pytest.TempPathFactory) -> ModuleType:
    """The generated messages."""
    folder = tmp_path_factory.mktemp("stubs")
    options = [f"-I{PROTO}", f"--python_out={folder}", f"--grpc_python_out={folder}"]
    assert protoc.main(["protoc", *options, "blockdb/v1/blockdb.proto"]) == 0
    sys.path.append(str(folder))
    return importlib.import_module("blockdb.v1.blockdb_pb2")


@pytest.fixture
def channel(url: str) -> Iterator[grpc.Channel]:
    with grpc.insecure_channel(url.removeprefix("http://")) as channel:
        yield channel


@pytest.fixture
def blockdb(v1: ModuleType, channel: grpc.Channel) -> Any:
    """The generated client."""
    return importlib.import_module("blockdb.v1.blockdb_pb2_grpc").BlockDBStub(channel)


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

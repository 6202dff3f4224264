"""The native half of the package: arguments in, answers out. Reports are JSON texts.

The types are those of blocking calls. With `awaited`, the result is a future, and so are the
results of all calls of the returned object.

Kept by hand, compared with the built module by `mypy.stubtest`. The public classes are in the other
modules; of these classes only `Record` is public.
"""

import os
from collections.abc import (
    Callable,
    ItemsView,
    Iterable,
    Iterator,
    KeysView,
    Mapping,
    Sequence,
    ValuesView,
)
from datetime import datetime
from types import GenericAlias, ModuleType
from typing import Any, Final, Literal, final

from blockdb._types import Key

__all__ = [
    "VERSION",
    "Call",
    "Collection",
    "Database",
    "Feed",
    "Outbox",
    "OutputFile",
    "Pages",
    "Record",
    "Removal",
    "ResultSet",
    "Transaction",
    "arrow_of",
    "as_stored",
    "await_threads",
    "check",
    "check_answer",
    "check_period",
    "codes",
    "connect",
    "diff",
    "diff_revisions",
    "first_package",
    "flag",
    "forked",
    "mapping",
    "merge",
    "open",
    "operands",
    "operations",
    "repair",
    "restore",
    "split_fields",
    "text",
    "texts",
    "unpack",
    "unpickled",
    "unsigned",
    "use_contexts",
    "verify_backup",
]

type _Path = str | os.PathLike[str]
type _Document = Mapping[str, Any]
type _Model = Callable[[dict[str, Any]], Any] | None
type _Folder = tuple[str, str, int, str | None]

VERSION: Final[str]

def open(
    path: _Path,
    create: bool,
    read_only: bool,
    durability: str,
    memory_mb: int,
    verifier_key: str | None,
    state: _Path | None,
    wait_ms: int,
    master_key: str | None,
    shared: bool,
    backup: _Path | None,
    backup_take_over: str | None,
    awaited: bool,
) -> Database: ...
def connect(
    urls: str,
    timeout_ms: int,
    verifier_key: str | None,
    state: _Path | None,
    token: str | None,
    ca: _Path | None,
    reads: str | None,
    awaited: bool,
) -> Database: ...
def restore(
    backup: _Path,
    path: _Path,
    blocks: list[tuple[str, int]],
    at: datetime | str | None,
    erasures: str | None,
    undo_removals: bool,
    awaited: bool,
) -> str: ...
def check_period(
    path: _Path,
    since: str | None,
    until: str | None,
    time_zone: str | None,
    verifier_key: str | None,
    collection: str | None,
    export: str | None,
    awaited: bool,
) -> str: ...
def verify_backup(backup: _Path, awaited: bool) -> str: ...
def repair(path: _Path, collection: str | None, awaited: bool) -> str: ...
def check(
    receipt: bytes,
    verifier_key: str | None,
    since: str | None,
    origin: str | None,
    key: str | None,
    witnesses: int,
    timestamp_authority: _Path | None,
    collection: str | None,
) -> dict[str, Any]: ...
def check_answer(
    answer: bytes,
    verifier_key: str | None,
    since: str | None,
    origin: str | None,
    key: str | None,
    witnesses: int,
    filter: _Document | None,
    history: bool,
    totals: bool,
    sum: str | None,
    as_of_seq: int | None,
    auditor: str | None,
    audits: str | None,
    collection: str | None,
    complete_until: str | None,
) -> dict[str, Any]: ...
def unpack(receipt: bytes) -> dict[str, bytes]: ...
def arrow_of(records: Sequence[Record[Any]], schema: list[tuple[str, str]]) -> object: ...
def await_threads() -> None: ...
def diff(
    collection: Collection,
    after: int | datetime | str | None,
    until: int | datetime | str | None,
    key: Key | None,
    limit: int | None,
) -> list[dict[str, Any]]: ...
def diff_revisions(
    collection: Collection, key: Key, from_revision: int | None, to_revision: int | None
) -> dict[str, Any]: ...
def first_package(package: ModuleType) -> ModuleType: ...
def forked() -> None: ...
def use_contexts() -> None: ...
def as_stored(given: Any, model: _Model = None) -> dict[str, Any]: ...
def merge(stored: _Document, before: _Document, after: _Document) -> dict[str, Any]: ...
def unpickled(
    state: dict[str, Any],
    is_projection: bool = False,
    fields: dict[str, Any] | None = None,
    shared: tuple[Any] | None = None,
) -> Record: ...
def codes() -> list[tuple[str, bool]]: ...
def operations() -> list[tuple[str, str]]: ...
def text(name: str, given: str) -> str: ...
def texts(name: str, given: list[str]) -> list[str]: ...
def split_fields(fields: str) -> list[str]: ...
def flag(name: str, given: bool) -> bool: ...
def unsigned(name: str, given: int) -> int: ...
def mapping(name: str, given: _Document) -> _Document: ...
def operands(given: _Document) -> _Document: ...

@final
class Call:
    def cancel(self) -> None: ...

@final
class OutputFile:
    def __new__(cls, path: str) -> OutputFile: ...
    @property
    def closed(self) -> bool: ...
    def write(self, data: bytes) -> None: ...
    def commit(self) -> None: ...
    def discard(self) -> None: ...

@final
class Outbox:
    def __new__(
        cls,
        destination: Database | _Folder | tuple[str, str | None, str | None],
        collection: str,
        host: str,
        bytes_max: int,
    ) -> Outbox: ...
    def add(self, document: _Document) -> None: ...
    def flush(self) -> bool: ...
    def drain(self, timeout_ms: int) -> bool: ...
    def end(self) -> bool: ...
    def close(self, folder: _Folder | None) -> bool: ...

@final
class Record[D = dict[str, Any]](Mapping[str, Any]):
    """A document under its key, with its place in the collection's log.

    It is also a mapping of the document's fields: `record["user"]` and `dict(record)`. With a
    model, iteration yields only the model's fields. `record[name]` also finds other stored ones.
    """

    @property
    def collection(self) -> str:
        """The collection's name."""
    @property
    def key(self) -> str: ...
    @property
    def seq(self) -> int:
        """Position in the collection's log: orders and identifies records, is not a count."""
    @property
    def revision(self) -> int:
        """Revision of the key, from 1."""
    @property
    def timestamp(self) -> datetime:
        """Commit time in UTC, claimed by the writer's clock."""
    @property
    def schema(self) -> int | None:
        """Schema version it was written under."""
    @property
    def transaction(self) -> str | None:
        """The transaction it came with."""
    @property
    def actor(self) -> str | None:
        """The authenticated principal."""
    @property
    def document(self) -> D:
        """The document, read when it is first looked at: a dict, or an object of the model."""
    @property
    def cursor(self) -> str | None:
        """The `after` of a feed that continues with the next record; `None` before the commit."""
    @property
    def ends_commit(self) -> bool:
        """Whether a feed has returned it as the last item of its commit."""
    @property
    def stored(self) -> dict[str, Any]:
        """All stored fields, also those that the model lacks or hides."""
    def to_json(self) -> str:
        """The record as one JSON object on one line."""
    def __getitem__(self, name: str, /) -> Any: ...
    def __contains__(self, name: object, /) -> bool: ...
    def __iter__(self) -> Iterator[str]: ...
    def __len__(self) -> int: ...
    def __bool__(self) -> Literal[True]: ...
    def __copy__(self) -> Record[D]: ...
    def __reduce__(self) -> tuple[Any, ...]: ...
    @classmethod
    def __class_getitem__(cls, item: Any) -> GenericAlias: ...
    @classmethod
    def __get_pydantic_core_schema__(cls, _source: Any, _handler: Any) -> Any: ...
    @property
    def __pydantic_serializer__(self) -> Any: ...
    def _repr_html_(self) -> str: ...
    def get(self, name: str, default: Any = None, /) -> Any: ...
    def keys(self) -> KeysView[str]: ...
    def values(self) -> ValuesView[Any]: ...
    def items(self) -> ItemsView[str, Any]: ...
    def __eq__(self, value: object, /) -> bool: ...
    def __hash__(self) -> int: ...

@final
class ResultSet:
    def pages(self, limit: int | None) -> Pages: ...
    def arrow_table(self, schema: list[tuple[str, str]]) -> object:
        """Reads all records. Returns a capsule with an Arrow stream."""
    def arrow_stream(self, schema: list[tuple[str, str]]) -> object:
        """Returns a capsule with an Arrow stream that reads on demand. Never awaited."""

@final
class Removal:
    """An item of a feed: records that have left the database. A copy must delete them too."""

    @property
    def kind(self) -> Literal["erasure", "expiry", "drop", "purge"]: ...
    @property
    def collection(self) -> str: ...
    @property
    def timestamp(self) -> datetime:
        """Commit time of the removal."""
    @property
    def actor(self) -> str | None:
        """The authenticated principal who requested it."""
    @property
    def positions(self) -> list[tuple[int, int]]:
        """The ranges of the records' `seq`, each with its first and its last one."""
    @property
    def gone_keys(self) -> list[str]:
        """The keys whose newest revision is among them, unless the keys are personal."""
    @property
    def is_whole_collection(self) -> bool:
        """Whether all records of the collection are gone. Both lists are then empty."""
    @property
    def cursor(self) -> str:
        """The `after` of a feed that continues with the next item."""
    @property
    def ends_commit(self) -> bool:
        """Whether it is the last item of its commit."""
    def __eq__(self, value: object, /) -> bool: ...

@final
class Pages:
    def next(self) -> list[Any]: ...

@final
class Feed:
    @property
    def closed(self) -> bool: ...
    @property
    def start_cursor(self) -> str | None: ...
    def next(
        self, timeout_ms: int | None
    ) -> tuple[list[Record[Any] | Removal], tuple[str, str] | None, str | None]: ...
    def close(self) -> None: ...

@final
class Database:
    def collection(self, name: str, model: _Model) -> Collection: ...
    def is_same(self, other: Database) -> bool: ...
    def perform(self, operation: str, arguments: dict[str, Any], timeout_ms: int | None) -> str: ...
    def import_files(self, name: str, files: list[_Path], options: dict[str, Any]) -> str: ...
    def preview_import(self, name: str, files: list[_Path], options: dict[str, Any]) -> str: ...
    def export_file(self, name: str, path: _Path, options: dict[str, Any]) -> str: ...
    def collections(self, prefix: str) -> str: ...
    def begin(
        self,
        read_only: bool,
        timeout_ms: int | None,
        lock_timeout_ms: int,
        request_id: Key | None,
        request: object,
    ) -> Transaction: ...
    def begin_update(
        self, timeout_ms: int | None, request_id: Key | None, request: object
    ) -> Transaction: ...
    def run(
        self,
        operations: Iterable[_Document],
        read_only: bool,
        timeout_ms: int | None,
        request_id: Key | None,
    ) -> tuple[str, str | None, list[tuple[str, str, int, int] | Record[Any] | None]]: ...
    def changes(
        self,
        prefix: str,
        after: datetime | str | None,
        until: datetime | str | None,
        limit: int | None,
        filter: _Document | None,
    ) -> ResultSet: ...
    def watch(
        self, prefix: str, after: datetime | str, filter: _Document | None, timeout_ms: int | None
    ) -> Feed: ...
    def verify(
        self,
        collection: str | None,
        verifier_key: str | None,
        against: str | None,
        expect: bytes | None,
        from_block: int | None,
    ) -> str: ...
    def verify_published(
        self,
        address: _Path,
        collection: str | None,
        verifier_key: str | None,
        endpoint: str | None,
        evidence: _Path | None,
    ) -> str: ...
    def recovery(self) -> str | None: ...
    def backup(self, path: _Path) -> tuple[str, str | None]: ...
    def close(self) -> None: ...

@final
class Collection:
    def insert(
        self, document: Any, key: Key | None, timeout_ms: int | None, request_id: Key | None
    ) -> Record[Any]: ...
    def put(
        self,
        key: Key,
        document: Any,
        expect: int | None,
        timeout_ms: int | None,
        request_id: Key | None,
    ) -> Record[Any]: ...
    def record_of_update(
        self, key: Key, timeout_ms: int | None, request_id: Key, request: object
    ) -> Record[Any]: ...
    def insert_many(
        self,
        items: Iterable[Any],
        batch: int | None,
        skip: bool,
    ) -> str: ...
    def get(
        self,
        key: Key,
        revision: int | None,
        as_of: datetime | str | int | None = ...,
        timeout_ms: int | None = ...,
    ) -> Record[Any] | None: ...
    def get_many(self, keys: list[str]) -> list[Record[Any] | None]: ...
    def history(self, key: Key) -> list[Record[Any]]: ...
    def scan(
        self,
        prefix: str | None,
        start: str | None,
        end: str | None,
        limit: int | None,
        reverse: bool,
        as_of: datetime | str | int | None = ...,
    ) -> ResultSet: ...
    def find(
        self,
        filter: _Document | None,
        sort: list[str],
        fields: list[str],
        limit: int | None,
        as_of: datetime | str | int | None = ...,
        all_revisions: bool = ...,
        skip: int = ...,
    ) -> ResultSet: ...
    def page(
        self,
        filter: _Document | None,
        sort: list[str],
        fields: list[str],
        limit: int,
        cursor: str | None,
        as_of: datetime | str | int | None = ...,
        all_revisions: bool = ...,
        skip: int = ...,
    ) -> tuple[list[Record[Any]], str | None]: ...
    def explain(
        self,
        filter: _Document | None,
        sort: list[str],
        fields: list[str],
        limit: int | None,
        as_of: datetime | str | int | None = ...,
        all_revisions: bool = ...,
        skip: int = ...,
    ) -> str: ...
    def count(
        self,
        filter: _Document | None,
        as_of: datetime | str | int | None = ...,
        all_revisions: bool = ...,
        timeout_ms: int | None = ...,
    ) -> int: ...
    def aggregate(self, query: dict[str, Any]) -> list[dict[str, Any]]: ...
    def changes(
        self,
        after: int | datetime | str | None,
        until: int | datetime | str | None,
        limit: int | None,
        filter: _Document | None,
    ) -> ResultSet: ...
    def watch(
        self, after: int | datetime | str, filter: _Document | None, timeout_ms: int | None
    ) -> Feed: ...
    def prove(
        self,
        key: Key,
        revision: int | None,
        since: str | None,
        block: bool,
        cose: bool,
        timeout_ms: int | None,
    ) -> bytes: ...
    def ask_witnesses(self, witnesses: list[str], policy: str, timeout_ms: int | None) -> str: ...
    def verify_against(self, note: str, timeout_ms: int | None) -> str: ...
    def get_verified(self, key: Key, timeout_ms: int | None) -> Record[Any]: ...
    def take_proof_warnings(self) -> list[str]: ...
    def scan_verified(self, after: int | None, until: int | None) -> ResultSet: ...
    def prove_find(
        self,
        filter: _Document,
        history: bool,
        totals: bool,
        sum: str | None,
        as_of_seq: int | None,
        since: str | None,
        last: bool,
        timeout_ms: int | None,
    ) -> bytes: ...
    def find_verified(
        self, filter: _Document, history: bool, as_of_seq: int | None
    ) -> ResultSet: ...
    def count_verified(self, filter: _Document, sum: str | None, timeout_ms: int | None) -> str: ...
    def erase(
        self,
        keys: list[str],
        reason: str,
        revision: int | None,
        all_revisions: bool,
        background: bool,
    ) -> str: ...
    def prove_period(
        self,
        path: _Path,
        since: str | None,
        until: str | None,
        time_zone: str | None,
        verifier_key: str | None,
    ) -> str: ...
    def export_tlog(self, path: _Path) -> str: ...

@final
class Transaction:
    @property
    def id(self) -> str: ...
    @property
    def state(self) -> str: ...
    def insert(self, collection: str, document: Any, key: Key | None, model: _Model) -> str: ...
    def put(
        self, collection: str, key: Key, document: Any, expect: int | None, model: _Model
    ) -> str: ...
    def put_change(
        self, collection: str, key: Key, stored: _Document, before: _Document, after: _Document
    ) -> str: ...
    def get(
        self, collection: str, key: Key, for_update: bool, model: _Model
    ) -> Record[Any] | None: ...
    def scan(
        self,
        collection: str,
        prefix: str | None,
        start: str | None,
        end: str | None,
        limit: int | None,
        reverse: bool,
        model: _Model,
    ) -> ResultSet: ...
    def find(
        self,
        collection: str,
        filter: _Document | None,
        sort: list[str],
        fields: list[str],
        skip: int,
        limit: int | None,
        model: _Model,
    ) -> ResultSet: ...
    def count(self, collection: str, filter: _Document | None) -> int: ...
    def aggregate(self, collection: str, query: dict[str, Any]) -> list[dict[str, Any]]: ...
    def commit(self) -> str: ...
    def commit_record(self, collection: str, key: Key, model: _Model) -> Record[Any]: ...
    def rollback(self) -> None: ...
    def enter(self) -> None: ...
    def leave(self) -> None: ...
    def next_attempt(self, code: str | None) -> Transaction | None: ...
    def again(self) -> Transaction: ...

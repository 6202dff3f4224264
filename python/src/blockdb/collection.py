"""Collections. Each document has a key, and a position in an append-only log."""

import os
import time
import warnings
from collections.abc import Callable, Generator, Iterable, Mapping, Sequence
from datetime import date, datetime
from typing import Any, Literal, Unpack, overload

from blockdb import _native
from blockdb._answers import discard, read_field
from blockdb._calls import in_steps, remaining_ms, then
from blockdb._native import Record, flag, mapping, operands, text, texts, unsigned
from blockdb._types import Key
from blockdb._update import Update
from blockdb.errors import AlreadyCommitted, DuplicateKey, Erased, NotFound
from blockdb.feeds import Changes, Watch
from blockdb.filters import Filter
from blockdb.groups import Groups, described
from blockdb.indexes import stored_fields
from blockdb.models import reader
from blockdb.models.conversion import as_text
from blockdb.models.naming import stored_path, warn_of_aliases
from blockdb.models.writing import refuse_part
from blockdb.periods import _period, _reported
from blockdb.receipts import ProofWarning, _verified
from blockdb.records import Find, Records, moment, names, order
from blockdb.settings import Settings, stored_settings
from blockdb.transaction import Item, Transaction, transact
lazy from blockdb import results
lazy from blockdb.models.changes import hide_in_change
lazy from blockdb.results.changes import change_of


def _keys(given: Any) -> list[str]:
    """Returns the argument `keys`, one or several keys, as a list of texts."""
    keys = names("keys", as_text(given))
    return [as_text(key) for key in keys] if isinstance(keys, list) else keys


class Collection[D = dict[str, Any]]:
    """A handle on a collection. Creating it needs no I/O, and any thread can use it.

    >>> record = events.insert({"user": "u3", "amount_cents": 50}, key="e-3")
    >>> record.seq, record.revision, record.document["user"]
    (3, 1, 'u3')
    >>> events["e-3"] == record, "e-4" in events, events.get("e-4")
    (True, False, None)
    """

    def __init__(self, database: _native.Database, name: str, model: type[D] | None = None) -> None:
        self._database = database
        self._kind, self._model = model, reader(model)
        self._native = database.collection(name, self._model)
        self.name = name

    __iter__ = None
    """Not iterable: use `scan`, whose order is defined."""

    def _perform(self, operation: str, timeout_ms: int | None = None, /, **arguments: Any) -> str:
        """Executes an operation of the engine on this collection. Returns the answer as JSON."""
        arguments["collection"] = self.name
        return self._database.perform(f"collection.{operation}", arguments, timeout_ms)

    @overload
    def insert(
        self: Collection[dict[str, Any]],
        document: Mapping[str, Any],
        key: Key | None = ...,
        *,
        timeout_ms: int | None = ...,
        request_id: Key | None = ...,
    ) -> Record: ...

    @overload
    def insert(
        self,
        document: D | Record[Any],
        key: Key | None = ...,
        *,
        timeout_ms: int | None = ...,
        request_id: Key | None = ...,
    ) -> Record[D]: ...

    def insert(
        self,
        document: Any,
        key: Key | None = None,
        *,
        timeout_ms: int | None = None,
        request_id: Key | None = None,
    ) -> Record[Any]:
        """Inserts a document under a new key.

        Without `key`, the key is that in `key_field`, or generated if there is none. If the key
        exists, `DuplicateKey` is raised: records are never overwritten.

        >>> events.insert({"user": "u3"}).key == events.insert({"user": "u3"}).key
        False

        `request_id` names the write, so that it is safe to repeat, also from another process. A
        repeat stores nothing and returns the first result.

        >>> first = events.insert({"user": "u3"}, request_id="signup-17")
        >>> events.insert({"user": "u3"}, request_id="signup-17") == first
        True
        """
        return self._native.insert(document, key, timeout_ms, request_id)

    @overload
    def put(
        self: Collection[dict[str, Any]],
        key: Key,
        document: Mapping[str, Any],
        expect: int | None = ...,
        *,
        timeout_ms: int | None = ...,
        request_id: Key | None = ...,
    ) -> Record: ...

    @overload
    def put(
        self,
        key: Key,
        document: D | Record[Any],
        expect: int | None = ...,
        *,
        timeout_ms: int | None = ...,
        request_id: Key | None = ...,
    ) -> Record[D]: ...

    def put(
        self,
        key: Key,
        document: Any,
        expect: int | None = None,
        *,
        timeout_ms: int | None = None,
        request_id: Key | None = None,
    ) -> Record[Any]:
        """Appends the next revision of a key, or revision 1 of a new one.

        The collection needs the setting `revisions`. If `expect` is given and is not the number of
        the newest revision, `PreconditionFailed` is raised. 0 means that the key must not exist.
        `request_id` names the write, as in `insert`.

        >>> notes = db.create_collection("notes", revisions=True)
        >>> notes.put("n-1", {"text": "hi"}, expect=0).revision
        1
        >>> notes.put("n-1", {"text": "ho"}, expect=1).revision
        2
        """
        refuse_part(document)
        return self._native.put(key, document, expect, timeout_ms, request_id)

    @overload
    def insert_many(
        self: Collection[dict[str, Any]],
        items: Iterable[Item[Mapping[str, Any]]],
        *,
        batch: int | None = ...,
        on_error: Literal["stop", "skip"] = ...,
    ) -> results.BulkResult: ...

    @overload
    def insert_many(
        self,
        items: Iterable[Item[D]],
        *,
        batch: int | None = ...,
        on_error: Literal["stop", "skip"] = ...,
    ) -> results.BulkResult: ...

    def insert_many(
        self,
        items: Iterable[Any],
        *,
        batch: int | None = None,
        on_error: Literal["stop", "skip"] = "stop",
    ) -> results.BulkResult:
        """Inserts many items in batches. Each is a document, or a pair of key and document.

        Each batch is committed atomically. The first rejected item raises an exception, and nothing
        of its batch is stored. With `on_error="skip"`, rejected items are skipped and listed in the
        result. A batch has `batch` items. Without this argument it has 1,000, or fewer if a
        generator is slow, so that each item is stored within a second.

        If the call is interrupted, the error's `inserted` and `unknown_items` show how far it came.

        >>> events.insert_many({"user": f"u{n}"} for n in range(10_000)).inserted
        10000
        >>> events.insert_many([("e-1", {}), ("e-9", {})], on_error="skip").rejected
        1
        """
        if on_error not in ("stop", "skip"):
            raise ValueError(f'on_error must be "stop" or "skip", got {on_error!r}')
        told = self._native.insert_many(items, batch, on_error == "skip")
        return results.read(results.BulkResult, told)

    def get(
        self,
        key: Key,
        revision: int | None = None,
        *,
        as_of: datetime | str | None = None,
        as_of_seq: int | None = None,
        timeout_ms: int | None = None,
    ) -> Record[D] | None:
        """Returns the newest revision of a key, or the given one; `None` if it does not exist.

        `events["e-1"]` raises `NotFound` instead. With `as_of`, the result is the revision that was
        the newest one at this time, or with `as_of_seq` after the record with this sequence number.
        `scan`, `find`, `count` and `aggregate` have the same arguments.

        >>> events.get("e-2", as_of_seq=1), events.count(as_of_seq=1)
        (None, 1)
        """
        # Calling `moment` would make an ordinary read a tenth slower.
        if as_of is None and as_of_seq is None:
            return self._native.get(key, revision, None, timeout_ms)
        return self._native.get(key, revision, moment(as_of, as_of_seq), timeout_ms)

    def __getitem__(self, key: Key) -> Record[D]:
        record = self._native.get(key, None)
        if record is None:
            raise NotFound(f"there is no key {key!r} in {self.name!r}")
        return record

    def __contains__(self, key: Key) -> bool:
        try:
            return self._native.get(key, None) is not None
        except Erased:
            return False

    def get_many(self, keys: Sequence[Key]) -> list[Record[D] | None]:
        """Returns the newest revisions of several keys as of one snapshot, in the given order.

        >>> [record and record.seq for record in events.get_many(["e-2", "e-9", "e-1"])]
        [2, None, 1]
        """
        if isinstance(keys, str):
            raise TypeError(f"get_many takes a list of keys, found {keys!r}; use get for one key")
        return self._native.get_many(_keys(keys))

    def history(self, key: Key) -> list[Record[D]]:
        """Returns all revisions of a key, oldest first."""
        return self._native.history(key)

    def diff(
        self,
        after: int | datetime | str | None = None,
        until: int | datetime | str | None = None,
        *,
        key: Key | None = None,
        limit: int | None = None,
    ) -> list[results.Change]:
        """Returns the keys that differ between two moments, in key order, and then erasures.

        The moments are those of `changes`: by default the beginning and the present. The whole
        result is in memory, so give `key` or `limit` for a large collection. Fields that the model
        hides are left out, as in `diff_revisions`.

        >>> [(each.key, each.change) for each in events.diff(after=1)]
        [('e-2', 'added')]
        """
        changes = _native.diff(self._native, after, until, key, limit)
        return in_steps(changes, self._shown)

    def diff_revisions(
        self, key: Key, from_revision: int | None = None, to_revision: int | None = None
    ) -> results.Change:
        """Compares two revisions of a key: by default the newest one and the one before it.

        Revision 0 is the state before the first one.

        >>> people = db.create_collection("people", revisions=True)
        >>> for role in ("guest", "admin"):
        ...     _ = people.put("ada", {"role": role, "city": "London"})
        >>> [(it.field, it.before, it.after) for it in people.diff_revisions("ada").fields]
        [('role', 'guest', 'admin')]
        """
        change = _native.diff_revisions(self._native, key, from_revision, to_revision)
        shown = in_steps(change, lambda change: self._shown([change]))
        return then(shown, lambda changes: changes[0])

    def _shown(self, changes: list[dict[str, Any]]) -> Generator[Any, Any, list[results.Change]]:
        """Converts changes of the engine, without the fields that the model hides."""
        if self._model is not None:
            for change in changes:
                yield from hide_in_change(change, self._model, self._native.get)
        return [change_of(each) for each in changes]

    def update(
        self,
        key: Key,
        function: Callable[[D], D | None],
        default: D | None = None,
        *,
        timeout_ms: int | None = None,
        request_id: Key | None = None,
        request: object = None,
    ) -> Record[D]:
        """Changes a record: calls `function` with its document, and appends the result.

        The function returns the new document, or changes the given one and returns `None`.
        A part of the given document is refused as its result. With a model, each field that the
        model lacks, or that the function does not change, keeps its stored value.

        Concurrent updates of a key take turns, so none is lost. If the key does not exist, the
        function gets `default`; without it, `NotFound` is raised. After an abort the function
        runs again, as in `Database.transaction`. The collection needs the setting `revisions`.

        `timeout_ms` covers all attempts, but does not interrupt the function. If an update with
        this `request_id` was committed, the function does not run, and its record is returned.
        `request` binds the name to what the function does, as in `Database.transaction`.

        >>> counters = db.create_collection("counters", revisions=True)
        >>> for _ in range(3):
        ...     record = counters.update("visits", lambda it: {"n": it["n"] + 1}, {"n": 0})
        >>> record.revision, record["n"]
        (3, 3)
        """

        def change(tx: Transaction) -> Record[D]:
            found = tx._native.get(self.name, key, True, self._model)
            update = Update(found, default, key, self.name, self._model)
            update.write(tx._native, update.call(function))
            return tx._commit_record(self.name, key, self._model)

        def begin() -> Transaction:
            begun = self._database.begin_update(timeout_ms, request_id, request)
            return Transaction(begun, self._database)

        started_s = time.monotonic()
        try:
            return transact(begin, change)
        except AlreadyCommitted:
            if request_id is None:
                raise
        rest_ms = remaining_ms(timeout_ms, started_s)
        return self._native.record_of_update(key, rest_ms, request_id, request)

    def get_or_insert(self, key: Key, document: D | Record[Any]) -> Record[D]:
        """Returns the newest revision of a key. If there is none, inserts the document.

        >>> events.get_or_insert("e-1", {"user": "u3"}).document["user"]
        'u1'
        """
        found = self.get(key)
        if found is not None:
            return found
        try:
            return self._native.insert(document, key, None, None)
        except DuplicateKey:
            # Another caller was faster. Without a record, the error is about a unique index.
            found = self.get(key)
            if found is None:
                raise
            return found

    def scan(
        self,
        *,
        prefix: str | None = None,
        start: str | None = None,
        end: str | None = None,
        limit: int | None = None,
        reverse: bool = False,
        as_of: datetime | str | None = None,
        as_of_seq: int | None = None,
    ) -> Records[D]:
        """Returns records sorted by key: with `prefix`, from `start` on, and before `end`."""
        past = moment(as_of, as_of_seq)
        answer = self._native.scan(prefix, start, end, limit, reverse, past)
        return Records(answer, f"scan of {self.name}")

    @overload
    def find(
        self,
        filter: Filter | None = ...,
        *,
        sort: str | Sequence[str] = ...,
        skip: int = ...,
        limit: int | None = ...,
        as_of: datetime | str | None = ...,
        as_of_seq: int | None = ...,
        all_revisions: bool = ...,
    ) -> Find[D]: ...

    @overload
    def find(
        self,
        filter: Filter | None = ...,
        *,
        sort: str | Sequence[str] = ...,
        fields: str | Sequence[str],
        skip: int = ...,
        limit: int | None = ...,
        as_of: datetime | str | None = ...,
        as_of_seq: int | None = ...,
        all_revisions: bool = ...,
    ) -> Find[dict[str, Any]]: ...

    def find(
        self,
        filter: Filter | None = None,
        *,
        sort: str | Sequence[str] = (),
        fields: str | Sequence[str] = (),
        skip: int = 0,
        limit: int | None = None,
        as_of: datetime | str | None = None,
        as_of_seq: int | None = None,
        all_revisions: bool = False,
    ) -> Find[Any]:
        """Returns the records that match a filter.

        `sort` names the fields to sort by; a leading `-` sorts in descending order. Without it, the
        order is unspecified. `$key`, `$seq`, `$time`, `$actor`, `$revision` and `$transaction`
        refer to the record itself. `all_revisions` also searches the earlier revisions of each key.

        `skip` omits the first records. A slice does the same: `find(sort="at")[40:60]`.

        >>> [record.key for record in events.find({"user": {"$in": ["u1", "u2"]}}, sort="-$seq")]
        ['e-2', 'e-1']
        """
        past = moment(as_of, as_of_seq)
        sort, fields = order(self._kind, sort), names("fields", fields)
        warn_of_aliases(self._kind, filter)
        return Find(self._native, self.name, filter, sort, fields, limit, past, all_revisions, skip)

    def find_one(self, filter: Filter, *, sort: str | Sequence[str] = ()) -> Record[D] | None:
        """Returns the first record that matches a filter, or `None`.

        >>> events.find_one({"user": "u2"}).key
        'e-2'
        """
        warn_of_aliases(self._kind, filter)
        page = self._native.find(filter, order(self._kind, sort), [], 1).pages(None).next()
        return page[0] if page else None

    def count(
        self,
        filter: Filter | None = None,
        *,
        as_of: datetime | str | None = None,
        as_of_seq: int | None = None,
        all_revisions: bool = False,
        timeout_ms: int | None = None,
    ) -> int:
        """Returns the number of keys, or of records that match a filter.

        >>> events.count(), events.count({"user": "u1"})
        (2, 1)
        """
        warn_of_aliases(self._kind, filter)
        return self._native.count(filter, moment(as_of, as_of_seq), all_revisions, timeout_ms)

    def aggregate(
        self, filter: Filter | None = None, **groups: Unpack[Groups]
    ) -> list[dict[str, Any]]:
        """Groups the records that match a filter. Returns one dict per group, with its values.

        Without a group, all records are one.

        >>> events.aggregate(by="user", sum="amount_cents", sort="-sum.amount_cents", limit=1)
        [{'by': {'user': 'u1'}, 'sum': {'amount_cents': 1200}, 'count': 1}]
        >>> events.aggregate({"user": "u2"}, avg="amount_cents")
        [{'avg': {'amount_cents': 800.0}, 'count': 1}]
        """
        warn_of_aliases(self._kind, filter)
        return self._native.aggregate(described(filter, groups))

    def changes(
        self,
        after: int | datetime | str | None = None,
        until: int | datetime | str | None = None,
        limit: int | None = None,
        filter: Filter | None = None,
    ) -> Changes[D]:
        """Returns all revisions and removals after `after` in log order, up to `until` or now.

        >>> [record.seq for record in events.changes(after=1)]
        [2]

        To continue later, pass the `cursor` of the last item. A sequence number does not identify
        its log: after a restore, another record may have the same number. A cursor of another log
        raises `PreconditionFailed`. Removals pass any `filter`.
        """
        warn_of_aliases(self._kind, filter)
        return Changes(self._native.changes(after, until, limit, filter), f"changes of {self.name}")

    def watch(
        self,
        after: int | datetime | str = "now",
        filter: Filter | None = None,
        *,
        timeout_ms: int | None = None,
    ) -> Watch[D]:
        """Like `changes`, but without end. `after` is `"now"`, `"start"` or a saved `cursor`.

        `timeout_ms` limits the start, and the wait for each item. Without it, the watch outlasts
        any outage of a server.
        """
        warn_of_aliases(self._kind, filter)
        return then(self._native.watch(after, filter, timeout_ms), lambda it: Watch(it, timeout_ms))

    def seal(self, *, timeout_ms: int | None = None) -> results.BlockInfo | None:
        """Seals pending records into the ledger, and returns the newest block."""
        return read_field(results.BlockInfo, "block", self._perform("seal", timeout_ms))

    def block(self, id: int) -> results.BlockInfo:
        """Returns the header of a block."""
        return results.read(results.BlockInfo, self._perform("block", block=unsigned("id", id)))

    def checkpoint(self, *, timeout_ms: int | None = None) -> str:
        """Signs the current log and returns the C2SP checkpoint, for comparison with later ones."""
        return read_field(str, "note", self._perform("checkpoint", timeout_ms))

    def prove(
        self,
        key: Key,
        *,
        revision: int | None = None,
        since: str | None = None,
        block: bool = False,
        cose: bool = False,
        timeout_ms: int | None = None,
    ) -> bytes:
        """Returns the receipt of a record, which can be checked offline with the verifier key.

        `since` is an earlier checkpoint. The receipt then proves that the log only grew since then.

        >>> receipt = events.prove("e-1")
        >>> blockdb.check(receipt, verifier_key=db.verifier_key()).record == events["e-1"]
        True
        """
        return self._native.prove(key, revision, since, block, cose, timeout_ms)

    def consistency(self, from_size: int, to_size: int) -> results.ConsistencyProof:
        """Returns the proof that the log of `to_size` leaves continues the one of `from_size`."""
        held_size, to_size = unsigned("from_size", from_size), unsigned("to_size", to_size)
        answer = self._perform("consistency", from_size=held_size, to_size=to_size)
        path = read_field(list[str], "path", answer)
        return then(path, lambda path: results.ConsistencyProof(held_size=held_size, path=path))

    def ask_witnesses(
        self,
        witnesses: str | Sequence[str],
        policy: str = "all",
        *,
        timeout_ms: int | None = None,
    ) -> results.Cosigned:
        """Signs the log, asks witnesses to cosign the checkpoint, and stores their signatures.

        Each witness is its URL, a space and its verifier key. `policy` is `all`, `any`, or a
        number. Raises `Unavailable` if fewer have signed, and `IntegrityViolation` if a witness has
        signed another history of the log. This process sends the requests, also for a server's
        database.

        >>> key = "witness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X"
        >>> events.ask_witnesses(f"ftp://w.example {key}")
        Traceback (most recent call last):
            ...
        blockdb.InvalidArgument: invalid URL of a witness: use one like https://witness.example.com
        """
        told = self._native.ask_witnesses(names("witnesses", witnesses), policy, timeout_ms)
        return results.read(results.Cosigned, told)

    def verify_against(self, note: str, *, timeout_ms: int | None = None) -> results.AgainstReport:
        """Checks that the log contains everything that a checkpoint from another place has signed.

        `note` is the text of the checkpoint, for example of a published one. The log must also
        continue the checkpoint that `state` remembers. Raises `IntegrityViolation` if the log was
        rolled back or rewritten, and `Unverified` without `verifier_key`.
        """
        told = self._native.verify_against(note, timeout_ms)
        return results.read(results.AgainstReport, told)

    def get_verified(self, key: Key, *, timeout_ms: int | None = None) -> Record[D]:
        """Returns the newest revision of a key after checking the proof that it is in the log.

        Raises `Unverified` if the database was opened without `verifier_key`.
        """
        return then(self._native.get_verified(key, timeout_ms), self._warned)

    def _warned[T](self, result: T) -> T:
        """Gives the new warnings of verified reads, and returns `result`."""
        for warning in self._native.take_proof_warnings():
            warnings.warn(warning, ProofWarning, stacklevel=4)
        return result

    def scan_verified(self, after: int | None = None, until: int | None = None) -> Records[D]:
        """Returns records in a range of the log, and verifies that none is changed or missing."""
        answer = self._warned(self._native.scan_verified(after, until))
        return Records(answer, f"verified scan of {self.name}", self._warned)

    def make_provable(
        self, index: str, sum: str | None = None, *, timeout_ms: int | None = None
    ) -> results.IndexInfo:
        """Makes an index provable, and with it the collection. Totals add up the field `sum`.

        From now on, a record is refused if it has an array in a field of the index, or another
        value than an amount or `None` in `sum`.

        >>> _ = events.create_index("by_user", "user")
        >>> events.make_provable("by_user", sum="amount_cents").provable
        True
        """
        index = text("index", index)
        sum = None if sum is None else stored_path(self._kind, text("sum", sum))
        answer = self._perform("make_provable", timeout_ms, index=index, sum=sum)
        return results.read(results.IndexInfo, answer)

    def prove_find(
        self,
        filter: Filter,
        *,
        history: bool = False,
        totals: bool = False,
        sum: str | None = None,
        as_of_seq: int | None = None,
        since: str | None = None,
        last: bool = False,
        timeout_ms: int | None = None,
    ) -> bytes:
        """Returns an answer: the records of a filter, with the proof that none was left out.

        `blockdb.check_answer` checks it offline. The filter is a condition on `$key`. Or it has
        equalities on the first fields of a provable index, and at most one range or `$prefix` on
        the next one. `PreconditionFailed` is raised if the collection cannot prove it.

        `history` proves all revisions of one key. `totals` proves only the count, and `sum` also
        the sum of this field. `since` is an earlier checkpoint, as in `prove`. With `last`, the
        call writes nothing, and the answer can be older.
        """
        question = (filter, history, totals, sum, as_of_seq)
        return self._native.prove_find(*question, since, last, timeout_ms)

    def find_verified(
        self, filter: Filter, *, history: bool = False, as_of_seq: int | None = None
    ) -> Records[D]:
        """Returns the records of a filter, and verifies that none is changed or left out.

        The arguments are those of `prove_find`. The result is complete only if the iteration ends
        without an exception. Erased records are left out. It raises `Unverified` if the database
        was opened without `verifier_key`.
        """
        answer = self._warned(self._native.find_verified(filter, history, as_of_seq))
        return Records(answer, f"verified query of {self.name}", self._warned)

    def count_verified(
        self, filter: Filter, *, sum: str | None = None, timeout_ms: int | None = None
    ) -> results.VerifiedCount:
        """Returns the number of the records of a filter, and the sum of their field `sum`.

        Both are verified as in `find_verified`. The filter needs a provable index with this sum.
        """
        told = then(self._native.count_verified(filter, sum, timeout_ms), self._warned)
        return results.read(results.VerifiedCount, told)

    def verify(
        self,
        *,
        verifier_key: str | None = None,
        against: str | None = None,
        expect: bytes | None = None,
        from_block: int | None = None,
    ) -> results.VerifyReport:
        """Like `Database.verify`, for this collection."""
        told = self._database.verify(self.name, verifier_key, against, expect, from_block)
        return then(told, _verified)

    def describe(self) -> results.CollectionInfo:
        """Returns identity, settings and size.

        >>> events.describe().settings.revisions
        False
        """
        return results.read(results.CollectionInfo, self._perform("describe"))

    def stats(self) -> results.CollectionStats:
        """Returns the statistics of the collection."""
        return results.read(results.CollectionStats, self._perform("stats"))

    def configure(self, **settings: Unpack[Settings]) -> results.CollectionInfo:
        """Changes settings of the collection; `None` restores a default.

        >>> events.configure(seal_interval_ms=200).settings.seal_interval_ms
        200
        """
        answer = self._perform("configure", changes=stored_settings(self._kind, settings))
        return results.read(results.CollectionInfo, answer)

    def set_schema(self, schema: Mapping[str, Any]) -> int:
        """Sets the JSON Schema for new documents. Returns its version.

        >>> events.set_schema({"properties": {"amount_cents": {"type": "integer"}}})
        1
        >>> events.insert({"amount_cents": "12"}, key="e-3")
        Traceback (most recent call last):
            ...
        blockdb.SchemaViolation: key "e-3": the document breaks the schema: amount_cents: type: ...
        """
        answer = self._perform("set_schema", schema=mapping("schema", schema))
        return read_field(int, "version", answer)

    def create_index(
        self,
        name: str,
        fields: str | Sequence[str],
        *,
        unique: bool = False,
        sparse: bool = False,
        background: bool = False,
        if_not_exists: bool = False,
        timeout_ms: int | None = None,
    ) -> results.IndexInfo:
        """Creates an index and waits until it is ready.

        `fields` are dotted paths, in a list or separated by commas; a leading `-` sorts in
        descending order. An attribute of the model stands for the name under which it is stored.

        >>> events.create_index("by_user", ["user", "-amount_cents"]).state
        'ready'
        >>> events.find({"user": "u1"}).explain().index
        'by_user'
        """
        answer = self._perform(
            "create_index",
            timeout_ms,
            name=text("name", name),
            fields=stored_fields(self._kind, fields),
            unique=flag("unique", unique),
            sparse=flag("sparse", sparse),
            background=flag("background", background),
            if_not_exists=flag("if_not_exists", if_not_exists),
        )
        return results.read(results.IndexInfo, answer)

    def drop_index(self, name: str) -> None:
        """Drops an index."""
        return discard(self._perform("drop_index", index=text("name", name)))

    def indexes(self) -> list[results.IndexInfo]:
        """Returns the indexes with their build progress."""
        return read_field(list[results.IndexInfo], "indexes", self._perform("indexes"))

    def erase(
        self,
        keys: Key | Sequence[Key],
        *,
        reason: str,
        revision: int | None = None,
        all_revisions: bool = False,
        background: bool = False,
    ) -> results.EraseResult:
        """Erases the documents of records for ever. Reading such a record raises `Erased`.

        Keys, times and hashes stay in the log, so that all proofs remain valid. `reason` stays in
        it too, so it must not contain personal data. A key with several revisions needs the number
        of one as `revision`, or `all_revisions`. If a retention rule or a legal hold protects a
        record, `Retained` is raised and nothing is erased. With `background`, the call returns
        before the documents are removed from the files.

        >>> events.erase("e-2", reason="request 17").records
        1
        >>> events.get("e-2")
        Traceback (most recent call last):
            ...
        blockdb.Erased: the record at seq 2 was erased; its leaf and proofs remain
        """
        told = self._native.erase(_keys(keys), reason, revision, all_revisions, background)
        return results.read(results.EraseResult, told)

    def hold(self, name: str, keys: Key | Sequence[Key] = (), filter: Filter | None = None) -> None:
        """Sets a legal hold: nobody can erase the records until it is released.

        Without `keys` and `filter`, it protects all records.

        >>> events.hold("case-7", filter={"user": "u1"})
        >>> events.erase("e-1", reason="request 17")
        Traceback (most recent call last):
            ...
        blockdb.Retained: ...
        """
        answer = self._perform(
            "hold",
            name=text("name", name),
            keys=texts("keys", _keys(keys)),
            filter=None if filter is None else operands(filter),
        )
        return discard(answer)

    def release(self, name: str, *, confirm: bool = False) -> None:
        """Releases a legal hold. It needs `confirm` if records then expire at once."""
        answer = self._perform("release", hold=text("name", name), confirm=flag("confirm", confirm))
        return discard(answer)

    def holds(self) -> list[results.HoldInfo]:
        """Returns the legal holds, the oldest first."""
        return read_field(list[results.HoldInfo], "holds", self._perform("holds"))

    def due(self, days: int = 0) -> results.DueRecords:
        """Returns how many records will be erased within the next `days` days.

        They will be older than the setting `retain_max_days`.
        """
        return results.read(results.DueRecords, self._perform("due", days=unsigned("days", days)))

    def prove_period(
        self,
        path: str | os.PathLike[str],
        *,
        since: date | str | None = None,
        until: date | str | None = None,
        time_zone: str | None = None,
        verifier_key: str | os.PathLike[str] | None = None,
    ) -> results.PeriodReport:
        """Writes every revision and erasure of a period to a file, for `blockdb.check_period`.

        `since` and `until` are days or times, and both are included. Days begin in `time_zone`, by
        default in UTC. With the reader's file as `verifier_key`, the proof satisfies the witnesses
        and checkpoints in it.
        """
        told = self._native.prove_period(path, *_period(since, until, time_zone, verifier_key))
        return then(told, lambda report: _reported(report, stacklevel=5))

    def export_tlog(self, path: str | os.PathLike[str]) -> results.TlogExport:
        """Exports the log to a folder as C2SP tlog-tiles, for third-party tools."""
        return results.read(results.TlogExport, self._native.export_tlog(path))

    def __repr__(self) -> str:
        return f"<collection {self.name}>"

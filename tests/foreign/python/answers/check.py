"""Checks an answer. The steps are those of "Checking" in answer.md."""

from dataclasses import dataclass, field

from checkpoint import Checkpoint, Key, read_checkpoint
from encoding import (
    Refused,
    array,
    decode,
    document,
    optional_unsigned,
    require,
    sequence,
    typed,
    unsigned,
)
from facts import read_facts
from log import Kind, Leaf, read_erasure, read_leaf
from maps import Map, Statement, is_statement, map_root, read_statement
from question import Question, after, window
from runs import Bound, Entry, Run, read_run
from tree import check_consistency, root_from


@dataclass(frozen=True)
class Caller:
    """What the caller trusts, and what it has asked."""

    keys: list[Key]
    witnesses_min: int
    origin: str
    question: Question
    sum: str | None
    since: str | None


@dataclass
class Result:
    """What an answer proves. `sum` is an amount, times 10^30."""

    covered: int
    records: list[int] = field(default_factory=list)
    erased: list[int] = field(default_factory=list)
    count: int = 0
    sum: int | None = None


def check(answer: bytes, caller: Caller) -> Result:
    """Returns the result of a valid answer, and raises `Refused` for any other."""
    items = sequence(answer)
    require(len(items) > 2 and items[0] == "blockdb/answer@1", "not an answer with a page")
    conditions, form, as_of_seq, position, note, leaves, path, since = array(items[1], 8)

    # Steps 2 to 4: the head.
    checkpoint = read_checkpoint(typed(note, str), caller.keys)
    require(checkpoint.origin == caller.origin, "the answer is about another collection")
    require(checkpoint.witnesses >= caller.witnesses_min, "too few witnesses have signed")
    question = Question(typed(conditions, bytes), typed(form, str), optional_unsigned(as_of_seq))
    require(question == caller.question, "the answer is for another question")
    head = _proven_leaves(leaves, path, checkpoint)
    statement, covered = _statement(head)
    require(unsigned(position) < len(statement.maps), "the statement lacks the map")
    within = statement.maps[unsigned(position)]
    require(caller.sum in (None, within.sum), "the map adds up another field")
    low, high = window(question, within)
    _check_facts(checkpoint, statement, typed(conditions, bytes))

    # Steps 5 to 10: the pages.
    result = Result(covered)
    totals = question.form == "totals"
    require(not totals or len(items) == 3, "totals have more than one page")
    reached = (low, 0)
    for page in items[2:]:
        start, stop, shown, leaves, path = array(page, 5)
        bounds = _bound(start), _bound(stop)
        runs = _runs(shown, within, bounds, totals)
        entries = sorted(entry for run in runs for entry in run.entries)
        require(bounds[0] < bounds[1] <= (high, 0), "the bounds of a page are invalid")
        reached = _advance(reached, bounds, entries, question, within)
        proven = _proven_leaves(leaves, path, checkpoint)
        collections = {leaf.collection for leaf in head + proven}
        require(len(collections) == 1, "the leaves are of several collections")
        _add_records(result, _current(entries, question, within), proven, within)
        if totals:
            result.count = sum(run.count for run in runs) % 2**64
            require(result.count <= statement.end, "the count exceeds the number of leaves")
            if within.sum is not None:
                result.sum = (sum(run.sum for run in runs) + 2**255) % 2**256 - 2**255
    require(reached == (high, 0), "the last pages are missing")

    # Step 11.
    require(question.as_of_seq is None or covered > question.as_of_seq, "as_of_seq is not covered")
    _check_since(since, caller, checkpoint, covered)
    return result


def _proven_leaves(items: object, path: object, checkpoint: Checkpoint) -> list[Leaf]:
    """Step 3."""
    leaves = [read_leaf(item) for item in array(items)]
    if leaves:
        root = root_from(checkpoint.size, [(leaf.seq, leaf.hash) for leaf in leaves], path)
        require(root == checkpoint.root, "the leaves are not in the checkpoint's tree")
    else:
        require(path == b"", "a path without leaves is not empty")
    return leaves


def _statement(head: list[Leaf]) -> tuple[Statement, int]:
    """Step 4. Returns the statement and `covered`."""
    require(len(head) <= 18, "the head has more than 18 leaves")
    headers = [leaf.seq for leaf in head if leaf.kind == Kind.HEADER and leaf.body is None]
    others = [leaf for leaf in head if leaf.seq not in headers]
    require(len(others) == 1 and is_statement(others[0]), "the head needs exactly one statement")
    statement = read_statement(others[0])
    require(headers[:1] == [statement.end - 1], "the head does not begin with leaf E - 1")
    covered = statement.end
    while covered in headers or covered == others[0].seq:
        covered += 1
    require(headers[-1] < covered, "the head has a header after a gap")
    return statement, covered


def _check_facts(checkpoint: Checkpoint, statement: Statement, conditions: bytes) -> None:
    """Step 4, for the line with the facts."""
    if checkpoint.facts is None:
        return
    items, path = array(sequence(checkpoint.facts), 2)
    leaves = _proven_leaves(array(items, 1), path, checkpoint)
    facts = read_facts(leaves[0])
    if facts is None or leaves[0].seq >= statement.end:
        raise Refused("the line has no facts from before the statement's end")
    require(facts.expired <= statement.erased, "more records have expired than are erased")
    named = document(decode(conditions))
    key = named.get("$key")
    is_of_one_key = isinstance(key, str) or (isinstance(key, dict) and "$eq" in key)
    require(facts.ended in (None, *named) or is_of_one_key, "the answer counts ended records")


def _bound(item: object) -> Bound:
    data, seq = array(item, 2)
    return typed(data, bytes), unsigned(seq)


def _runs(items: object, within: Map, bounds: tuple[Bound, Bound], totals: bool) -> list[Run]:
    """Steps 5 to 7."""
    pairs = zip(array(items, len(within.ends)), within.runs(), strict=True)
    runs = [read_run(item, within, leaves, bounds, totals) for item, leaves in pairs]
    root = map_root((end, run.n, run.tree) for end, run in zip(within.ends, runs, strict=True))
    require(root == within.root, "the runs do not lead to the root of the map")
    return runs


def _advance(
    reached: Bound,
    bounds: tuple[Bound, Bound],
    entries: list[Entry],
    question: Question,
    within: Map,
) -> Bound:
    """Step 8. Returns the bound at which the next page continues."""
    start, stop = bounds
    newest_of_keys = question.form == "records" and not within.fields
    if start != reached:
        at_entry = bool(entries) and (entries[0].value, entries[0].seq) == start
        skips = at_entry and reached == (start[0], 0) and question.sees(start[1])
        require(newest_of_keys and skips, "a page does not continue the one before it")
    if not newest_of_keys or stop[1] == 0:
        return stop
    at_as_of = stop[1] - 1 == question.as_of_seq and stop[0].endswith(b"\0")
    require(at_as_of, "a page ends among the revisions of a key")
    return after(stop[0]), 0


def _current(entries: list[Entry], question: Question, within: Map) -> list[Entry]:
    """Step 9. Returns the entries of the result."""
    seen = [entry for entry in entries if question.sees(entry.seq) and question.sees(entry.by)]
    if not within.fields:
        require(not any(entry.by for entry in entries), "the key map has an ending")
        return seen if question.form == "history" else list({e.value: e for e in seen}.values())
    current: list[Entry] = []
    for entry in seen:
        if entry.by:
            require(current[-1:] == [entry._replace(by=0)], "an ending lacks its own entry")
            current.pop()
        else:
            current.append(entry)
    return current


def _add_records(result: Result, entries: list[Entry], leaves: list[Leaf], within: Map) -> None:
    """Step 10."""
    records = {leaf.seq: leaf for leaf in leaves if leaf.kind == Kind.RECORD}
    erasures = [read_erasure(leaf) for leaf in leaves if leaf.kind == Kind.ERASURE]
    require(len(records) + len(erasures) == len(leaves), "a page has a leaf of another kind")
    require(sorted(entry.seq for entry in entries) == list(records), "a page has other records")
    erased = []
    for entry in entries:
        # Without a body, only a record whose leaf has the key has a value, and only in the key map.
        record = records[entry.seq]
        require(within.value(record) == entry.value, f"record {entry.seq} has another value")
        if record.body is None:
            require(any(each.names(entry.seq) for each in erasures), "a body is withheld")
            erased.append(entry.seq)
        else:
            record.document()
            result.records.append(entry.seq)
    require(all(any(map(each.names, erased)) for each in erasures), "an erasure leaf is unused")
    result.erased += erased
    result.count = len(result.records)


def _check_since(since: object, caller: Caller, checkpoint: Checkpoint, covered: int) -> None:
    """Step 11, for the caller's checkpoint."""
    size, path = (checkpoint.size, b"") if since is None else array(since, 2)
    unsigned(size)
    require(len(typed(path, bytes)) % 32 == 0, "a path has a partial hash")
    if caller.since is None:
        return
    held = read_checkpoint(caller.since, caller.keys)
    names = {each.origin.split("~")[0] for each in (held, checkpoint)}
    require(len(names) == 1, "the caller's checkpoint is of another collection")
    require(covered >= held.size, "the answer does not cover the caller's checkpoint")
    require(size == held.size, "the answer lacks a path from the caller's checkpoint")
    check_consistency((held.size, held.root), (checkpoint.size, checkpoint.root), path)

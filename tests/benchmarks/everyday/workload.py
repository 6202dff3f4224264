"""The data of the benchmark, its calls, and their arguments.

Events have six fields, a schema, and indexes on (user, time), on the time, and on a unique
reference. A user has about 100 events, and a day has 3,000. Accounts have revisions. Notes have a
word index.
"""

import random
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

BATCH_RECORDS = 1_000
EVENTS_PER_USER = 100
EVENTS_PER_DAY = 3_000
RANGE_RECORDS = 10_000
PAGE_END = 500
FEED_RECORDS = 1_000
ACCOUNT_COUNT = 100
REVISION_COUNT = 20
NOTES_MAX = 30_000
FIRST_MS = 1_767_225_600_000
STEP_MS = 86_400_000 // EVENTS_PER_DAY
ACTIONS = ["login", "logout", "view", "search", "order", "payment", "refund", "export"]
WORD_COUNT = 5_000

# A key and its document.
type Item = tuple[str, dict[str, Any]]


class Workload:
    def __init__(self, record_count: int, seed: int) -> None:
        self.record_count = record_count
        self.chance = random.Random(seed)
        self.event_count = 0
        self.erased_count = 0
        letters = "abcdefghijklmnopqrstuvwxyz"
        self.words = ["".join(self.chance.choices(letters, k=7)) for _ in range(WORD_COUNT)]

    def first_events(self) -> Iterator[Item]:
        return (self.new_event() for _ in range(self.record_count))

    def first_notes(self) -> list[Item]:
        count = min(self.record_count, NOTES_MAX)
        return [(f"n{number:06}", {"text": self.text(20)}) for number in range(count)]

    def first_accounts(self) -> list[str]:
        """The first half has a fixed history, and the writes change the second half."""
        return [f"a{number:03}" for number in range(2 * ACCOUNT_COUNT)]

    def first_updates(self) -> list[str]:
        return self.first_accounts()[:ACCOUNT_COUNT] * (REVISION_COUNT - 1)

    def new_event(self) -> Item:
        number = self.event_count
        self.event_count += 1
        return f"e{number:09}", {
            "user": self.user(),
            "time": time_of(number),
            "action": self.chance.choice(ACTIONS),
            "amount": self.chance.randrange(10**9),
            "reference": reference_of(number),
            "note": self.text(6),
        }

    def text(self, word_count: int) -> str:
        return " ".join(self.chance.choices(self.words, k=word_count))

    def user(self) -> str:
        return f"u{self.chance.randrange(max(self.record_count // EVENTS_PER_USER, 1)):06}"

    def number(self) -> int:
        return self.chance.randrange(self.record_count)

    def key(self) -> str:
        return f"e{self.number():09}"

    def period(self, event_count: int) -> list[dict[str, int]]:
        """The times of successive events: that of the first, and that after the last."""
        event_count = min(event_count, self.record_count)
        first = self.chance.randrange(self.record_count - event_count + 1)
        return [time_of(first), time_of(first + event_count)]

    def old_account(self) -> str:
        return f"a{self.chance.randrange(ACCOUNT_COUNT):03}"

    def busy_accounts(self, count: int) -> list[str]:
        return [
            f"a{ACCOUNT_COUNT + it:03}" for it in self.chance.sample(range(ACCOUNT_COUNT), count)
        ]

    def unerased_note(self) -> str:
        self.erased_count += 1
        return f"n{self.erased_count:06}"


def time_of(number: int) -> dict[str, int]:
    return {"$ms": FIRST_MS + number * STEP_MS}


def reference_of(number: int) -> str:
    """Unique, and in another order than the events."""
    return f"{number * 0x9E3779B97F4B % 2**48:012x}"


class Call(NamedTuple):
    name: str
    title: str
    argument: Callable[[Workload], Any]
    # Whether it counts in the mean.
    is_everyday: bool = True
    # The most calls in a round.
    count_max: int = 100_000


_CALLS = [
    Call("load", "a load in batches of 1,000", lambda _: None),
    Call("get_many", "`get_many` of 20 keys", lambda it: [it.key() for _ in range(20)]),
    Call("find_one", "`find_one` by the unique index", lambda it: reference_of(it.number())),
    Call("newest", "a user's newest 20 events", Workload.user),
    Call("newest_models", "the same as models", Workload.user),
    Call("count", "`count` of a user's events", Workload.user),
    Call("sum", "the sum of a user's amounts", Workload.user),
    Call("day", "one day, grouped by action", lambda it: it.period(EVENTS_PER_DAY)),
    Call("page", "the tenth page of 50, by `skip`", lambda it: it.period(PAGE_END)[1]),
    Call("history", "`history` of 20 revisions", Workload.old_account),
    Call("range", "10,000 records of a range", lambda it: it.period(RANGE_RECORDS)),
    Call("largest", "the ten largest amounts", lambda _: None),
    Call("contains", "`$contains` in all records", lambda it: it.text(1)),
    Call("get", "`get`", Workload.key, False),
    Call("declare", "declaring an existing collection", lambda _: None, False),
    Call("diff", "`diff` of two revisions", Workload.old_account, False),
    Call("words", "a search for a word", lambda it: it.text(1), False),
    Call("feed", "the first 1,000 changes", lambda _: FEED_RECORDS, False),
    Call("receipt", "a receipt, against the peer's `get`", Workload.key, False),
    Call("frame", "a data frame of 10,000 records", lambda it: it.period(RANGE_RECORDS), False),
    Call("insert", "`insert`", Workload.new_event),
    Call("insert_model", "`insert` of a model", Workload.new_event),
    Call("insert_named", "`insert` with a request id", Workload.new_event),
    Call("update", "`update`", lambda it: it.busy_accounts(1)[0]),
    Call(
        "transfer",
        "a transfer: one insert and two updates",
        lambda it: [it.new_event(), *it.busy_accounts(2)],
    ),
    Call("ten", "a transaction of ten inserts", lambda it: [it.new_event() for _ in range(10)]),
    Call("erase", "erasing a record, against `DELETE`", Workload.unerased_note, False, 20),
    Call("open", "opening again, and one `get`", Workload.key, False, 5),
]
CALLS = {call.name: call for call in _CALLS}

"""Cooperation with gevent, whose greenlets share one thread, and with pools of threads.

The native part calls this.
"""

import sys
import threading
from contextvars import ContextVar

from blockdb import _native

PAUSE_S_MIN, PAUSE_S_MAX = 0.001, 0.02
"""A waiting greenlet looks for its result at intervals that grow between these limits."""

_inside: ContextVar[tuple[tuple[int, _native.Transaction], ...]] = ContextVar(
    "blockdb_green", default=()
)
"""The transactions whose code is running, outermost first, each with the id of its thread or
greenlet. Another thread can get a copy of the context, and may wait for these transactions."""


def _is_active() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("socket"))


def has_duties() -> bool:
    """Whether this thread handles signals or runs greenlets, so that it must not block for long."""
    return _is_active() or threading.main_thread().ident == threading.get_ident()


def pause(waited_s: float) -> bool:
    """Lets the other greenlets run during a wait. Without gevent, returns false at once."""
    if not _is_active():
        return False
    sys.modules["gevent"].sleep(min(max(waited_s / 8, PAUSE_S_MIN), PAUSE_S_MAX))
    return True


def _may_change_thread() -> bool:
    """Whether a `with` block that begins here can end on another thread.

    FastAPI runs the halves of a dependency with `yield` in the pool of AnyIO, each in a context of
    its own. A mark on the thread would stay, and later requests would seem to be in the
    transaction.
    """
    return type(threading.current_thread()).__module__.startswith("anyio.")


def enter(transaction: _native.Transaction) -> None:
    """Records that the current thread or greenlet starts to run the code of `transaction`."""
    if _is_active() or _may_change_thread():
        _native.use_contexts()
        _inside.set((*_inside.get(), (threading.get_ident(), transaction)))
    else:
        transaction.enter()


def leave(transaction: _native.Transaction) -> None:
    """Ends the effect of `enter`."""
    others = tuple(each for each in _inside.get() if each[1] is not transaction)
    if len(others) < len(_inside.get()):
        _inside.set(others)
    else:
        transaction.leave()


def inside() -> list[_native.Transaction]:
    return [transaction for thread, transaction in _inside.get() if thread == threading.get_ident()]

"""Loopback ports for servers that cannot choose their own. All other servers listen on port 0.

A test cannot bind port 0, close the socket and use the port later, because the system can give the
port to another socket in between. So reserved ports are below the range that the system assigns.
To keep other tests away, the process holds the UDP port with the same number until it ends.
`tests/support/src/ports.rs` follows the same rule.
"""

import os
import socket
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import chain

# Linux assigns ports from 32,768, and macOS and Windows from 49,152.
RANGE = range(21_000, 32_000)

# The distances from its `--port` of the six ports that `blockdb dev` uses for three nodes.
DEV_CLUSTER_OFFSETS = (0, 1, 2, 10, 11, 12)

# The reservations of this process.
_reserved: list[ExitStack] = []


def reserve_port(offsets: Sequence[int] = (0,)) -> int:
    """Reserves the ports at these distances from a base until the process ends. Returns the base.

    A reserved port refuses connections until the test listens on it.
    """
    # Processes begin at different ports. So a port is rarely used again while clients of an
    # earlier test still call it.
    first = os.getpid() * 20 % len(RANGE)
    for base in chain(RANGE[first:], RANGE[:first]):
        if _try_reserve([base + offset for offset in offsets]):
            return base
    raise AssertionError(f"no port of {RANGE} is free")


def _try_reserve(ports: list[int]) -> bool:
    with ExitStack() as sockets:
        try:
            for port in ports:
                reservation = sockets.enter_context(socket.socket(type=socket.SOCK_DGRAM))
                reservation.bind(("127.0.0.1", port))
                # A program that is not a test may listen there.
                socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            return False
        _reserved.append(sockets.pop_all())
    return True

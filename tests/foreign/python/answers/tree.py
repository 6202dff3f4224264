"""Merkle trees of proof.md: roots, paths for several positions, and consistency."""

import hashlib
from collections.abc import Sequence
from itertools import pairwise

from encoding import Refused, require, typed


def sha256(*parts: bytes) -> bytes:
    return hashlib.sha256(b"".join(parts)).digest()


def _node(left: bytes, right: bytes) -> bytes:
    return sha256(b"\x01", left, right)


def _split(size: int) -> int:
    """The largest power of two below the size."""
    return 1 << ((size - 1).bit_length() - 1)


class _Path:
    """The hashes of a path that are not used yet."""

    def __init__(self, item: object) -> None:
        data = typed(item, bytes)
        require(len(data) % 32 == 0, "a path has a partial hash")
        self._hashes = (data[at : at + 32] for at in range(0, len(data), 32))

    def take(self) -> bytes:
        for found in self._hashes:
            return found
        raise Refused("a path is too short")

    def finish(self) -> None:
        require(next(self._hashes, None) is None, "a path is too long")


def root_of(hashes: Sequence[bytes]) -> bytes:
    """The root of a tree that has at least one leaf."""
    return root_from(len(hashes), list(enumerate(hashes)), b"")


def root_from(size: int, shown: Sequence[tuple[int, bytes]], path: object) -> bytes:
    """The root to which the path leads from the hashes at some positions."""
    positions = [position for position, _ in shown]
    require(all(a < b for a, b in pairwise([*positions, size])), "the positions are invalid")
    hashes = _Path(path)

    def walk(first: int, end: int, inside: Sequence[tuple[int, bytes]]) -> bytes:
        if not inside:
            return hashes.take()
        if end - first == 1:
            return inside[0][1]
        middle = first + _split(end - first)
        left = [each for each in inside if each[0] < middle]
        return _node(walk(first, middle, left), walk(middle, end, inside[len(left) :]))

    root = walk(0, size, shown)
    hashes.finish()
    return root


def check_consistency(old: tuple[int, bytes], new: tuple[int, bytes], path: object) -> None:
    """Checks a path between two trees, each a size and a root (RFC 9162, section 2.1.4)."""
    require(0 < old[0] <= new[0], f"a tree of {new[0]} leaves cannot continue one of {old[0]}")
    hashes = _Path(path)

    def roots(old_size: int, new_size: int, leftmost: bool) -> tuple[bytes, bytes]:
        if old_size == new_size:
            shared = old[1] if leftmost else hashes.take()
            return shared, shared
        middle = _split(new_size)
        if old_size <= middle:
            before, after = roots(old_size, middle, leftmost)
            return before, _node(after, hashes.take())
        before, after = roots(old_size - middle, new_size - middle, False)
        left = hashes.take()
        return _node(left, before), _node(left, after)

    require(roots(old[0], new[0], True) == (old[1], new[1]), "the trees are not consistent")
    hashes.finish()

"""Verifier keys and signed checkpoints of proof.md.

Only keys of the type Ed25519 are read. Rules in the file of keys and the line `blockdb/replaces`
raise `NotImplementedError`, so that they cannot pass unchecked.
"""

import base64
import re
from dataclasses import dataclass

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from encoding import Refused, require, sized, unsigned
from tree import sha256

LOG, WITNESS, ML_DSA_WITNESS = b"\x01", b"\x04", b"\x06"
NUMBER = "0|[1-9][0-9]{0,19}"
UUID = "[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"

# The prime of Ed25519, and the y coordinates of its eight points of small order.
PRIME = 2**255 - 19
ORDER_8 = 0x7A03AC9277FDC74EC6CC392CFA53202A0F67100D760B3CBA4FD84D3D706A17C7
SMALL_ORDER = {0, 1, PRIME - 1, ORDER_8, PRIME - ORDER_8}


@dataclass(frozen=True)
class Key:
    name: str
    type: bytes
    public: bytes
    size_max: int

    def covers(self, origin: str) -> bool:
        of_collection = re.search(f"(^|/){UUID}/(?!{UUID}$)[^/]+$", self.name)
        log = "" if of_collection else "(/[^/~]+(~([2-9]|[1-9][0-9]+))?)?"
        return re.fullmatch(re.escape(self.name) + log, origin) is not None

    def verify(self, signature: bytes, message: bytes) -> None:
        for point in (self.public, sized(signature, 64)[:32]):
            y = int.from_bytes(point, "little") % 2**255
            require(y < PRIME and y not in SMALL_ORDER, "a point of Ed25519 is weak")
        try:
            Ed25519PublicKey.from_public_bytes(self.public).verify(signature, message)
        except InvalidSignature as error:
            raise Refused(f"the signature of {self.name} is invalid") from error


@dataclass(frozen=True)
class Checkpoint:
    origin: str
    size: int
    root: bytes
    witnesses: int
    facts: bytes | None


def read_keys(text: str) -> list[Key]:
    keys = []
    for line in text.split("\n"):
        if not line or line.startswith("#"):
            continue
        if line.startswith(("accept ", "witnesses ")):
            raise NotImplementedError(f"the rule {line!r}")
        name, key_id, encoded, until = _match(
            rf"([^\s+]+)\+([0-9a-f]{{8}})\+(\S+)(?: until ({NUMBER}))?", line
        )
        data = _base64(encoded)
        require(_key_id(name, data).hex() == key_id, f"the key of {name} has another id")
        if data[:1] == ML_DSA_WITNESS:
            raise NotImplementedError("witnesses with ML-DSA-44")
        if data[:1] in (LOG, WITNESS):
            keys.append(Key(name, data[:1], sized(data[1:], 32), int(until or 2**64)))
    return keys


def read_checkpoint(note: str, keys: list[Key]) -> Checkpoint:
    """Returns the checkpoint of a note that a log key has signed."""
    require(len(note.encode()) <= 524_288, "the note is too long")
    require(not re.search(r"[\x00-\x09\x0b-\x1f]", note), "the note has a control character")
    text, block = _match(r"((?:[^\n]+\n){3,})\n((?:[^\n]+\n){1,100})", note)
    origin, digits, encoded = _match(rf"(?s)([^\s+]+)\n({NUMBER})\n([^\n]+)\n.*", text)
    size, root = unsigned(int(digits)), sized(_base64(encoded), 32)
    require(len(origin.encode()) <= 255, "the origin is too long")
    require(size > 0 or root == sha256(), "an empty log has another root")

    signed = False
    facts = None
    witnesses: list[Key] = []
    for line in block.split("\n")[:-1]:
        name, encoded = _match(r"— ([^\s+]+) (\S+)", line)
        data = _base64(encoded, exact=False)
        require(len(data) > 4, "a signature is empty")
        if name == "blockdb/replaces":
            raise NotImplementedError("later logs")
        if name == "blockdb/facts" and data[:4] == _key_id(name, b"\xffblockdb/facts@1"):
            facts = facts or data[4:]
        signers = [key for key in keys if data[:4] == _key_id(name, key.type + key.public)]
        logs = [key for key in signers if key.type == LOG and name == origin and key.covers(name)]
        if logs:
            key = min(logs, key=lambda key: (-len(key.name), key.size_max))
            key.verify(_base64(encoded)[4:], text.encode())
            signed |= size <= key.size_max
        for key in signers:
            if key.type == WITNESS and key.name == name:
                time = int.from_bytes(data[4:12], "big")
                require(time < 2**63, "the time of a cosignature is too large")
                key.verify(_base64(encoded)[12:], f"cosignature/v1\ntime {time}\n{text}".encode())
                lines = [other for other in keys if other.public == key.public]
                if name != origin and all(size <= other.size_max for other in lines):
                    witnesses.append(key)
    require(signed, "the checkpoint lacks the signature of a trusted key")
    return Checkpoint(origin, size, root, len({_names_of(key, keys) for key in witnesses}), facts)


def _names_of(witness: Key, keys: list[Key]) -> frozenset[str]:
    """All names of one witness. Lines with the same name or the same key describe one witness."""
    lines = [key for key in keys if key.type == WITNESS]
    names = {witness.name}
    while True:
        publics = {key.public for key in lines if key.name in names}
        more = {key.name for key in lines if key.public in publics}
        if more == names:
            return frozenset(names)
        names = more


def _key_id(name: str, key: bytes) -> bytes:
    return sha256(name.encode(), b"\n", key)[:4]


def _match(pattern: str, text: str) -> tuple[str, ...]:
    found = re.fullmatch(pattern, text)
    if found is None:
        raise Refused(f"malformed text {text[:80]!r}")
    return found.groups("")


def _base64(text: str, exact: bool = True) -> bytes:
    """Decodes base64. If it is exact, the pad bits must be zero."""
    try:
        data = base64.b64decode(text, validate=True)
    except ValueError as error:
        raise Refused(f"invalid base64: {error}") from error
    require(not exact or base64.b64encode(data).decode() == text, "base64 has stray bits")
    return data

"""Checks the corpus with third-party Python packages: `check.py CORPUS`.

Each tool is a function from a case to True or False. It must accept genuine input and reject every case with a flipped
bit. The exceptions are the fields in its BLIND table, each with its reason. The tool must accept changes in these
fields, so that the table stays correct. Tile folders are compared with those that the tools build. The tools also read
them, with and without a flipped bit.
"""

import base64
import json
import logging
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

import aics_tlog
import proofbundle.checkpoint
import proofbundle.tlogproof
import scitt_cose
import tlog_scales.reader
import tlog_scales.signing
import tlog_scales.tiles
import tlog_scales.tlog
import tlog_scales.writer

CORPUS = pathlib.Path(sys.argv[1])
KEYS = json.loads((CORPUS / "keys.json").read_text("utf-8"))
ORIGIN = KEYS["origin"]
CHECKS = 0


def check(holds, claim):
    global CHECKS
    CHECKS += 1
    if not holds:
        sys.exit(f"FAILED: {claim}")


def binary(text):
    return base64.b64decode(text, validate=True)


def path(case):
    return [binary(text) for text in case["path"]]


def hexadecimal(case, name):
    return binary(case[name]).hex()


# aics-tlog: keys, notes, cosignatures, proofs, tiles.


def aics_checkpoint(case):
    witness = [aics_tlog.parse_vkey(KEYS["witness"])]
    log = aics_tlog.parse_vkey(KEYS["log"])
    note = aics_tlog.parse_note(case["note"])
    found = aics_tlog.verify_checkpoint(note, log, witness, 1, expected_origin=ORIGIN)
    return found.ok and (found.size, found.root) == (case["size"], binary(case["root"]))


def aics_inclusion(case):
    leaf, root = aics_tlog.leaf_hash(binary(case["leaf"])), binary(case["root"])
    return aics_tlog.verify_inclusion(leaf, case["index"], case["size"], path(case), root)


def aics_consistency(case):
    roots = binary(case["old_root"]), binary(case["new_root"])
    return aics_tlog.verify_consistency(case["old_size"], case["new_size"], *roots, path(case))


# proofbundle: a tlog-proof with its checkpoint and cosignatures in one call.


def proofbundle_checkpoint(case):
    found = proofbundle.checkpoint.verify_witnessed_checkpoint(
        case["note"], KEYS["log"], [KEYS["witness"]], threshold=1, expected_origin=ORIGIN
    )
    return found["ok"] and found["tree_size"] == case["size"] and found["root"] == binary(case["root"])


def proofbundle_proof(case):
    found = proofbundle.tlogproof.verify_tlog_proof(
        case["proof"], binary(case["leaf"]), KEYS["log"], [KEYS["witness"]], threshold=1, expected_origin=ORIGIN
    )
    return found["ok"]


# tlog-scales: checkpoints, proofs, tiles.


def scales_checkpoint(case):
    checkpoint = tlog_scales.tlog.Checkpoint.from_text(case["note"])
    for key in (KEYS["log"], KEYS["witness"]):
        checkpoint.verify(tlog_scales.signing.Vkey.from_string(key))
    return (checkpoint.origin, checkpoint.size, checkpoint.root_hash) == (ORIGIN, case["size"], binary(case["root"]))


def scales_inclusion(case):
    proof = tlog_scales.tlog.InclusionProof(case["index"], case["size"], path(case))
    proof.check(tlog_scales.tiles.leaf_hash(binary(case["leaf"])), binary(case["root"]))
    return True


def scales_consistency(case):
    proof = tlog_scales.tlog.ConsistencyProof(case["old_size"], case["new_size"], path(case))
    proof.check(binary(case["old_root"]), binary(case["new_root"]))
    return True


# scitt-cose: proofs, and COSE receipts of inclusion.


def scitt_inclusion(case):
    hashes = [item.hex() for item in path(case)]
    return scitt_cose.verify_inclusion(
        hexadecimal(case, "leaf"), case["index"], case["size"], hashes, hexadecimal(case, "root")
    )


def scitt_consistency(case):
    roots = hexadecimal(case, "old_root"), hexadecimal(case, "new_root")
    hashes = [item.hex() for item in path(case)]
    return scitt_cose.verify_consistency(*roots, case["old_size"], case["new_size"], hashes)


def scitt_receipt(case):
    found = scitt_cose.verify_receipt(
        binary(case["receipt"]), leaf_entry_hex=hexadecimal(case, "leaf"), log_public_key_pem=KEYS["cose_pem"]
    )
    return found.ok and found.root == hexadecimal(case, "root")


TOOLS = {
    "proofbundle": {"checkpoint": proofbundle_checkpoint, "proof": proofbundle_proof},
    "tlog-scales": {
        "checkpoint": scales_checkpoint,
        "inclusion": scales_inclusion,
        "consistency": scales_consistency,
    },
    "scitt-cose": {"inclusion": scitt_inclusion, "consistency": scitt_consistency, "cose": scitt_receipt},
    "aics-tlog": {"checkpoint": aics_checkpoint, "inclusion": aics_inclusion, "consistency": aics_consistency},
}

BLIND = {
    ("scitt-cose", "cose", "size and index"): "the signature of RFC 9942 covers the root and neither of them",
}


def accepts(tool, case):
    # Some tools reject a case with an exception, and each uses its own types.
    try:
        return tool(case)
    except Exception:
        return False


def judge_cases():
    cases = [json.loads(line) for line in (CORPUS / "cases.jsonl").read_text("utf-8").splitlines()]
    for name, kinds in TOOLS.items():
        for kind, tool in kinds.items():
            counts = {"accepted": 0, "refused": 0, "not seen": 0}
            for case in (case for case in cases if case["kind"] == kind):
                field, accepted = case["field"], accepts(tool, case["input"])
                due = field is None or (name, kind, field) in BLIND
                check(accepted == due, f"{name}, {kind}, {case['name']}, field {field}: {accepted}")
                counts["accepted" if field is None else "not seen" if accepted else "refused"] += 1
            check(counts["accepted"] >= 5 and counts["refused"] >= 50, f"{name} saw {counts} of {kind}")
            print(f"{name:12} {kind:12} " + ", ".join(f"{count} {what}" for what, count in counts.items()))


def files_below(folder):
    return {str(file.relative_to(folder)): file for file in folder.rglob("*") if file.is_file()}


def lines_of(log):
    return [f"record {number}".encode() for number in range(log["size"])]


def aics_builds(log, folder):
    aics_tlog.TileWriter(lines_of(log)).write_to(folder)


def scales_builds(log, folder):
    writer = tlog_scales.writer.TilesWriter.create(folder / "log", ORIGIN)
    for leaf in lines_of(log):
        writer.add_leaf(leaf)
    writer.commit([tlog_scales.signing.DummySigner()])


def aics_audits(log, folder):
    """Verifies the signed checkpoint, every tile and every entry."""
    reader = aics_tlog.FileSystemTileReader(folder)
    note = aics_tlog.parse_note((folder / "checkpoint").read_bytes())
    head = aics_tlog.verify_checkpoint(note, aics_tlog.parse_vkey(KEYS["log"]), expected_origin=ORIGIN)
    check(head.ok, f"aics-tlog: checkpoint of {folder}")
    aics_tlog.audit_tiles(reader, head.size, head.root)
    return True


def scales_believes(log, folder, leaf):
    """Verifies one leaf of the signed checkpoint with a proof built from the tiles."""
    reader = tlog_scales.reader.TilesReader(LocalFiles(folder))
    head = reader.get_checkpoint()
    head.verify(tlog_scales.signing.Vkey.from_string(KEYS["log"]))
    proof = reader.get_inclusion_proof(leaf, head.size)
    proof.check(tlog_scales.tiles.leaf_hash(reader.get_entry(leaf)), head.root_hash)
    return head.origin == ORIGIN


class LocalFiles:
    """Gives tlog-scales access to the folder."""

    def __init__(self, folder):
        self.folder = folder

    def get(self, *parts):
        file = self.folder.joinpath(*parts)
        return file.read_bytes() if file.is_file() else None


def judge_folders():
    builders = {"tlog-scales": scales_builds, "aics-tlog": aics_builds}
    for line in (CORPUS / "logs.jsonl").read_text("utf-8").splitlines():
        log = json.loads(line)
        folder = CORPUS / log["folder"]
        ours = {name: file for name, file in files_below(folder).items() if name != "checkpoint"}
        if log["folder"].isdigit():
            for name, build in builders.items():
                with tempfile.TemporaryDirectory() as place:
                    build(log, pathlib.Path(place))
                    built = files_below(pathlib.Path(place))
                    built = {name[name.index("tile/") :]: file for name, file in built.items() if "tile/" in name}
                    check(set(built) == set(ours), f"{name}: the files of {folder.name}")
                    for path, file in ours.items():
                        check(file.read_bytes() == built[path].read_bytes(), f"{name}: {path} of {folder.name}")
        check(aics_audits(log, folder), f"aics-tlog: {folder.name}")
        for leaf in {0, log["size"] // 2, log["size"] - 1}:
            check(scales_believes(log, folder, leaf), f"tlog-scales: leaf {leaf} of {folder.name}")
        for flip in log["flips"]:
            flipped(log, folder, flip)
        flips = len(log["flips"])
        print(f"tile folder  {folder.name:12} {len(ours)} files, {flips} flipped bits, {', '.join(builders)}")


def flipped(log, folder, flip):
    """Checks that every tool rejects the folder while the bit is flipped. Restores the file afterwards."""
    file = folder / flip["path"]
    genuine = file.read_bytes()
    changed = bytearray(genuine)
    changed[flip["byte"]] ^= 1
    what = f"{flip['path']} byte {flip['byte']} of {folder.name}"
    check(scales_believes(log, folder, flip["leaf"]), f"tlog-scales: {what}, not flipped")
    file.write_bytes(changed)
    try:
        check(not accepts(lambda _: aics_audits(log, folder), None), f"aics-tlog: {what}")
        check(not accepts(lambda _: scales_believes(log, folder, flip["leaf"]), None), f"tlog-scales: {what}")
    finally:
        file.write_bytes(genuine)


def run_the_documented_commands():
    """Runs the auditor commands of docs/audit/other-programs.md in a folder with the output of a database."""
    if not (CORPUS / "handed").exists():
        return
    page = pathlib.Path(__file__).parents[3] / "docs" / "audit" / "other-programs.md"
    blocks = re.findall(r"^```sh\n(.*?)^```$", page.read_text("utf-8"), re.DOTALL | re.MULTILINE)
    blocks = [block for block in blocks if "pip install" not in block]
    check(len(blocks) >= 5, f"{page.name} has commands")
    binaries = pathlib.Path(sys.executable).parent
    environment = os.environ | {"PATH": f"{binaries}{os.pathsep}{os.environ['PATH']}"}
    with tempfile.TemporaryDirectory() as place:
        shutil.copytree(CORPUS / "handed", place, dirs_exist_ok=True)
        shutil.copytree(CORPUS / "exported", pathlib.Path(place) / "log")

        def run(script):
            return subprocess.run(["sh", "-euc", script], cwd=place, env=environment, capture_output=True, text=True)

        found = run("".join(blocks))
        check(found.returncode == 0, f"the commands of {page.name}: {found.stdout}{found.stderr}")
        print(f"{page.name}: {len(blocks)} blocks of commands")
        # The commands of each block must fail if a file they read was changed.
        for name in ("leaf.bin", "body.bin", "salt.bin", "log.key", "proof.tlog-proof", "receipt.cose", "cose.pem"):
            file = pathlib.Path(place) / name
            genuine = file.read_bytes()
            file.write_bytes(bytes([genuine[0] ^ 1]) + genuine[1:])
            check(run("".join(blocks)).returncode != 0, f"the commands of {page.name} refuse another {name}")
            file.write_bytes(genuine)


logging.disable(logging.CRITICAL)
judge_cases()
judge_folders()
run_the_documented_commands()
print(f"{CHECKS} passed, 0 failed")

"""Three nodes archive to an S3 server with versioning, while nodes and server are killed.

Records are erased meanwhile, and backups go to a second bucket each minute. The script then looks
for lost records and for erased text, and restores the backup without the bucket of the archive. At
last it grows the collection to ten times its size, and measures a backup without new records at
both sizes. The server is SeaweedFS. This needs Linux:

    unshare --map-root-user --net python3 tests/archive/cluster.py BLOCKDB WEED FOLDER [MB]
"""

import base64
import json
import os
import random
import re
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from urllib.parse import quote
from xml.etree import ElementTree

from relay import Relay, Request
from servers import BUCKET, Process, expect, request, start_s3, wait_until

PORTS = [7420, 7430, 7440]
URLS = ",".join(f"http://127.0.0.1:{port}" for port in PORTS)
DOCUMENT_BYTES = 40_000
BATCH = 25
SEGMENT_BYTES = 8 << 20
PATIENCE_S = 300
FAULTS = ["leader", "bucket", "follower", "leader", "bucket", "follower", "bucket", "leader"]
VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
OBJECT = re.compile(r"/\d{20}-\d{20}\.\w+$")


def document(number: int) -> dict[str, Any]:
    """The record with this number. No other one has a part of its text."""
    text = base64.b64encode(random.Random(number).randbytes(DOCUMENT_BYTES * 3 // 4))
    return {"id": f"e{number:09}", "text": text.decode()}


def has_text(contents: list[bytes], number: int) -> bool:
    """Whether a part of a record's text is there. Compression can cut some of the parts."""
    text = document(number)["text"].encode()
    parts = [text[start : start + 24] for start in range(0, DOCUMENT_BYTES, DOCUMENT_BYTES // 4)]
    return any(part in content for part in parts for content in contents)


def versions(bucket: str) -> list[tuple[str, str]]:
    """The name and the id of each version of each object."""
    status, body = request(BUCKET, "GET", f"/{bucket}?versions&prefix=shop/&max-keys=1000")
    expect(status == 200 and b"<IsTruncated>true" not in body, (status, body[:500]))
    found = ElementTree.fromstring(body).iterfind("{*}Version")
    return [(it.findtext("{*}Key", ""), it.findtext("{*}VersionId", "")) for it in found]


def contents(bucket: str) -> list[bytes]:
    """The content of each version of each object."""
    found = []
    for name, version in versions(bucket):
        query = "" if version == "null" else f"?versionId={version}"
        status, body = request(BUCKET, "GET", f"/{bucket}/{quote(name)}{query}")
        # Markers and lists of parts are replaced all the time.
        expect(status == 200 or (status == 404 and not OBJECT.search(name)), (name, status))
        found.append(body)
    return found


def memory_mb(node: Process, field: str) -> float:
    """A field of the status of a process."""
    lines = Path(f"/proc/{node.running.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(field)) / 1024


class Run:
    """The servers, and the steps."""

    def __init__(self, blockdb: str, weed: str, folder: Path, ending: ExitStack) -> None:
        self.blockdb, self.folder, self.written = blockdb, folder, 0
        self.erased: list[int] = []
        self.bucket = start_s3(weed, folder)
        ending.callback(self.bucket.kill)
        expect(request(BUCKET, "PUT", "/backups")[0] == 200, "the second bucket is refused")
        expect(request(BUCKET, "PUT", "/old?versioning", VERSIONING)[0] == 200, "no versioning")
        self.relay = Relay()
        os.environ.update(
            AWS_ENDPOINT_URL=self.relay.url,
            BLOCKDB_ARCHIVE_PLACE="s3://old/shop",
            BLOCKDB_ARCHIVE_AFTER="0s",
            BLOCKDB_BACKUP_PLACE="s3://backups/shop",
            BLOCKDB_BACKUP_SCHEDULE="1m",
        )
        self.ok("cluster", "init", db=f"{folder}/{PORTS[0]}")
        self.nodes = []
        for port in PORTS:
            serve = [blockdb, "--db", f"{folder}/{port}", "serve"]
            own = ["--listen", f"127.0.0.1:{port}", "--peer-listen", f"127.0.0.1:{port + 1}"]
            joining = ["--join", f"127.0.0.1:{PORTS[0] + 1}", *own] if self.nodes else []
            node = Process(
                serve + joining,
                folder / f"{port}.log",
                lambda port=port: request(port, "GET", "/health/ready")[0] == 200,
            )
            ending.callback(node.kill)
            node.command = serve
            self.nodes.append(node)

    def command(self, *words: str, db: str = URLS, text: str = "") -> tuple[bool, Any]:
        """Runs `blockdb`. Returns whether it has succeeded, and its objects or its error."""
        line = [self.blockdb, "--db", db, "--output", "json", *words]
        ran = subprocess.run(
            line, input=text, capture_output=True, text=True, check=False, timeout=3 * PATIENCE_S
        )
        if ran.returncode != 0:
            return False, (words, ran.stdout[-2000:], ran.stderr[-2000:])
        return True, [json.loads(line) for line in ran.stdout.splitlines()]

    def ok(self, *words: str, db: str = URLS) -> Any:
        """The objects that a command prints. It must succeed."""
        has_succeeded, result = self.command(*words, db=db)
        expect(has_succeeded, result)
        return result

    def repeat(self, *words: str, text: str = "") -> Any:
        """Runs a command until it succeeds."""
        end = time.monotonic() + PATIENCE_S
        while not (ran := self.command(*words, text=text))[0]:
            expect(time.monotonic() < end, ran[1])
            time.sleep(0.5)
        return ran[1]

    def write(self, count: int) -> None:
        """Writes records until there are `count`."""
        while self.written < count:
            numbers = range(self.written, min(count, self.written + BATCH))
            text = "\n".join(json.dumps(document(number)) for number in numbers)
            self.repeat("import", "events", "-", "--on-existing", "skip", text=text)
            self.written = numbers.stop

    def erase(self, number: int) -> bool:
        """Erases a record. Returns whether its document has left all files and objects."""
        key = document(number)["id"]
        return self.repeat("erase", "events", key, "--reason", "asked", "--yes")[0]["is_removed"]

    def await_moves(self) -> None:
        """Waits until the leader has at most its last two segments."""

        def has_moved() -> bool:
            archive = self.repeat("describe", "events")[0].get("archive")
            return bool(archive) and archive["local_bytes"] < 2 * SEGMENT_BYTES

        wait_until("the segments have moved", has_moved, PATIENCE_S)

    def victim(self, fault: str) -> Process:
        """The process that a fault kills."""
        if fault == "bucket":
            return self.bucket
        wait_until("a node leads", lambda: bool(self.repeat("cluster", "status")[0]["leader"]))
        status = self.repeat("cluster", "status")[0]
        leader = next(it for it in status["nodes"] if it["node"] == status["leader"])
        at = PORTS.index(int(leader["address"].rsplit(":", 1)[1]))
        return self.nodes[at if fault == "leader" else at - 1]

    def suffer(self, count: int) -> None:
        """Writes `count` records. Each fault meets writes, and the erasure of an archived one."""
        self.repeat("create", "events", "--key-field", "id")
        self.write(count // 2)
        self.await_moves()
        dice, archived = random.Random(1), contents("old")
        self.erased = dice.sample(range(SEGMENT_BYTES // DOCUMENT_BYTES // 2), len(FAULTS))
        expect(all(has_text(archived, it) for it in self.erased), "the search finds no text")
        for step, (fault, number) in enumerate(zip(FAULTS, self.erased, strict=True), 1):
            victim = self.victim(fault)
            with ThreadPoolExecutor() as pool:
                end = count // 2 + count * step // len(FAULTS) // 2
                work = [pool.submit(self.write, end), pool.submit(self.erase, number)]
                time.sleep(dice.uniform(0.1, 1.5))
                victim.kill()
                time.sleep(dice.uniform(2, 8))
                victim.start()
                for each in work:
                    each.result()
            print(f"{self.written} records; killed the {fault}", flush=True)

    def check_erasures(self) -> None:
        """When the removal is reported, no version has the text. It leaves the next backup."""
        for number in self.erased:
            wait_until("a removal is reported", lambda it=number: self.erase(it), PATIENCE_S)
        self.expect_no_erased_text("old")
        scheduled = sum(node.log.read_text().count("a backup was made") for node in self.nodes)
        expect(scheduled > 0, "no backup was made by the schedule")
        self.repeat("backup", "--now")
        self.expect_no_erased_text("backups")
        print(f"{len(self.erased)} erased texts are in no version; {scheduled} scheduled backups")

    def expect_no_erased_text(self, bucket: str) -> None:
        """Searches all versions in a bucket. The neighbours of the records must be found."""
        found = contents(bucket)
        kept = {number + 1 for number in self.erased} - set(self.erased)
        expect(all(has_text(found, it) for it in kept), f"the search finds no text in {bucket}")
        left = [number for number in self.erased if has_text(found, number)]
        expect(not left, f"{bucket} still has the texts of {left}")

    def compare(self, db: str) -> None:
        """A database has all records that were not erased."""
        found = [record["document"] for record in self.ok("find", "events", "{}", db=db)]
        wanted = [document(it) for it in range(self.written) if it not in self.erased]
        expect(sorted(found, key=lambda it: it["id"]) == wanted, f"the records of {db} differ")

    def check_stopped(self) -> None:
        """Verifies each node, and restores the backup. Then the nodes run without a schedule."""
        for node in self.nodes:
            node.running.terminate()
        for node in self.nodes:
            expect(node.running.wait(PATIENCE_S) == 0, f"a node has failed; see {node.log}")
        for port in PORTS:
            self.ok("verify", db=f"{self.folder}/{port}")

        # The new database has no archive, and every request passes the relay.
        settings = {it: os.environ.pop(it) for it in list(os.environ) if "BLOCKDB_ARCHIVE" in it}
        restored, first = f"{self.folder}/restored", len(self.relay.requests)
        self.ok("restore", "s3://backups/shop", db=restored)
        self.ok("verify", db=restored)
        self.compare(restored)
        paths = [it.path for it in self.relay.requests[first:]]
        expect(bool(paths) and all(it.startswith("/backups") for it in paths), paths)
        print("the backup is restored without a request to the archive", flush=True)

        os.environ.update(settings, BLOCKDB_BACKUP_SCHEDULE="30d")
        with ThreadPoolExecutor() as pool:
            list(pool.map(Process.start, self.nodes))

    def back_up(self) -> list[Request]:
        """Makes a backup. Returns the requests of all nodes meanwhile."""
        first = len(self.relay.requests)
        self.ok("backup", "--now")
        return self.relay.requests[first:]

    def grow(self, count: int) -> None:
        """The next backup lets the server copy each new object once, and sends only the rest."""
        before = versions("old")
        self.write(count)
        self.await_moves()
        new = {
            f"old/{it[0]}" for it in versions("old") if it not in before and OBJECT.search(it[0])
        }
        requests = self.back_up()
        copied = [it.copied for it in requests if it.copied]
        sent = sum(it.sent_bytes for it in requests if it.path.startswith("/backups"))
        # The last backup has ended within one of them, and another one may have been local.
        expect(len(set(copied)) == len(copied) and len(new - set(copied)) <= 2, (new, copied))
        expect(sent < 4 * SEGMENT_BYTES, f"{sent} bytes were sent")
        print(f"{len(copied)} of {len(new)} new objects are copied once; {sent} bytes are sent")

    def measure_idle_backup(self) -> None:
        """A backup without new records copies no object, and sends only its lists."""
        seconds, growths, peaks, counts = [], [], [], []
        for _ in range(5):
            for node in self.nodes:
                # This resets the peak.
                Path(f"/proc/{node.running.pid}/clear_refs").write_text("5")
            before = [memory_mb(node, "VmRSS") for node in self.nodes]
            begun = time.monotonic()
            requests = self.back_up()
            seconds.append(time.monotonic() - begun)
            after = [memory_mb(node, "VmHWM") for node in self.nodes]
            growths.append(max(peak - start for peak, start in zip(after, before, strict=True)))
            peaks.append(max(after))
            requests = [it for it in requests if it.path.startswith("/backups")]
            counts.append(len(requests))
            sent = sum(it.sent_bytes for it in requests)
            expect(not any(it.copied for it in requests) and sent < 100_000, requests)
        print(
            f"idle backup of {self.written * DOCUMENT_BYTES // 10**6} MB: "
            f"{sorted(seconds)[2]:.2f} s (median of 5), {max(counts)} requests, "
            f"peak memory of a node {max(peaks):.0f} MB, {max(growths):.1f} MB more than before",
            flush=True,
        )


def main() -> None:
    """Runs all steps."""
    blockdb, weed, folder, *rest = sys.argv[1:]
    count = int((float(rest[0]) if rest else 24) * 1e6 / DOCUMENT_BYTES)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by a signal"))
    with ExitStack() as ending:
        run = Run(blockdb, weed, Path(folder).resolve(), ending)
        run.suffer(count)
        run.check_erasures()
        run.compare(URLS)
        run.check_stopped()
        run.repeat("backup", "--now")
        run.measure_idle_backup()
        run.grow(10 * count)
        run.measure_idle_backup()


main()

"""Fills a collection that is five times as large as its disk, while server and bucket are killed.

The bucket is SeaweedFS, an S3 server. The disk is a tmpfs in a mount namespace of this process, so
it needs that much memory, and Linux. The script then compares answers with the records that it has
written, runs `verify`, and damages objects:

    unshare --map-root-user --mount --net python3 tests/archive/large.py BLOCKDB WEED FOLDER [GB]
"""

import base64
import hashlib
import json
import os
import random
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

from servers import BUCKET, Process, expect, request, start_s3, wait_until

SERVER = 7420
DOCUMENT_BYTES = 4000
BATCH = 2000
PAD = base64.b64encode(random.Random(1).randbytes(8 << 20)).decode()


def document(number: int) -> dict[str, Any]:
    """The record with this number. LZ4 cannot shorten it."""
    start = number * DOCUMENT_BYTES % (len(PAD) - DOCUMENT_BYTES)
    pad = PAD[start : start + DOCUMENT_BYTES]
    return {"id": f"e{number:09}", "day": number // 10_000, "pad": pad}


def get(number: int) -> tuple[int, bytes]:
    """Reads a record from the server."""
    return request(SERVER, "GET", f"/v1/collections/events/records/{document(number)['id']}")


class Run:
    """The disk, the two servers, and the steps."""

    def __init__(self, blockdb: str, weed: str, folder: Path, gigabytes: float) -> None:
        self.blockdb, self.disk = blockdb, folder / "disk"
        self.count = int(gigabytes * 1e9 / DOCUMENT_BYTES) // BATCH * BATCH
        self.disk_bytes, self.used_max, self.written = int(gigabytes * 2e8), 0, 0
        self.disk.mkdir(parents=True)
        size = f"size={self.disk_bytes}"
        subprocess.run(["mount", "-t", "tmpfs", "-o", size, "tmpfs", self.disk], check=True)
        os.environ.update(
            BLOCKDB_ARCHIVE_PLACE="s3://old/shop",
            BLOCKDB_ARCHIVE_LOCAL_MB=str(self.disk_bytes // 10 >> 20),
            BLOCKDB_ALERTS_DISK_FREE_BYTES_MIN="1",
        )
        self.bucket = start_s3(weed, folder)
        self.server = Process(
            [blockdb, "--db", f"{self.disk}/data", "serve"],
            folder / "server.log",
            lambda: request(SERVER, "GET", "/health/live")[0] == 200,
        )

    def command(self, *words: str, text: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a command of `blockdb` on the server."""
        line = [self.blockdb, "--db", f"http://127.0.0.1:{SERVER}", "--output", "json", *words]
        return subprocess.run(line, input=text, capture_output=True, text=True, check=False)

    def ok(self, *words: str) -> list[Any]:
        """The objects that a command prints. It must succeed."""
        ran = self.command(*words)
        expect(ran.returncode == 0, (words, ran.stdout[-2000:], ran.stderr))
        return [json.loads(line) for line in ran.stdout.splitlines()]

    def write(self) -> None:
        """Writes all records. A batch is repeated after each failure, also on a full disk."""
        while self.written < self.count:
            numbers = range(self.written, self.written + BATCH)
            text = "\n".join(json.dumps(document(number)) for number in numbers)
            ran = self.command("import", "events", "-", "--on-existing", "skip", text=text)
            if ran.returncode == 0:
                self.written += BATCH
            else:
                time.sleep(0.5)
            free = os.statvfs(self.disk)
            self.used_max = max(self.used_max, (free.f_blocks - free.f_bfree) * free.f_frsize)

    def fill(self) -> None:
        """Kills the server four times while the records are written, and the bucket three times."""
        self.ok("create", "events", "--key-field", "id")
        self.ok("index", "create", "events", "by_day", "day")
        writer = threading.Thread(target=self.write, daemon=True)
        writer.start()
        for step in range(1, 8):
            self.wait_for(self.count * step // 8)
            victim = self.server if step % 2 else self.bucket
            victim.kill()
            if victim is self.bucket:
                self.check_outage()
            victim.start()
            print(f"{self.written} records; the disk had up to {self.used_max} bytes", flush=True)
        wait_until("all records are written", lambda: not writer.is_alive())

    def wait_for(self, count: int) -> None:
        """Waits until so many records are written."""
        wait_until(f"{count} records are written", lambda: self.written >= count)

    def check_outage(self) -> None:
        """New records are read, and old ones fail with the name of the bucket."""
        expect(get(self.written - 1)[0] == 200, "the newest record is not read")
        # Some of them can be in the cache.
        answers = [get(self.written * part // 20) for part in range(10)]
        failed = [body for status, body in answers if status != 200]
        named = [b"the archive s3://old/shop is not available" in body for body in failed]
        expect(bool(named) and all(named), failed)

    def compare(self) -> None:
        """Compares answers with what was written."""
        described = self.ok("describe", "events")[0]
        expect(described["records"] == self.count, described)
        print(f"{self.count} records; {described['archive']}")
        times = []
        for number in random.Random(2).sample(range(self.count), 200):
            begun = time.monotonic()
            status, body = get(number)
            times.append(time.monotonic() - begun)
            expect(status == 200 and json.loads(body)["document"] == document(number), number)
        print(f"a record by key takes {sorted(times)[100] * 1000:.0f} ms (median)")
        by_key = json.dumps({"$key": document(self.count // 2)["id"]})
        plan = self.ok("find", "events", by_key, "--explain")[0]["plan"]
        expect(plan["archive"]["requests"] == 1, plan)
        found = [record["document"] for record in self.ok("find", "events", '{"day": 1}')]
        expected = [document(number) for number in range(10_000, 20_000)]
        expect(sorted(found, key=lambda value: str(value["id"])) == expected, "the day differs")
        receipt = self.disk.parent / "receipt"
        self.ok("prove", "events", document(7)["id"], "--out", str(receipt))
        self.ok("erase", "events", document(8)["id"], "--reason", "asked", "--yes")

    def verify(self) -> subprocess.CompletedProcess[str]:
        """Verifies the folder of the stopped server."""
        line = [self.blockdb, "--db", f"{self.disk}/data", "verify", "events"]
        return subprocess.run(line, capture_output=True, text=True, check=False)

    def damage(self) -> None:
        """Changes, swaps and deletes the last objects. `verify` must name each of them."""
        listed = request(BUCKET, "GET", "/old?list-type=2&prefix=shop/&max-keys=10000")[1].decode()
        names = [part.split("</Key>")[0] for part in listed.split("<Key>")[1:]][-6:-2]
        changed, one, other, _ = (request(BUCKET, "GET", f"/old/{name}")[1] for name in names)
        middle = len(changed) // 2
        changed = changed[:middle] + hashlib.sha256(changed).digest() + changed[middle + 32 :]
        for name, content in zip(names, [changed, other, one], strict=False):
            expect(request(BUCKET, "PUT", f"/old/{name}", content)[0] == 200, name)
        expect(request(BUCKET, "DELETE", f"/old/{names[3]}")[0] == 204, names[3])
        ran = self.verify()
        named = [name in ran.stdout + ran.stderr for name in names]
        expect(ran.returncode == 3 and all(named), (named, ran.stdout[:3000], ran.stderr[:3000]))
        print("a changed, two swapped and a missing object are named")


def main() -> None:
    """Runs all steps."""
    blockdb, weed, folder, *rest = sys.argv[1:]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by a signal"))
    run = Run(blockdb, weed, Path(folder).resolve(), float(rest[0]) if rest else 10)
    try:
        begun = time.monotonic()
        run.fill()
        print(f"written in {time.monotonic() - begun:.0f} s to a disk of {run.disk_bytes} bytes")
        run.compare()
        run.server.running.terminate()
        run.server.running.wait()
        begun = time.monotonic()
        ran = run.verify()
        expect(ran.returncode == 0, (ran.stdout[:3000], ran.stderr[:3000]))
        print(f"verified clean in {time.monotonic() - begun:.0f} s", flush=True)
        run.damage()
    finally:
        run.server.kill()
        run.bucket.kill()


main()

"""Starts and kills the servers of a run. All of them listen on the loopback address."""

import http.client
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

BUCKET = 8333


def request(port: int, method: str, path: str, body: bytes = b"") -> tuple[int, bytes]:
    """Sends one request. The status is 0 without an answer."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=120)
    try:
        connection.request(method, path, body, {"Content-Type": "application/octet-stream"})
        answer = connection.getresponse()
        return answer.status, answer.read()
    except OSError, http.client.HTTPException:
        return 0, b""
    finally:
        connection.close()


def wait_until(what: str, is_true: Callable[[], bool], seconds: float = 1800) -> None:
    """Ends the run if a claim does not become true in time."""
    end = time.monotonic() + seconds
    while not is_true():
        if time.monotonic() > end:
            sys.exit(f"gave up waiting until {what}")
        time.sleep(0.2)


def expect(is_true: bool, what: object) -> None:
    """Ends the run unless a claim holds."""
    if not is_true:
        sys.exit(f"wrong: {what}")


class Process:
    """A program that is killed and started again."""

    def __init__(self, command: list[str], log: Path, is_up: Callable[[], bool]) -> None:
        self.command, self.log, self.is_up = command, log, is_up
        self.start()

    def start(self) -> None:
        """Starts it, and waits until it answers."""
        with self.log.open("ab") as log:
            self.running = subprocess.Popen(self.command, stdout=log, stderr=log)
        try:
            wait_until(f"{self.command[0]} answers", self.answers)
        except BaseException:
            self.kill()
            raise

    def answers(self) -> bool:
        """Whether it is up. Ends the run if it has ended."""
        expect(self.running.poll() is None, f"{self.command[0]} has ended; see {self.log}")
        return self.is_up()

    def kill(self) -> None:
        """Ends it with SIGKILL."""
        self.running.kill()
        self.running.wait()


def start_s3(weed: str, folder: Path) -> Process:
    """Starts SeaweedFS with the bucket `old`, and gives its keys to later processes."""
    (folder / "bucket").mkdir(parents=True)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    rights = {"name": "anonymous", "actions": ["Admin", "Read", "Write", "List"]}
    keys = [{"accessKey": "any", "secretKey": "any"}]
    users = {"identities": [rights, {**rights, "name": "any", "credentials": keys}]}
    (folder / "users.json").write_text(json.dumps(users))
    os.environ.update(
        AWS_ACCESS_KEY_ID="any",
        AWS_SECRET_ACCESS_KEY="any",
        AWS_ENDPOINT_URL=f"http://127.0.0.1:{BUCKET}",
    )
    flags = ["-ip=127.0.0.1", "-s3", "-volume.max=200", "-master.volumeSizeLimitMB=2000"]
    return Process(
        [weed, "server", f"-dir={folder}/bucket", f"-s3.config={folder}/users.json", *flags],
        folder / "bucket.log",
        lambda: (
            request(BUCKET, "PUT", "/old")[0] in (200, 409)
            and request(BUCKET, "PUT", "/old/up", b"up")[0] == 200
        ),
    )

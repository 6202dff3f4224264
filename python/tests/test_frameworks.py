"""`shop.py` under real servers and job queues. After a reload and a stop, all is stored once.

`BLOCKDB_FULL=1` sends 1,000 requests, and adds the programs of `requirements-frameworks.txt`, which
it installs below the build folder. It needs `redis-server`, and `uwsgi` with Python.
"""

import contextlib
import functools
import http.client
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from conftest import CHECKOUT, Server
from ports import reserve_port
from waiting import (
    TIMEOUT,
    wait_until,
)

import blockdb

IS_FULL = os.environ.get("BLOCKDB_FULL") == "1"
KEYS = [f"o-{number:04}" for number in range(1000 if IS_FULL else 60)]
HALVES = (KEYS[: len(KEYS) // 2], KEYS[len(KEYS) // 2 :])
PROGRAMS = CHECKOUT / "target/python/frameworks"

GUNICORN = "-m gunicorn --workers 2 --bind 127.0.0.1:{port} shop:wsgi"
SERVERS = {
    "gevent": f"{GUNICORN} --worker-class gevent",
    "preload": f"{GUNICORN} --preload",
    "uvicorn": "-m uvicorn --workers 2 --port {port} --lifespan off --no-access-log shop:asgi",
    "uwsgi": "--master --processes 2 --die-on-term --http-socket 127.0.0.1:{port} -w shop:wsgi",
}
# The worker, and the program that sends it the keys of its arguments.
QUEUES = {
    "celery": (
        "-m celery -A shop worker --concurrency 2 --without-mingle --without-gossip",
        "import celery; app = celery.Celery(broker=url)\n"
        "for key in keys: app.send_task('order', [key])",
    ),
    "rq": (
        "-m rq.cli worker --quiet --url {url}",
        "import redis, rq; queue = rq.Queue(connection=redis.from_url(url))\n"
        "for key in keys: queue.enqueue('shop.order', key, retry=rq.Retry(5))",
    ),
}
CASES = [(name, place) for name in SERVERS for place in ("folder", "server")]

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="needs fork and signals")


@pytest.fixture(scope="module")
def python_path() -> str:
    if IS_FULL and not (PROGRAMS / "rq").exists():
        pins = CHECKOUT / "python/requirements-frameworks.txt"
        install = ["install", "--quiet", "--no-deps", "--target", str(PROGRAMS), "-r", str(pins)]
        subprocess.run([sys.executable, "-m", "pip", *install], check=True)
    # uWSGI has an interpreter of its own.
    folders = [Path(__file__).parent, Path(blockdb.__file__).parents[1], PROGRAMS]
    return os.pathsep.join([*map(str, folders), os.environ.get("PYTHONPATH", "")])


@contextlib.contextmanager
def shop(place: str, folder: Path, python_path: str) -> Iterator[dict[str, str]]:
    """Yields the environment of the application. Checks its records and lines at the end."""
    with blockdb.open(folder / "data") as db:
        db.create_collection("orders")
    server = Server(folder) if place == "server" else None
    address = server.url if server else str(folder / "data")
    try:
        yield {**os.environ, "PYTHONPATH": python_path, "SHOP_DB": address}
    finally:
        if server:
            server.stop()
    with blockdb.open(folder / "data", wait_ms=TIMEOUT * 1000) as db:
        assert [record.key for record in db["orders"].scan()] == KEYS
        assert sorted(record["message"] for record in db["logs"].scan()) == KEYS


@contextlib.contextmanager
def running(words: list[str], folder: Path, environment: dict[str, str]) -> Iterator[int]:
    """Yields the id of a program, and then stops it as a service manager does."""
    process = subprocess.Popen(words, cwd=folder, env=environment, start_new_session=True)
    try:
        yield process.pid
        process.terminate()
        process.wait(TIMEOUT)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def is_ordered(port: int, key: str) -> bool:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)
    with contextlib.closing(connection), contextlib.suppress(ConnectionError):
        connection.request("GET", f"/{key}")
        return connection.getresponse().status == 200
    return False


@pytest.mark.parametrize(
    ("name", "place"), CASES if IS_FULL else [("gevent", "server"), ("preload", "folder")]
)
def test_a_web_server_stores_everything_once(
    name: str, place: str, folder: Path, python_path: str
) -> None:
    pytest.importorskip("gunicorn")
    port = reserve_port()
    program = "uwsgi" if name == "uwsgi" else sys.executable
    words = [program, *SERVERS[name].format(port=port).split()]

    def send(key: str) -> None:
        wait_until(f"order {key} is accepted", lambda: is_ordered(port, key))

    with shop(place, folder, python_path) as environment, ThreadPoolExecutor(8) as clients:
        with running(words, folder, environment) as process:
            list(clients.map(send, HALVES[0]))
            os.kill(process, signal.SIGHUP)
            list(clients.map(send, HALVES[1]))


if IS_FULL:

    @pytest.mark.parametrize("place", ["folder", "server"])
    @pytest.mark.parametrize("name", QUEUES)
    def test_a_job_queue_stores_everything_once(
        name: str, place: str, folder: Path, python_path: str
    ) -> None:
        port, (worker, sender) = reserve_port(), QUEUES[name]
        url = f"redis://127.0.0.1:{port}"
        redis = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
        words = [sys.executable, *worker.format(url=url).split()]
        send = [sys.executable, "-c", f"import sys; url, *keys = sys.argv[1:]\n{sender}", url]

        def has_line(address: str, count: int) -> bool:
            is_server = "://" in address
            # A call can fail while the owner of the folder changes.
            with (
                contextlib.suppress(blockdb.Error),
                blockdb.connect(address) if is_server else blockdb.open(address, shared=True) as db,
            ):
                return bool(db.collections("logs")) and db["logs"].count() >= count
            return False

        with shop(place, folder, python_path) as environment, running(redis, folder, environment):
            environment |= {"SHOP_CELERY": url} if name == "celery" else {}
            for keys in HALVES:
                with running(words, folder, environment):
                    subprocess.run([*send, *keys], env=environment, check=True)
                    # All jobs together can take longer than one wait allows.
                    for key in keys[49::50]:
                        count = KEYS.index(key) + 1
                        is_logged = functools.partial(has_line, environment["SHOP_DB"], count)
                        wait_until(f"{count} lines are stored", is_logged)

"""The server of `blockdb init` behind nginx with deploy/nginx/blockdb.conf."""

import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
import requests
from ports import reserve_port
from waiting import wait_until

ROOT = Path(__file__).parents[2]

# The second server has the defaults of nginx, so it speaks HTTP/1.0: to BlockDB, or to the first.
SETTINGS = """
daemon off; master_process off; pid nginx.pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path body; proxy_temp_path proxy;
    fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    include blockdb.conf;
    server {{
        listen 127.0.0.1:{port};
        proxy_ssl_protocols TLSv1.3; proxy_max_temp_file_size 0;
        location / {{ proxy_pass https://{server}; }}
        location /twice/ {{ proxy_pass https://127.0.0.1:{first}/; }}
    }}
}}
"""


@dataclass
class Proxied:
    """A running server and its proxy."""

    folder: Path
    server: subprocess.Popen[bytes]
    url: str
    urls_with_defaults: list[str]
    url_of_server: str

    @property
    def authority(self) -> Path:
        return self.folder / "certs/ca.crt"

    @property
    def token(self) -> str:
        """The token of `init` for programs."""
        return (self.folder / "tokens/app.token").read_text().strip()

    def session(self, token: str | None = None) -> requests.Session:
        session = requests.Session()
        session.trust_env = False
        session.verify = str(self.authority)
        session.headers["Authorization"] = f"Bearer {token or self.token}"
        return session

    def administrator(self) -> requests.Session:
        return self.session((self.folder / "recovery/admin.token").read_text().strip())

    def new_token(self, name: str, *roles: str) -> str:
        body = {"name": name, "roles": roles}
        created = self.administrator().post(f"{self.url}/v1/access/tokens", json=body)
        assert created.ok, created.text
        return str(created.json()["token"])


def need(program: str) -> None:
    """Skips the test without `program`. In CI, the test fails."""
    if shutil.which(program) is None:
        assert not os.environ.get("CI"), f"{program} is missing"
        pytest.skip(f"needs {program}")


@contextmanager
def listening(port: int, *command: str | Path) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a program, and waits until it listens."""

    def is_listening() -> bool:
        assert process.poll() is None, f"{command[0]} has ended"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen(command) as process:
        try:
            wait_until(f"{command[0]} listens", is_listening)
            yield process
        finally:
            process.kill()


@contextmanager
def start(command: str, parent: Path) -> Iterator[Proxied]:
    """Follows docs/operate/proxy.md. Only addresses and paths differ from the file for users."""
    need("nginx")
    port = reserve_port((0, 1, 2))
    address = f"127.0.0.1:{port}"
    folder = parent / "shop"
    subprocess.run([command, "init", folder], check=True)
    with (folder / "blockdb.toml").open("a") as settings:
        settings.write(f'[server]\nlisten = "{address}"\nproxies = ["127.0.0.1"]\n')
        # As bytes, this exceeds 32 bits.
        settings.write("memory_mb = 3000\n")
    site = (
        (ROOT / "deploy/nginx/blockdb.conf")
        .read_text()
        .replace("127.0.0.1:7420", address)
        .replace("listen 443", f"listen 127.0.0.1:{port + 1}")
        .replace("/etc/nginx/blockdb/public", f"{folder}/certs/server")
        .replace("/etc/nginx/blockdb", f"{folder}/certs")
    )
    (parent / "blockdb.conf").write_text(site)
    (parent / "nginx.conf").write_text(
        SETTINGS.format(port=port + 2, first=port + 1, server=address)
    )
    with (
        listening(port, command, "serve", folder) as server,
        listening(port + 1, "nginx", "-p", parent, "-c", "nginx.conf", "-e", "stderr"),
    ):
        yield Proxied(
            folder,
            server,
            url=f"https://127.0.0.1:{port + 1}",
            urls_with_defaults=[f"http://127.0.0.1:{port + 2}{path}" for path in ("", "/twice")],
            url_of_server=f"https://{address}",
        )

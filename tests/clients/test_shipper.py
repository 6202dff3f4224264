"""The configuration of syslog-ng in docs/guides/shippers.md. Only addresses and paths differ."""

import json
import subprocess
from pathlib import Path
from typing import Any

from proxied import ROOT, Proxied, need
from waiting import wait_until

GUIDE = (ROOT / "docs/guides/shippers.md").read_text()
EVENT_COUNT = 250


def test_each_event_is_stored_once_and_a_bad_line_is_kept_as_text(
    proxied: Proxied, tmp_path: Path
) -> None:
    need("syslog-ng")
    session = proxied.session(proxied.new_token("shipper-test", "writer", "operator"))
    collections = f"{proxied.url_of_server}/v1/collections"
    session.post(collections, json={"name": "shipped", "key_field": "id"}).raise_for_status()
    events = [{"id": f"e-{n:03}", "text": f'Zoë said "{n}" $HOST'} for n in range(EVENT_COUNT)]
    lines = [json.dumps(event, ensure_ascii=False) for event in events]
    log = tmp_path / "events.jsonl"
    log.write_text("\n".join([*lines[:5], "not JSON", *lines]) + "\n")
    configuration = (
        GUIDE.split("```text\n")[1]
        .split("```")[0]
        .replace("/var/log/app/events.jsonl", str(log))
        .replace("https://db.example.com:7420/v1/collections/events", f"{collections}/shipped")
        .replace("TOKEN", proxied.token)
        .replace("/etc/blockdb/ca.crt", str(proxied.authority))
    )
    (tmp_path / "syslog-ng.conf").write_text(configuration)
    files = {"cfgfile": "syslog-ng.conf", "persist-file": "state", "pidfile": "pid", "control": "c"}
    options = [f"--{option}={tmp_path / name}" for option, name in files.items()]

    def stored() -> list[dict[str, Any]]:
        page = session.get(f"{collections}/shipped/records?limit=1000").json()
        return [record["document"] for record in page["records"]]

    with subprocess.Popen(["syslog-ng", "--foreground", "--no-caps", *options]) as shipper:
        try:
            wait_until("all events are stored", lambda: len(stored()) == EVENT_COUNT + 1)
        finally:
            shipper.kill()
    assert [it for it in stored() if "id" in it] == events
    assert [it["refused"]["line"] for it in stored() if "id" not in it] == ["not JSON"]
    metrics = session.get(f"{proxied.url_of_server}/metrics").text
    assert "blockdb_skipped_records_total 1\n" in metrics

"""EventSource as in browsers: in Node, and in Chromium if it is installed."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest


def follow(url: str, collection: str, *browser: str) -> None:
    program = str(Path(__file__).with_name("events.mjs"))
    node = ["node", "--no-warnings", "--experimental-eventsource"]
    # The program ends by itself if an event is missing, and ends the browser.
    subprocess.run([*node, program, url, collection, *browser], check=True)


def test_node_misses_nothing_when_its_connection_is_cut(url: str, collection: str) -> None:
    follow(url, collection)


def test_a_browser_misses_nothing_when_its_connection_is_cut(url: str, collection: str) -> None:
    browser = shutil.which("chromium") or shutil.which("google-chrome")
    if browser is None:
        assert not os.environ.get("CI"), "there is no Chromium in PATH, and CI must run this test"
        pytest.skip("there is no Chromium in PATH")
    follow(url, collection, browser)

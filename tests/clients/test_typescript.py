"""A client with the types that openapi-typescript generates from /openapi.json."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import requests


def test_the_unedited_client_compiles_and_runs(url: str, collection: str, tmp_path: Path) -> None:
    packages = Path(os.environ["BLOCKDB_NODE_MODULES"])
    (tmp_path / "node_modules").symlink_to(packages)
    for name in ("package.json", "job.ts"):
        shutil.copy(Path(__file__).with_name("typescript") / name, tmp_path)
    (tmp_path / "openapi.json").write_bytes(requests.get(f"{url}/openapi.json").content)

    def node(*arguments: str | Path) -> str:
        done = subprocess.run(["node", *arguments], cwd=tmp_path, stdout=subprocess.PIPE, text=True)
        assert done.returncode == 0, done.stdout
        return done.stdout

    node(packages / "openapi-typescript/bin/cli.js", "openapi.json", "--output", "schema.ts")
    options = ["--strict", "--skipLibCheck", "--module", "nodenext", "--target", "esnext"]
    node(packages / "typescript/bin/tsc", *options, "job.ts")
    call = f"runJob({json.dumps(url)}, {json.dumps(collection)})"
    program = f"import {{ runJob }} from './job.js'; console.log(JSON.stringify(await {call}))"
    assert json.loads(node("--input-type=module", "--eval", program)) == [["large"], 1]

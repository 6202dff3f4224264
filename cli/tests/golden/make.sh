#!/usr/bin/env bash
# Makes an archive of all kinds of folders and files that one build of BlockDB leaves behind. See README.md.
# usage: make.sh PATH-OF-BLOCKDB ARCHIVE.zip
set -euo pipefail
program=$(realpath "$1") archive=$(realpath -m "$2") work=$(realpath "$(mktemp -d)") started=()
[ ! -e "$archive" ] || { echo "$archive exists, and golden data must not change; choose another name"; exit 2; }
trap 'stop; rm -rf "$work"' EXIT
mkdir -p "$work/golden/expected" && cd "$work/golden"

blockdb() { "$program" "$@"; }
# start PORT COMMAND...: runs the command in the background, and waits for its port.
start() {
  local port=$1; shift
  "$@" >>../log 2>&1 & started+=($!)
  for _ in $(seq 600); do (: <>"/dev/tcp/127.0.0.1/$port") 2>/dev/null && return; sleep 0.1; done
  cat ../log; exit 1
}
stop() { [ ${#started[@]} = 0 ] || { kill "${started[@]}"; wait "${started[@]}" || true; }; started=(); }
expect() { for name in "${@:2}"; do blockdb export "$name" --after 0 >"expected/$1-$name.jsonl"; done; }

# An encrypted database with rules, erasures, personal keys and an import.
blockdb key master >master.key
export BLOCKDB_MASTER_KEY=master.key BLOCKDB_DB=shop
echo '{"properties": {"email": {"type": "string", "x-subject": true}}}' >../schema.json
blockdb create orders --revisions --block-records 7 --schema ../schema.json
blockdb create users --personal-keys --schema ../schema.json
blockdb create notes
blockdb create events --key-field id
blockdb index create orders by_email email
for n in $(seq 12); do blockdb insert orders --key "o-$n" "{\"n\": $n, \"email\": \"u$((n % 4))@example.org\"}"; done
blockdb put orders o-4 '{"n": 40, "email": "u0@example.org"}'
for n in 0 1 2 3; do blockdb insert users --key "u$n@example.org" "{\"email\": \"u$n@example.org\"}"; done
blockdb insert notes --key first '{"log": 1}'
for n in $(seq 30); do echo "{\"id\": \"e-$n\", \"n\": $n}"; done >events.jsonl
blockdb import events events.jsonl --state import.state
sed -i "s|$PWD|FOLDER|g" import.state
blockdb configure events retain_min_days=3650
blockdb hold set orders case-7 --key o-2
blockdb prove orders o-1 -o erased.receipt
blockdb erase --subject u1@example.org --reason 'request 1' --yes
blockdb erase orders o-4 --revision 1 --reason 'request 2' --yes
blockdb verifier-key >logs.txt
blockdb witness serve witness --name witness.example --print-key >witness.keys
cat logs.txt witness.keys >auditor.key

# A witness, a monitor, an auditor, published checkpoints, and scheduled backups in a bucket.
export AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test AWS_REGION=us-east-1 AWS_ENDPOINT_URL=http://127.0.0.1:20712
start 20712 moto_server -H 127.0.0.1 -p 20712
start 20711 "$program" witness serve witness --logs logs.txt --listen 127.0.0.1:20711
s3() { python3 -c "import boto3, pathlib; bucket = boto3.resource('s3').Bucket('backups'); $1"; }
s3 'bucket.create()'
cat >../server.toml <<END
[publish]
place = "$PWD/published"
interval_ms = 200
[backup]
place = "s3://backups"
copy = "$work/backup-copy"
END
start 20710 "$program" serve --listen 127.0.0.1:20710 --config ../server.toml
export BLOCKDB_DB=http://127.0.0.1:20710
ask_witness() { blockdb witness ask --witness "http://127.0.0.1:20711 $(head -n 1 witness.keys)"; }
audit() {
  # The witness needs some time to notice a change of logs.txt.
  for _ in $(seq 90); do ask_witness && break; sleep 1; done
  ask_witness
  blockdb monitor $BLOCKDB_DB --verifier-key auditor.key --folder monitor --copy copy --once "${@:2}"
  for record in "orders o-3" "notes $1"; do
    blockdb prove $record -o ../last.receipt
    blockdb check ../last.receipt --verifier-key auditor.key --witnesses 1 --state auditor.state
  done
  sleep 2
}
audit first
# All of them then see a second log with the name notes.
earlier=$(blockdb checkpoint notes | sed -n 1p)
blockdb drop notes --purge --yes
blockdb create notes
blockdb insert notes --key second '{"log": 2}'
echo "accept $(blockdb checkpoint notes | sed -n 1p)" | tee -a logs.txt >>auditor.key
audit second --ignore "$earlier"
blockdb backup --now
expect shop orders users notes events
s3 '[(path.parent.mkdir(parents=True, exist_ok=True), bucket.download_file(it.key, str(path)))
  for it in bucket.objects.all() for path in [pathlib.Path("bucket", it.key)]]'
stop

# A restore without a loss, which the others have not seen yet.
blockdb --db shop backup ../backup
blockdb --db restored restore ../backup
cp -r shop/global_metadata/keys restored/global_metadata/
blockdb --db restored seal orders

# Three nodes with three groups, a transaction over two of them, and an erasure.
blockdb --db node-1 create default
blockdb --db node-1 verifier-key >cluster.key
blockdb --db node-1 cluster init --listen 127.0.0.1:20701 --peer-listen 127.0.0.1:20704
start 20701 "$program" --db node-1 serve
for n in 2 3; do
  start 2070$n "$program" --db node-$n serve --join 127.0.0.1:20704 --listen 127.0.0.1:2070$n --peer-listen 127.0.0.1:2070$((n + 3))
done
export BLOCKDB_DB=http://127.0.0.1:20701,http://127.0.0.1:20702,http://127.0.0.1:20703
until [ "$(blockdb cluster status | grep -c voter)" = 2 ]; do sleep 0.5; done
blockdb cluster add-groups 2
blockdb create orders --group 1
blockdb create users --personal-keys
for n in 1 2 3; do for name in default orders users; do blockdb insert $name --key "k-$n" "{\"n\": $n}"; done; done
blockdb cluster move users --to 2
blockdb txn - <<END
[{"op": "insert", "collection": "orders", "key": "both", "document": {"n": 4}},
 {"op": "insert", "collection": "users", "key": "both", "document": {"n": 4}}]
END
blockdb erase users k-2 --reason 'request 3' --yes
expect cluster default orders users
sleep 10
stop

# The file `reserve` has 40 MiB of random bytes. A server on a full disk shortens it too.
find . -name reserve -exec truncate --size '<4096' {} +
! grep -rlF "$work" . || { echo "these files contain a path of this machine"; exit 1; }
python3 -m zipfile -c "$archive" *

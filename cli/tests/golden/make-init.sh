#!/usr/bin/env bash
# Makes an archive of the folder of `init` after its server has run, with its backup. See README.md.
# usage: make-init.sh PATH-OF-BLOCKDB ARCHIVE.zip
set -euo pipefail
program=$(realpath "$1") archive=$(realpath -m "$2") work=$(realpath "$(mktemp -d)") server=
[ ! -e "$archive" ] || { echo "$archive exists, and golden data must not change; choose another name"; exit 2; }
trap '[ -z "$server" ] || { kill "$server"; wait; }; rm -rf "$work"' EXIT
cd "$work"

# client TOKEN ARGUMENTS...
client() { "$program" --db https://127.0.0.1:20711 --ca shop/certs/ca.crt --token-file "shop/$1.token" "${@:2}"; }

"$program" init shop
mv shop/recovery safe
cp -r shop/tokens shop/auditor safe/
"$program" --db shop/data serve --config shop/blockdb.toml --listen 127.0.0.1:20711 &
server=$!
for _ in $(seq 600); do client tokens/operator stats > /dev/null 2>&1 && break; sleep 0.1; done

client tokens/app create orders --key-field id
client tokens/operator configure orders time_field=at
for day in 1 2 3; do
  client tokens/app insert orders "{\"id\": \"o-$day\", \"at\": \"2026-03-0${day}T12:00:00Z\"}"
done
client tokens/app export orders > orders.jsonl
client auditor/auditor evidence orders --since 2026-01-01 -o period.html
client auditor/auditor verifier-key > auditor.key
client tokens/operator backup --now
kill "$server"
wait "$server"
server=

# A second server, with an invitation that no machine has used yet.
mkdir invited && cd invited
"$program" init shop
mv shop/recovery safe
printf '[server]\nlisten = "127.0.0.1:20701"\n' >> shop/blockdb.toml
"$program" --db shop insert default --key first '{"n": 1}'
"$program" --db shop cluster invite 127.0.0.1:20703 --recovery safe
cd ..

sed -i "s,$PWD/invited,FOLDER," invited/shop/blockdb.toml
sed -i "s,$work,FOLDER," shop/blockdb.toml
# The file `reserve` has 40 MiB of random bytes. A server on a full disk shortens it too.
find . -name reserve -exec truncate --size '<4096' {} +
mkdir -p "$(dirname "$archive")"
python3 -m zipfile -c "$archive" *

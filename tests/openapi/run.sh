#!/bin/sh
# Sends valid and invalid requests, generated from the OpenAPI document, to a running server:
#
#     tests/openapi/run.sh http://127.0.0.1:7420 [options of `schemathesis run`]
#
# `tests/openapi/run.sh install` only installs the packages.
# Backups are excluded, because they would write to generated paths. So are events, which have no end.
# No response may report a server error, or have a status, media type or field that the document does not define. The
# requests fill the database with random data, so the server needs its own database.
set -eu
url=$1
shift
here=$(cd "$(dirname "$0")" && pwd)
packages=${CARGO_TARGET_DIR:-$here/../../target}/openapi
if ! cmp -s "$here/requirements.txt" "$packages/installed"; then
    python3 -m venv --clear "$packages"
    "$packages/bin/pip" install --quiet --no-compile --requirement "$here/requirements.txt"
    cp "$here/requirements.txt" "$packages/installed"
fi
if [ "$url" = install ]; then
    exit 0
fi
# Creates collections with records, a block, a signed log and an index. schemathesis.toml contains their names.
send() {
    curl --silent --show-error --fail --output /dev/null "$@"
}
for name in fuzz-1 fuzz-2 fuzz-3 fuzz-4; do
    send "$url/v1/collections" --json "{\"name\": \"$name\", \"revisions\": true}"
    place=$url/v1/collections/$name
    awk 'BEGIN { for (n = 0; n < 300; n++) printf "{\"document\": {\"n\": %d}}\n", n }' |
        send "$place/import" --header 'Content-Type: application/x-ndjson' --data-binary @-
    send "$place/indexes" --json '{"name": "by_n", "fields": ["n"]}'
    send "$place/checkpoint"
done
# Numbers have 64 bits without a sign. The document says int64 for generators, which know no other such format.
curl --silent --show-error --fail "$url/openapi.json" | sed 's/"int64"/"uint64"/g' >"$packages/openapi.json"
exec "$packages/bin/schemathesis" --config-file "$here/schemathesis.toml" run "$packages/openapi.json" --url "$url" \
    --exclude-path-regex '^/v1/backup$|\.sse$' "$@"

#!/bin/sh
# Tests the advice of the guides with the notes app of Kotlin or Swift and a real server: life.sh BLOCKDB APP...
#
# Each line of `phone` is one start of the app. The full disk needs the right to mount, and the wrong date needs libfaketime.
set -eu
if [ -z "${NOTES_MOUNTS:-}" ] && unshare --mount true 2> /dev/null; then
    NOTES_MOUNTS=own exec unshare --mount sh "$0" "$@"
fi
blockdb=$1
shift
work=$(mktemp -d)
cd "$work"
server=
trap '[ -z "$server" ] || { kill "$server"; wait "$server"; }; umount "$work/old" 2> /dev/null || true; rm -rf "$work"' EXIT
{ printf exec; printf " '%s'" "$@"; echo ' "$@"'; } > app

# phone WHAT EXPECTED FOLDER STEP...: the lines that the steps print, joined by commas, must be EXPECTED.
phone() {
    what=$1 expected=$2
    shift 2
    printed=$(timeout 120 env ${wrong_date:-} sh app "$@" 2> errors | paste -sd, -)
    [ "$printed" = "$expected" ] && return
    echo "$what: expected \"$expected\", found \"$printed\"" >&2
    cat errors >&2
    exit 1
}

BLOCKDB_LOG_FORMAT=json "$blockdb" --db server serve --listen 127.0.0.1:0 > /dev/null 2> server.log &
server=$!
until url=$(grep -so '"address":"[^"]*"' server.log); do kill -0 "$server"; sleep 0.1; done
url=http://$(echo "$url" | head -n 1 | cut -d '"' -f 4)
mkdir old
[ -z "${NOTES_MOUNTS:-}" ] || mount -t tmpfs -o size=64m tmpfs old
NOTES_KEY=$("$blockdb" key master)
export NOTES_KEY

phone "a live list, and leaving the app" "1,call milk,true" old/data \
    write=milk write=gone delete=gone leave=call list act=milk
phone "a text field" "shopping" typed type=shopping list
(unset NOTES_KEY; phone "a locked phone, which does not give out the key" "invalid_argument" old/data list)

if [ -n "${NOTES_MOUNTS:-}" ]; then
    cat /dev/zero > old/photos 2> /dev/null || true
    phone "a full disk" "call milk,storage_full" old/data list write=lost
    rm old/photos
else
    echo "skipped: the full disk needs the right to mount"
fi

faketime=$(find /usr/lib -name libfaketimeMT.so.1 | head -n 1)
[ -n "$faketime" ] || echo "skipped: the wrong date needs libfaketime"
wrong_date=${faketime:+LD_PRELOAD=$faketime FAKETIME=+20d FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_FORCE_MONOTONIC_FIX=0}
phone "a wrong date" "" old/data write=date
[ -z "$faketime" ] || grep -q 'the clock was changed' errors
wrong_date=

# The backup has changes that were not sent yet, and the old phone sends another one after it.
phone "the right date, a backup, and sending" "3,6,0" old/data count-now pack=backup write=late sync="$url" sync="$url"
phone "a new phone" "milk,2,call date milk new newer" new \
    unpack=backup repair prove=backup write=new write=newer sync="$url" list
count=$("$blockdb" --db "$url" count changes | tr -cd 0-9)
[ "$count" = 8 ] || { echo "the server has $count of 8 changes" >&2; exit 1; }
echo "the notes app has sent each of its 8 changes once"

#!/usr/bin/env bash
# Makes an archive of the files that the features of one build leave behind, beyond those of make.sh. See README.md.
# usage: make-features.sh PATH-OF-BLOCKDB ARCHIVE.zip
set -euo pipefail
program=$(realpath "$1") archive=$(realpath -m "$2") work=$(realpath "$(mktemp -d -t golden.XXXXXX)") started=()
[ ! -e "$archive" ] || { echo "$archive exists, and golden data must not change; choose another name"; exit 2; }
trap 'stop; rm -rf "$work"' EXIT
chmod a+rx "$work" && mkdir "$work/golden" && cd "$work/golden"

blockdb() { "$program" "$@"; }
await() { for _ in $(seq 600); do "$@" >/dev/null 2>&1 && return; sleep 0.1; done; cat ../log; exit 1; }
listens() { (: <>"/dev/tcp/127.0.0.1/$1"); }
start() { "$@" >>../log 2>&1 & started+=($!); }
stop() { [ ${#started[@]} = 0 ] || { kill "${started[@]}"; wait "${started[@]}" || true; }; started=(); }
s3() { python3 -c "import boto3, pathlib; bucket = boto3.resource('s3').Bucket('backups'); $1"; }
export AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test AWS_REGION=us-east-1 AWS_ENDPOINT_URL=http://127.0.0.1:20712

# archived NAME COUNT: a database whose closed segments are in an archive. It has an erasure and a hold there, and backups that
# refer to it, in a folder and in a bucket. A segment has 42 of these records.
archived() {
  mkdir -p "$1" && export BLOCKDB_DB=$1/data
  blockdb create events --key-field id --block-records 2
  blockdb index create events by_text text
  python3 -c "for n in range($2): print('{\"id\": \"e%d\", \"text\": \"%d-secret-%d.\", \"pad\": \"%s\"}' % (n, n, n, 'x' * 200000))" >../events.jsonl
  blockdb import events ../events.jsonl
  blockdb archive --to "$PWD/$1/archive" --after 0s
  blockdb hold set events case-7 --key e2
  blockdb erase events e3 --reason 'request 1' --yes
  blockdb prove events e4 -o "$1/e4.receipt"
  blockdb verifier-key >"$1/auditor.key"
  blockdb export events --after 0 | sha256sum | cut -d ' ' -f 1 >"$1/export.sha256"
  blockdb backup "$1/backup"
  start moto_server -H 127.0.0.1 -p 20712 && await listens 20712 && s3 'bucket.create()'
  BLOCKDB_BACKUP_PLACE=s3://backups start "$program" serve --listen 127.0.0.1:20710 && await listens 20710
  await blockdb --db http://127.0.0.1:20710 backup --now
  s3 "[(path.parent.mkdir(parents=True, exist_ok=True), bucket.download_file(it.key, str(path)))
    for it in bucket.objects.all() for path in [pathlib.Path('$1/bucket', it.key)]]"
  stop
  sed -i "s|$PWD/$1|FOLDER|" "$1/data/archive.toml"
}
archived plain 90
mkdir encrypted && blockdb key master >encrypted/master.key
BLOCKDB_MASTER_KEY=encrypted/master.key archived encrypted 46

# Columns, a word index and maps, with answers and an evidence file.
mkdir derived && export BLOCKDB_DB=derived/data
blockdb create visits --key-field id
for n in $(seq 4200); do echo "{\"id\": \"v$n\", \"page\": $((n % 7))}"; done >../visits.jsonl
blockdb import visits ../visits.jsonl
blockdb configure visits columns=page
blockdb create payments --revisions
blockdb index create payments by_customer customer --provable --sum amount
blockdb index create payments by_words '$words(note)'
for n in $(seq 9); do
  blockdb put payments "p-$n" "{\"customer\": $((n % 3)), \"amount\": $n, \"note\": \"Überweisung für Brücke$((n % 2))\"}"
done
blockdb put payments p-4 '{"customer": 1, "amount": 40, "note": "corrected"}'
blockdb erase payments p-9 --reason 'request 2' --yes
blockdb prove payments --filter '{"customer": 1}' -o derived/filter.answer
blockdb prove payments --filter '{"customer": 1}' --sum amount -o derived/sum.answer
blockdb prove payments p-99 --newest -o derived/absent.answer
blockdb evidence payments --filter '{"customer": 1}' -o derived/evidence.html
blockdb verifier-key >derived/auditor.key
blockdb backup derived/backup
for name in visits payments; do blockdb export $name --after 0 | sha256sum | cut -d ' ' -f 1 >derived/$name.sha256; done

# Imports of tables, whose options the collection remembers, and the state of an import of a folder.
mkdir -p imported/logs && cd imported && export BLOCKDB_DB=data
printf 'Booked;Amount;Text\n30.03.2026;1.200,50;rent\n31.03.2026;-8,00;fee\n' >march.csv
blockdb import bank march.csv --on-existing skip --time-field Booked
printf 'user,n\nada,1\nbob,2\n' >logs/first.csv
blockdb import events logs --state events.state
sed -i "s|$PWD|FOLDER|g" events.state
cd ..

# Each kind of proof file, and an auditor's folder with an accepted finding and an open one.
mkdir audited && cd audited
serve() { start "$program" --db "$1" serve --listen 127.0.0.1:20710 && await listens 20710; }
fails() { local status=0; "${@:2}" || status=$?; [ $status = "$1" ]; }
blockdb create payments --revisions --block-records 4
blockdb create drafts
blockdb index create payments by_customer customer --provable
for n in $(seq 6); do blockdb put payments "p-$n" "{\"customer\": $((n % 2)), \"amount\": $n}"; done
blockdb verifier-key >verifier.key
serve data && export BLOCKDB_DB=http://127.0.0.1:20710
blockdb auditor init --db $BLOCKDB_DB --verifier-key verifier.key
blockdb drop drafts --yes
fails 1 blockdb verify
blockdb auditor accept
stop && cp -r data ../../older && serve data
blockdb put payments p-1 '{"customer": 1, "amount": 10}'
blockdb erase payments p-2 --reason 'request 1' --yes
blockdb prove payments --filter '{"customer": 1}' -o filter.answer
blockdb checkpoint payments >payments.checkpoint
blockdb prove payments p-3 --block --cose -o p-3.receipt
blockdb receipt show p-3.receipt >p-3.json
blockdb receipt unpack p-3.receipt unpacked
blockdb evidence payments --since 2026-01-01 -o all.period
blockdb check all.period --verifier-key verifier.key --export period.jsonl
blockdb monitor --once --copy copy --sign-as monitor.example
blockdb verify
blockdb auditor export >auditor.key
blockdb export payments --after 0 >payments.jsonl
stop
blockdb --db data export-tlog payments tlog
# The operator serves an older copy for a while. Afterwards, only the auditor's folder knows of this.
serve ../../older
fails 3 blockdb monitor --once
stop
cd ..

# The history of a table of PostgreSQL, with an excluded column. PostgreSQL does not run as root.
mkdir followed ../postgres && export BLOCKDB_DB=followed/data
bin=${BLOCKDB_POSTGRES_BIN:-$(ls -d /usr/lib/postgresql/*/bin | tail -n 1)} owner=() url=postgres://postgres@127.0.0.1:20713/postgres
[ "$(id -u)" != 0 ] || { chown 65534 ../postgres; owner=(setpriv --reuid 65534 --regid 65534 --clear-groups); }
"${owner[@]}" "$bin/initdb" -Upostgres -Atrust -EUTF8 --locale=C -N --wal-segsize=1 "$work/postgres" >>../log
start "${owner[@]}" "$bin/postgres" -D "$work/postgres" -p 20713 -h 127.0.0.1 -k "$work/postgres" -c wal_level=logical
sql() { "$bin/psql" -Xq -v ON_ERROR_STOP=1 $url -c "$1"; }
await sql 'SELECT 1'
sql "CREATE TABLE users (id int PRIMARY KEY, name text, password text); INSERT INTO users VALUES (1, 'Ada', 'a'), (2, 'Bob', 'b'), (3, 'Cy', 'c')"
start "$program" follow $url --tables users --exclude users.password
await blockdb get users 3
sql "UPDATE users SET name = 'Bea' WHERE id = 2; DELETE FROM users WHERE id = 3"
await blockdb get users 2 --revision 2
stop

# The file `reserve` has 40 MiB of random bytes. A server on a full disk shortens it too.
find . -name reserve -exec truncate --size '<4096' {} +
python3 -m zipfile -c "$archive" *

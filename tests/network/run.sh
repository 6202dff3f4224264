#!/bin/bash
# Runs the setup for remote machines from docs/operate/security.md in a network namespace, and uses that server from another namespace
# in Python and Node. Creating namespaces requires root. Nothing outside these two namespaces is accessed.
#
# run.sh PYTHON NODE_PACKAGE   (the command `blockdb` must be in the PATH)
set -eu
python=$1 package=$2
page=$(realpath "$(dirname "$0")/../../docs/operate/security.md")
server=blockdb-server-$$ client=blockdb-client-$$
address=10.77.0.1
folder=$(mktemp -d)

clear_away() {
  if [ -e "$folder/server.pid" ] && kill "$(cat "$folder/server.pid")"; then
    # It writes files until it ends.
    tail --pid "$(cat "$folder/server.pid")" --follow /dev/null
  fi
  ip netns delete "$server" || true
  ip netns delete "$client" || true
  rm -rf "$folder" "/etc/netns/$server" "/etc/netns/$client"
}
trap clear_away EXIT

# Both namespaces resolve the server name that security.md uses.
for namespace in "$server" "$client"; do
  mkdir -p "/etc/netns/$namespace"
  echo "$address db.example.com" > "/etc/netns/$namespace/hosts"
  ip netns add "$namespace"
done
ip link add "s$$" netns "$server" type veth peer name "c$$" netns "$client"
ip -n "$server" address add "$address/24" dev "s$$"
ip -n "$client" address add 10.77.0.2/24 dev "c$$"
for end in "$server lo" "$server s$$" "$client lo" "$client c$$"; do
  read -r namespace device <<< "$end"
  ip -n "$namespace" link set "$device" up
done

setup=$(sed -n '/^## Set up/,/^## Tokens/s/^\$ //p' "$page")
[ "$(wc -l <<< "$setup")" = 3 ] || { echo "security.md needs three commands, not: $setup"; exit 1; }
mkdir "$folder/server" "$folder/client"
cd "$folder/server"
# The database exists already when a reader comes to these commands. The last one is the server.
{
  echo 'blockdb --db ./data create events'
  head -n 2 <<< "$setup"
  echo "$(tail -n 1 <<< "$setup") &"
  echo 'echo $! > ../server.pid'
  echo "until (: < /dev/tcp/$address/7420) 2> ../refused; do sleep 0.1; done"
} > ../setup.sh
timeout 120 ip netns exec "$server" bash -eu ../setup.sh 2> ../log || { cat ../log; exit 1; }

cp app.token certs/ca.crt "$folder/client"
cd "$folder/client"
cat > client.py <<END
import blockdb

with blockdb.connect("https://db.example.com:7420", token="app.token", ca="ca.crt") as db:
    print("Python writes as", db.collection("events").insert({"n": 1}, key="python").actor)
END
cat > client.cjs <<END
const { connect } = require('node:module').createRequire('$package/client.cjs')('blockdb')

async function main() {
  const db = await connect('https://db.example.com:7420', { token: 'app.token', ca: 'ca.crt' })
  const events = db.collection('events')
  const { document } = await events.get('python')
  console.log('Node writes as', (await events.insert(document, { key: 'node' })).actor)
  await db.close()
}

main()
END
{
  timeout 120 ip netns exec "$client" "$python" client.py
  timeout 120 ip netns exec "$client" node client.cjs
} | tee ../said
printf 'Python writes as app\nNode writes as app\n' | diff - ../said

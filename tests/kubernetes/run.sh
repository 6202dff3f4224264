#!/bin/bash
# Runs the kubectl steps of docs/operate/kubernetes*.md against the API server and the controllers of Kubernetes, and checks that each
# step ends. No container runs: this script binds the pods and sets their status. Everything listens on loopback in a new network
# namespace.
#
# run.sh [IPv4|IPv6]   (the family of the service range)
#
# The PATH must have blockdb, etcd, ip, jq, openssl, kubectl, kube-apiserver and kube-controller-manager. The last three are in the
# packages kubernetes-client and kubernetes-server of conda-forge.
set -euo pipefail
family=${1:-IPv4}
case $family in
  IPv4) service_range=10.96.0.0/24 advertised=192.0.2.1 ;;
  IPv6) service_range=fd00:96::/112 advertised=2001:db8::1 ;;
  *) echo "unknown address family \"$family\": use IPv4 or IPv6" >&2; exit 2 ;;
esac
if [ "${2:-}" != --in-namespace ]; then
  # The namespace for processes ends all servers when this script ends.
  exec unshare --map-root-user --net --pid --mount-proc --kill-child bash "$0" "$family" --in-namespace
fi

root=$(realpath "$(dirname "$0")/../..")
pages=("$root"/docs/operate/{containers,kubernetes,kubernetes-recovery}.md)
step_seconds_max=${STEP_SECONDS_MAX:-120}
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
ln -s "$root/deploy" deploy
export KUBECONFIG=$folder/kubeconfig KUBECACHEDIR=$folder/cache

fail() {
  tail --lines 5 ./*.log >&2 || true
  kubectl get pods,jobs,pvc --request-timeout=10s >&2 || true
  echo "FAILED: $1" >&2
  exit 1
}

# Repeats a command until it succeeds.
wait_until() {
  local deadline=$((SECONDS + step_seconds_max))
  until "$@" > wait.log 2>&1; do
    ((SECONDS < deadline)) || fail "timeout while waiting for: $*"
    sleep 0.5
  done
}

start_control_plane() {
  local token
  token=$(openssl rand -hex 16)
  echo "$token,admin,admin,system:masters" > tokens.csv
  openssl genrsa -out accounts.key 2048
  ip link set lo up
  etcd --data-dir etcd > etcd.log 2>&1 &
  # The advertised address is never used, but must have the family of the service range. The watch cache needs a newer etcd than Debian 12 has.
  kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --cert-dir api --token-auth-file tokens.csv \
    --service-cluster-ip-range "$service_range" --advertise-address "$advertised" --endpoint-reconciler-type none \
    --service-account-issuer test --service-account-key-file accounts.key --service-account-signing-key-file accounts.key \
    --watch-cache=false > api.log 2>&1 &
  {
    kubectl config set-cluster test --server https://127.0.0.1:6443 --certificate-authority api/apiserver.crt
    kubectl config set-credentials admin --token "$token"
    kubectl config set-context test --cluster test --user admin
    kubectl config use-context test
  } > /dev/null
  wait_until kubectl get --raw /readyz
  # The garbage collector for pods would delete them all, because their machine does not exist.
  kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
    --controllers '*,-pod-garbage-collector-controller' > controllers.log 2>&1 &
  wait_until kubectl get serviceaccount default
}

set_status() {
  kubectl patch pod "$1" --subresource status --patch "{\"status\": $2}"
}

# Stands in for the scheduler and the kubelet. Jobs end at once, in the phase that the file `job-phase` names.
simulate_kubelet() {
  local next_action='select(.type != "DELETED") | .object | [
    if .metadata.deletionTimestamp then "remove"
    elif .spec.nodeName == null then "bind"
    elif .status.phase != "Pending" then "none"
    elif .metadata.ownerReferences[0].kind == "Job" then "finish"
    else "start" end, .metadata.name, .metadata.uid] | @tsv'
  local pods=/api/v1/namespaces/default/pods action pod uid
  kubectl get --raw "$pods?watch=true" | jq --unbuffered --raw-output "$next_action" | while read -r action pod uid; do
    # An event can be out of date, so an action may fail. The uid protects a new pod of the same name from removal.
    case $action in
      bind) kubectl create --raw "$pods/$pod/binding" --filename - \
        <<< "{\"metadata\": {\"name\": \"$pod\"}, \"target\": {\"name\": \"machine\"}}" ;;
      start) set_status "$pod" '{"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}' ;;
      finish) set_status "$pod" "{\"phase\": \"$(cat job-phase)\"}" ;;
      remove) kubectl delete --raw "$pods/$pod" --filename - \
        <<< "{\"gracePeriodSeconds\": 0, \"preconditions\": {\"uid\": \"$uid\"}}" ;;
    esac > /dev/null || true
  done
}

step() {
  echo "\$ $1"
  timeout --foreground "$step_seconds_max" bash -o pipefail -c "$1" < /dev/null || fail "status $? of: $1"
}

# Runs the commands of one block of the page. The arguments are the heading, and the number of the block below it.
run_block() {
  local commands command
  commands=$(awk -v heading="$1" -v wanted="$2" '
    sub(/^#+ /, "") { inside = ($0 == heading) }
    inside && /^```console/ { block++ }
    inside && block == wanted && sub(/^\$ /, "") {
      while (sub(/\\$/, "") && (getline rest) > 0) $0 = $0 rest
      print
    }' "${pages[@]}")
  [ -n "$commands" ] || fail "the page has no block $2 below \"$1\""
  while read -r command; do
    case $command in
      "kubectl logs "*) echo "skipped, because it needs a container: $command" ;;
      *) step "$command" ;;
    esac
  done <<< "$commands"
}

# Runs a command from the text of the page. The second argument replaces N in the name of a node.
run_inline() {
  grep --quiet --fixed-strings "\`$1\`" "${pages[@]}" || fail "the page does not have: $1"
  step "${1//blockdb-N/blockdb-${2:-}}"
}

# Waits until each of the three nodes is ready and has a claim.
expect_cluster() {
  wait_until kubectl get pvc/data-blockdb-{0,1,2}
  wait_until kubectl wait --for=condition=ready --timeout=0 pod/blockdb-{0,1,2}
}

# The jobs use the first volume, so a pod that remains of them blocks this step.
replace_first_volume() {
  expect_cluster
  run_inline "kubectl delete pvc/data-blockdb-N pod/blockdb-N" 0
  expect_cluster
}

start_control_plane
echo Succeeded > job-phase
simulate_kubelet > kubelet.log 2>&1 &

echo "== Validate the manifests"
kubectl label namespace default pod-security.kubernetes.io/{enforce,warn}=restricted
step "kubectl apply --dry-run=server --validate=strict --warnings-as-errors --filename deploy/kubernetes"

echo "== Set up"
# No container reads the keys.
mkdir keys
touch keys/{master,log,cose}.key
run_block "Set up" 1
step "kubectl wait --for=jsonpath='{.spec.ipFamilies[0]}'=$family service/blockdb service/blockdb-nodes"
step "kubectl wait --for=jsonpath='{.status.disruptionsAllowed}'=1 poddisruptionbudget/blockdb"
replace_first_volume

echo "== Back up"
run_block "Back up" 1

echo "== Recover"
run_block "Recover from a remaining node" 1
echo "== Repeat the recovery with a job that fails"
echo Failed > job-phase
run_block "Recover from a remaining node" 1
run_inline "kubectl delete pvc/data-blockdb-N" 0
run_inline "kubectl delete pvc/data-blockdb-N" 2
run_inline "kubectl scale statefulset/blockdb --replicas=3"
expect_cluster

echo "== Restore with a job that fails"
step "kubectl delete --filename deploy/kubernetes/cluster.yaml"
step "kubectl delete pvc --selector=app.kubernetes.io/name=blockdb"
run_block "Restore a backup" 1
run_inline "kubectl delete --filename deploy/kubernetes/restore.yaml"

echo "== Restore"
echo Succeeded > job-phase
run_block "Restore a backup" 1
run_block "Restore a backup" 2
replace_first_volume
echo "passed with $family"

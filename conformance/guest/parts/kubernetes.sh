# shellcheck shell=bash
# The image quorra-etcd runs in kubeadm's static pod. The cluster that it stores runs the chart with the image quorra.

# shellcheck source=/dev/null
. /share/inside/node.sh
PATIENCE=1200
pods=/api/v1/namespaces/default/pods

diagnose() {
  journalctl --lines 30 --output cat
  tail --lines 20 /var/log/pods/*/*/*.log
  kubectl get events,pods --all-namespaces --request-timeout 60s | tail --lines 50
}

in_pod() { # ORDINAL ARGUMENT...
  kubectl exec "quorra-$1" -- quorractl --dial-timeout 30s --command-timeout 60s "${@:2}"
}

await_ready() { # PATH
  await prints True api "$1" '.status.conditions[] | select(.type == "Ready").status'
}

all_members_have() { # KEY VALUE
  local ordinal
  for ordinal in 0 1 2; do
    await prints "$2" in_pod $ordinal get "$1" --print-value-only
  done
}

voters() {
  in_pod 0 member list -w json | jq --raw-output '[.members[] | select(.isLearner | not).name] | sort | join(" ")'
}

static_pod() {
  step "kubeadm's static pod stores a control plane"
  run_kubeadm >/dev/null
  sed -i 's|image: .*|image: localhost/quorra-etcd:latest|' /etc/kubernetes/manifests/etcd.yaml
  start_kubelet
  await curl --fail --max-time 60 http://127.0.0.1:2381/readyz
  mentions quorra_build_info curl --silent http://127.0.0.1:2381/metrics
  start_api_server
  start_controllers
}

install_chart() {
  step "the chart installs three members with authentication"
  create_volumes 4
  kubectl create secret generic quorra --from-literal={password,secret}="$(openssl rand -hex 16)"
  helm install quorra /share/release/quorra-*.tgz --wait --timeout ${PATIENCE}s --set image.repository=localhost/quorra \
    --set rootPasswordSecret=quorra,peerSecret=quorra,resources.limits.memory=256Mi >/dev/null
  await mentions "Authentication Status: true" in_pod 0 auth status
  await in_pod 0 put greeting hello
}

rolling_restart() {
  step "a rolling restart keeps the members and their data"
  local members
  members=$(in_pod 0 member list)
  kubectl rollout restart statefulset/quorra
  kubectl rollout status statefulset/quorra --timeout ${PATIENCE}s >/dev/null
  prints 3 api $pods '[.items[].metadata.annotations["kubectl.kubernetes.io/restartedAt"] | values] | length'
  all_members_have greeting hello
  prints "$members" in_pod 0 member list
}

lost_volume() {
  step "a member that has lost its volume rejoins"
  kubectl delete pvc/data-quorra-1 pod/quorra-1 --timeout ${PATIENCE}s
  await_ready $pods/quorra-1
  # The old volume is retained, and the member has taken the spare one.
  local used=(/volumes/*/quorra/member)
  test ${#used[@]} = 4
  await prints "quorra-0 quorra-1 quorra-2" voters
  await prints hello in_pod 1 get greeting --print-value-only
  await in_pod 1 put rejoined yes
  all_members_have rejoined yes
}

first_boot() {
  step "containerd imports both images"
  install_tools
  start_containerd
  images import /share/release/quorra-image.tar
  images import /share/release/quorra-etcd-image.tar
  static_pod
  install_chart
  rolling_restart
  lost_volume

  step "the static pod has passed its probes without a restart"
  local pod=/api/v1/namespaces/kube-system/pods/etcd-guest
  await_ready $pod
  prints 0 api $pod '.status.containerStatuses[0].restartCount'
}

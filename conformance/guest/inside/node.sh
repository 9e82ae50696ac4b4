# shellcheck shell=bash
# A Kubernetes cluster of one node. No image can be pulled, so the control plane runs as systemd services,
# busybox is the sandbox image, and dnsmasq is the DNS server. There is no kube-proxy.

# Less garbage collection saves emulated CPU time.
export GOGC=400 KUBECONFIG=/etc/kubernetes/super-admin.conf
pki=/etc/kubernetes/pki

start_service() { # COMMAND...
  systemd-run --quiet --setenv GOGC --setenv KUBECONFIG --unit "${1##*/}" -p Restart=always -p RestartSec=3 "$@"
}

images() {
  ctr --namespace k8s.io images "$@"
}

import_sandbox_image() {
  tar -cf layer.tar -C /bin busybox
  cat >config.json <<END
{"architecture": "amd64", "os": "linux", "config": {"Entrypoint": ["/busybox", "sleep", "1d"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum <layer.tar | cut -c -64)"]}}
END
  echo '[{"Config": "config.json", "RepoTags": ["localhost/pause:1"], "Layers": ["layer.tar"]}]' >manifest.json
  tar -cf pause.tar layer.tar config.json manifest.json
  images import pause.tar
}

start_containerd() {
  ip route add default dev node
  install -D /dev/stdin /etc/cni/net.d/pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods",
 "plugins": [{"type": "bridge", "isDefaultGateway": true, "ipam": {"type": "host-local", "subnet": "10.1.0.0/24"}}]}
END
  cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
cni = {bin_dir = "/usr/lib/cni", conf_dir = "/etc/cni/net.d"}
END
  systemctl start containerd
  import_sandbox_image
}

install_tools() {
  mount -t tmpfs none /usr/local/bin
  cp /share/tools/* /usr/local/bin
}

# Writes the certificates, the kubeconfig and the manifest of etcd's static pod.
run_kubeadm() {
  cat >kubeadm.yaml <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version -o short)
encryptionAlgorithm: ECDSA-P256
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: $ADDRESS}
END
  kubeadm init phase certs all --config kubeadm.yaml
  kubeadm init phase kubeconfig super-admin --config kubeadm.yaml
  kubeadm init phase etcd local --config kubeadm.yaml
}

start_kubelet() {
  cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
staticPodPath: /etc/kubernetes/manifests
clusterDNS: [$ADDRESS]
clusterDomain: cluster.local
authentication: {x509: {clientCAFile: $pki/ca.crt}}
tlsCertFile: $pki/apiserver.crt
tlsPrivateKeyFile: $pki/apiserver.key
END
  start_service kubelet --config "$PWD/kubelet.yaml" --kubeconfig $KUBECONFIG --node-ip "$ADDRESS"
}

start_api_server() {
  start_service kube-apiserver --advertise-address "$ADDRESS" --service-cluster-ip-range 10.96.0.0/16 \
    --etcd-servers https://127.0.0.1:2379 --etcd-cafile $pki/etcd/ca.crt \
    --etcd-certfile $pki/apiserver-etcd-client.crt --etcd-keyfile $pki/apiserver-etcd-client.key \
    --client-ca-file $pki/ca.crt --tls-cert-file $pki/apiserver.crt --tls-private-key-file $pki/apiserver.key \
    --kubelet-client-certificate $pki/apiserver-kubelet-client.crt --kubelet-client-key $pki/apiserver-kubelet-client.key \
    --service-account-issuer https://localhost \
    --service-account-key-file $pki/sa.pub --service-account-signing-key-file $pki/sa.key
  await api /readyz
}

# For polling, because each start of kubectl takes seconds.
api() { # PATH [JQ FILTER]
  curl --silent --show-error --fail --max-time 60 --cacert $pki/ca.crt \
    --cert $pki/apiserver-kubelet-client.crt --key $pki/apiserver-kubelet-client.key "https://$ADDRESS:6443$1" |
    if [ $# = 2 ]; then jq --raw-output "$2"; else cat; fi
}

start_controllers() {
  local flags=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port=0)
  start_service kube-scheduler "${flags[@]}"
  start_service kube-controller-manager "${flags[@]}" --root-ca-file $pki/ca.crt --node-monitor-grace-period 10m \
    --controllers statefulset,job,endpointslice,serviceaccount,root-ca-cert-publisher \
    --controllers persistentvolume-binder,pvc-protection,garbagecollector,nodelifecycle
  start_service /share/inside/dns "$ADDRESS"
  await api /api/v1/namespaces/default/serviceaccounts/default
}

create_volumes() { # COUNT
  local number
  for number in $(seq "$1"); do
    mkdir -p "/volumes/$number"
    cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$number}
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /volumes/$number}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}
END
  done | kubectl create --validate=false --filename -
}

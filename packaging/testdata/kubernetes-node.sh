#!/bin/bash
# Runs Kubernetes with one node, as process 1 of new namespaces that have no route to the outside.
#   kubernetes-node.sh DIR     loads DIR/*.tar as images, writes DIR/kubeconfig, and prints "node is ready"
# The pods' limits of memory and CPU are not enforced.
set -eu
dir=$1
cd "$dir"
export KUBECONFIG=$dir/kubeconfig HOME=$dir

hostname node1
ip link add cni0 address 02:00:00:00:01:01 type bridge
ip addr add 10.244.0.1/24 dev cni0
ip link set cni0 up promisc on
ip route add 10.96.0.0/16 dev cni0
echo 1 >/proc/sys/net/ipv4/ip_forward
echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables

mkdir lib log sysctl net.d
mount -t tmpfs tmpfs /run
mount -t cgroup2 none /sys/fs/cgroup
mount --bind lib /var/lib
mount --bind log /var/log
mount --make-rshared /
# The kubelet would set these for the whole machine, so it gets files instead.
for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1} \
  kernel/keys/{root_maxkeys=1000000,root_maxbytes=25000000}; do
  name=${setting%=*}
  echo "${setting#*=}" >"sysctl/${name##*/}"
  [ ! -e "/proc/sys/$name" ] || mount --bind "sysctl/${name##*/}" "/proc/sys/$name"
done

openssl req -x509 -newkey rsa:2048 -nodes -keyout api.key -out api.crt -subj /CN=kubernetes -days 2 \
  -addext subjectAltName=IP:10.244.0.1,DNS:kubernetes.default.svc 2>/dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,1,system:masters" >tokens
install -m 600 /dev/stdin kubeconfig <<END
apiVersion: v1
kind: Config
current-context: test
clusters: [{name: test, cluster: {server: "https://10.244.0.1:6443", certificate-authority: $dir/api.crt}}]
users: [{name: admin, user: {token: "$token"}}]
contexts: [{name: test, context: {cluster: test, user: admin}}]
END
cat >net.d/pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{
  "type": "bridge", "bridge": "cni0", "isGateway": true, "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "10.96.0.0/16"}]}}]}
END
cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "registry.example.org/karst:pause"
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "$CNI_PATH"
conf_dir = "$dir/net.d"
END
echo 'nameserver 10.244.0.1' >resolv.conf
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [10.244.0.1]
clusterDomain: cluster.local
resolvConf: $dir/resolv.conf
featureGates: {KubeletInUserNamespace: true}
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
oomScoreAdj: 0
makeIPTablesUtilChains: false
localStorageCapacityIsolation: false
imageGCHighThresholdPercent: 100
imageGCLowThresholdPercent: 99
evictionHard: {nodefs.available: "0%"}
END
# The name server caches for as long as that of kubeadm. A test can make an address stay in "stale".
touch stale
cat >Corefile <<END
cluster.local:53 {
  hosts $dir/stale {
    fallthrough
  }
  kubernetes cluster.local {
    kubeconfig $dir/kubeconfig test
    ttl 30
  }
  cache 30
}
END

start() { "$@" >"$1.log" 2>&1 & }
start containerd -c containerd.toml
start etcd --data-dir etcd --unsafe-no-fsync --heartbeat-interval 500 --election-timeout 5000
# The feature gate gives pods their node's zone, which is the default from version 1.35 on.
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address 10.244.0.1 \
  --tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens --authorization-mode RBAC \
  --service-account-key-file api.crt --service-account-signing-key-file api.key \
  --service-account-issuer https://kubernetes.default.svc --service-cluster-ip-range 10.96.0.0/16 \
  --kubelet-preferred-address-types InternalIP --feature-gates PodTopologyLabelsAdmission=true
until kubectl get --raw /readyz >/dev/null 2>&1; do sleep 2; done
for image in *.tar; do ctr -n k8s.io images import "$image"; done
start kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 \
  --service-account-private-key-file api.key --root-ca-file api.crt --flex-volume-plugin-dir "$dir/flex"
start kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
start kubelet --kubeconfig kubeconfig --config kubelet.yaml --node-ip 10.244.0.1 --volume-plugin-dir "$dir/flex" \
  --housekeeping-interval 60s --node-labels topology.kubernetes.io/zone=east
start kube-proxy --kubeconfig kubeconfig --proxy-mode nftables --cluster-cidr 10.244.0.0/24 \
  --conntrack-max-per-core 0 --oom-score-adj 0
start coredns -conf Corefile

kubectl apply -f - <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
END
for i in $(seq 16); do
  mkdir -p "volumes/$i/lost+found"
  cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$i}
spec:
  storageClassName: local
  capacity: {storage: 1Ti}
  accessModes: [ReadWriteOnce]
  local: {path: $dir/volumes/$i}
  nodeAffinity:
    required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node1]}]}]}
END
done | kubectl apply -f -
# No operator runs, but the API server stores their objects.
for definition in {PodMonitor,PrometheusRule}.monitoring.coreos.com {Certificate,Issuer}.cert-manager.io; do
  kind=${definition%%.*} group=${definition#*.}
  cat <<END
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: ${kind,,}s.$group}
spec:
  group: $group
  scope: Namespaced
  names: {kind: $kind, plural: ${kind,,}s}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
END
done | kubectl apply -f -
until kubectl wait --for condition=Ready node/node1 && kubectl get serviceaccount default; do sleep 2; done
echo "node is ready"
wait

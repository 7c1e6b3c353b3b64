#!/usr/bin/env bash
# kubernetes.sh PART: set up, or run, one part of a Kubernetes cluster of one machine. It must run in a sandbox, in an empty directory, with
# NODE_IP and KUBECONFIG set.
set -eu
[ "$(xargs -0 </proc/1/cmdline)" = "tini -- cat" ] || { echo "$0 changes the network and /etc, so it only runs in a sandbox" >&2; exit 1; }

setup() {
	hostname node
	ip link add br0 type bridge
	ip addr add "$NODE_IP/24" dev br0
	ip link set br0 up
	ip route add default dev br0
	echo 1 >/proc/sys/net/ipv4/ip_forward
	openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=kubernetes -addext "subjectAltName=IP:$NODE_IP" -keyout api.key -out api.crt
	token=$(openssl rand -hex 16)
	echo "$token,admin,admin,system:masters" >tokens.csv
	kubectl config set-cluster lab --server "https://$NODE_IP:6443" --certificate-authority api.crt --embed-certs
	kubectl config set-credentials admin --token "$token"
	kubectl config set-context lab --cluster lab --user admin
	kubectl config use-context lab
}

run_containerd() {
	mkdir -p cni
	cat >cni/pods.conflist <<-END
		{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isGateway": true,
		"ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
	END
	cat >containerd.toml <<-END
		version = 2
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "pause:lab"
		restrict_oom_score_adj = true
		disable_cgroup = true
		disable_apparmor = true
		cni = {bin_dir = "/usr/lib/cni", conf_dir = "$PWD/cni"}
	END
	exec containerd --config containerd.toml
}

# The image of the container that holds a pod's namespaces.
import_pause() {
	mkdir -p pause
	cd pause
	echo 'int pause(void); int main(void) { pause(); }' | gcc -static -x c -o pause -
	tar -cf layer.tar pause
	cat >config.json <<-END
		{"architecture": "$(dpkg --print-architecture)", "os": "linux", "config": {"Entrypoint": ["/pause"], "User": "65535"},
		"rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -d ' ' -f 1)"]}}
	END
	echo '[{"Config": "config.json", "RepoTags": ["pause:lab"], "Layers": ["layer.tar"]}]' >manifest.json
	tar -c manifest.json config.json layer.tar | ctr -n k8s.io images import -
}

# The kubelet needs a memory hierarchy and three settings of the kernel. It gets a read-only hierarchy and plain files, since the
# real ones belong to the whole machine.
run_kubelet() {
	mount --make-private /sys/fs/cgroup
	mkdir -p /sys/fs/cgroup/memory
	mount -t cgroup -o memory cgroup /sys/fs/cgroup/memory
	mount -o remount,bind,ro /sys/fs/cgroup/memory
	mount --make-rprivate /proc
	for setting in kernel/panic=10 kernel/panic_on_oops=1 vm/overcommit_memory=1; do
		file=$(mktemp -p .)
		echo "${setting#*=}" >"$file"
		mount --bind "$file" "/proc/sys/${setting%=*}"
	done
	cat >kubelet.yaml <<-END
		apiVersion: kubelet.config.k8s.io/v1beta1
		kind: KubeletConfiguration
		cgroupsPerQOS: false
		failSwapOn: false
		failCgroupV1: false
		localStorageCapacityIsolation: false
		enforceNodeAllocatable: []
		featureGates: {KubeletInUserNamespace: true, InPlacePodVerticalScaling: false} # resizing needs control groups
		imageGCHighThresholdPercent: 100
		evictionHard: {memory.available: 1Mi}
		clusterDNS: [$NODE_IP]
		clusterDomain: cluster.local
		resolvConf: ""
		authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
		authorization: {mode: AlwaysAllow}
	END
	exec kubelet --config kubelet.yaml --kubeconfig "$KUBECONFIG" --node-ip "$NODE_IP" --node-labels topology.kubernetes.io/zone=a
}

# Names are cached for 30 seconds, as in a cluster of kubeadm.
run_coredns() {
	cat >Corefile <<-END
		. {
		bind $NODE_IP
		hosts {
		$NODE_IP rabbit.example.org
		fallthrough
		}
		kubernetes cluster.local {
		kubeconfig $KUBECONFIG lab
		ttl 30
		}
		cache 30
		}
	END
	exec coredns -conf Corefile
}

# A claim gets any volume that was never used.
create_volumes() {
	for i in $(seq 20); do
		mkdir -p "volumes/$i"
		cat <<-END
			---
			{apiVersion: v1, kind: PersistentVolume, metadata: {name: v$i}, spec: {
			capacity: {storage: 30Gi}, accessModes: [ReadWriteOnce], local: {path: $PWD/volumes/$i},
			nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}}
		END
	done | kubectl create -f -
}

case $1 in
setup) setup ;;
pause) import_pause ;;
volumes) create_volumes ;;
containerd) run_containerd ;;
coredns) run_coredns ;;
kubelet) exec unshare -m --propagation unchanged "$0" kubelet-unshared ;;
kubelet-unshared) run_kubelet ;;
etcd) exec etcd --data-dir etcd --unsafe-no-fsync ;;
apiserver)
	exec kube-apiserver --etcd-servers http://127.0.0.1:2379 --watch-cache=false --advertise-address "$NODE_IP" --tls-cert-file api.crt --tls-private-key-file api.key \
		--token-auth-file tokens.csv --service-account-key-file api.key --service-account-signing-key-file api.key \
		--service-account-issuer https://kubernetes.default.svc --service-cluster-ip-range 10.96.0.0/24 --kubelet-preferred-address-types InternalIP
	;;
controllers) exec kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 --node-monitor-grace-period 10m ;;
scheduler) exec kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 ;;
proxy) exec kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode nftables --conntrack-max-per-core 0 --oom-score-adj 0 \
	--conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 ;;
*) echo "$0: there is no part $1" >&2; exit 1 ;;
esac

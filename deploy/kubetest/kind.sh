#!/usr/bin/env bash
# Provides a cluster of kind for the check kubernetes. A program for another cluster needs only the last three commands.
#
#   kind.sh create          creates the cluster, and writes its kubeconfig to $ONCED_KUBECONFIG
#   kind.sh delete          deletes the cluster
#   kind.sh load ARCHIVE    copies an image from docker save to all machines
#   kind.sh stop MACHINE    turns a machine off without a graceful shutdown
#   kind.sh start MACHINE   turns it on after its Node object was deleted, so that it registers as a new machine
set -euo pipefail

readonly name=onced-test

if [[ ${ONCED_KUBECONFIG:-} -ef ~/.kube/config ]]; then
	echo 'ONCED_KUBECONFIG is your usual kubeconfig; give the disposable cluster a file of its own' >&2
	exit 1
fi
if [[ ${1:-} =~ ^(load|stop|start)$ && $(kubectl --kubeconfig "${ONCED_KUBECONFIG:?}" config current-context) != "kind-$name" ]]; then
	echo "ONCED_KUBECONFIG does not select kind-$name; for another cluster, set ONCED_KUBE_MACHINES" >&2
	exit 1
fi

case ${1:-} in
create)
	kind create cluster --name "$name" --kubeconfig "${ONCED_KUBECONFIG:?}" --wait 5m --config - <<-END
		kind: Cluster
		apiVersion: kind.x-k8s.io/v1alpha4
		nodes: [{role: control-plane}, {role: worker}, {role: worker}, {role: worker}]
	END
	;;
delete) kind delete cluster --name "$name" --kubeconfig "${ONCED_KUBECONFIG:?}" ;;
load) kind load image-archive --name "$name" "$2" ;;
stop)
	docker exec "$2" rm -f /etc/cni/net.d/10-kindnet.conflist # The new Node object gets another range of pod addresses.
	docker kill "$2"
	;;
start) docker start "$2" ;;
*) echo 'usage: kind.sh create | delete | load ARCHIVE | stop MACHINE | start MACHINE' >&2; exit 2 ;;
esac

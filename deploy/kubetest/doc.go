// Package kubetest tests deploy/kubernetes and docs/kubernetes.md. It is a module of its own, so that onced does not
// depend on the API types of Kubernetes.
//
// The tests in manifests_test.go only read the manifests. They decode each one strictly into the API types of Kubernetes
// and the Prometheus Operator, and verify that names, selectors, and ports match.
//
// TestGuide has the build tag long. It runs the commands of the guide on a disposable cluster with three schedulable machines
// and a default storage class. It stops one machine, and deletes its Node object, so create a new cluster after a
// failure. Two variables, both absolute paths, describe the cluster:
//
//   - ONCED_KUBECONFIG is its kubeconfig. The test uses no other, and it refuses a cluster that already has one of the
//     guide's namespaces.
//   - ONCED_KUBE_MACHINES is a program that loads images, and stops and starts machines. The default is kind.sh, which
//     describes the arguments.
//
// The test does not cover the Prometheus Operator, HTTPS, scheduled backups, the disruption budget, or whether the
// network policy blocks other clients.
package kubetest

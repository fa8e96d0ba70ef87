// Package kubetest tests deploy/kubernetes and docs/kubernetes.md without a Kubernetes cluster. It is a module of its
// own, so that onced does not depend on the API types of Kubernetes.
//
// The tests in manifests_test.go only read the manifests. TestGuide runs the commands of the guide: kubectl_test.go
// imitates kubectl and the controllers, and pods_test.go runs pods as Docker containers.
package kubetest

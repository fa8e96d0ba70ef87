// Package kubetest tests deploy/kubernetes and docs/kubernetes.md without a Kubernetes cluster. It is a module of its
// own, so that onced does not depend on the API types of Kubernetes.
//
// The tests in manifests_test.go only read the manifests. They decode each one strictly into the API types of Kubernetes
// and the Prometheus Operator, and verify that names, selectors, and ports match.
//
// TestGuide runs the commands of the guide: kubectl_test.go imitates kubectl and the controllers, and pods_test.go runs
// pods as Docker containers. Every new pod gets a new IP address, and its name resolves to the old one for up to 30
// seconds. Clients send charges during the rolling restart and while volumes are replaced, and no request may fail. After
// each step, retries of all charges must receive their stored responses.
package kubetest

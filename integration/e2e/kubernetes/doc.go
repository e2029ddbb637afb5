// Package kubernetes tests etcd-dv under a real Kubernetes control plane.
//
// Each node is a network namespace and a directory. kubeadm writes the node's
// certificates and static pod manifests into that directory, and the tests run
// the command of each manifest as a process. No kubelet or container runtime is
// involved: the image that a manifest names only selects the etcd binary.
//
// The tests that start a control plane have the build tag long, and
// "make test-kubernetes" runs them. They check the claims of
// docs/operators/kubernetes.md, and package deploy follows its instructions. This
// package's own code evaluates and prints what the clients of the API servers saw.
package kubernetes

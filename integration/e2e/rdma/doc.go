// Package rdma tests etcd-dv with three members, each on its own RDMA device. The tests require the
// build tag verbs and a machine with such devices. make test-rdma runs them in a virtual machine.
package rdma

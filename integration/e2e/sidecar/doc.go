// Package sidecar tests internal/ops/sidecar against clusters of etcd processes. It contains only tests.
// A long one runs the shipped systemd unit in the virtual machine of integration/rig/vm.
package sidecar

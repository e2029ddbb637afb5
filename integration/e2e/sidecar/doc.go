// Package sidecar tests internal/ops/sidecar against clusters of etcd processes. It contains only tests.
package sidecar

// Package sidecar tests internal/sidecar against clusters of etcd processes. It contains only tests.
package sidecar

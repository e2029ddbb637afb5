//go:build !byzantine

package hooks

import "go.etcd.io/etcd/client/pkg/v3/types"

// injectFaults returns t unchanged in normal builds. See inject_byzantine.go.
func injectFaults(t Transport, _ types.ID) Transport { return t }

//go:build !byzantine && !unbound

package etcdhook

import "go.etcd.io/etcd/client/pkg/v3/types"

// injectFaults does nothing in what people install: see liar.go and unbound.go.
func injectFaults(t Transport, _ types.ID) Transport { return t }

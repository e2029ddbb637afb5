//go:build !byzantine && !unbound

package etcdhook

import "go.etcd.io/etcd/client/pkg/v3/types"

// corrupt does nothing in what people install: see liar.go and unbound.go.
func corrupt(t Transport, _ types.ID) Transport { return t }

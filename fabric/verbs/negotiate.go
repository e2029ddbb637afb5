package verbs

import (
	"fmt"

	"github.com/raftdv/dv/fabric/verbs/internal/ibv"
)

// inlineSizes lists the inline data sizes to request from the NIC, in bytes and in order of
// preference. No query tells which it supports.
var inlineSizes = [...]int{256, 96, 48, minInline}

// minInline is the smallest inline size that a link accepts. It is that of the older cards of the driver hns.
const minInline = 32

// negotiatePair creates a queue pair with the largest of inlineSizes that the port's driver accepts, and
// returns it with the inline size to use. The function create makes one attempt, and returns the size that
// the driver has granted.
func negotiatePair(
	port ibv.Port,
	cfg ibv.Config,
	create func(ibv.Config) (queuePair, int, error),
) (pair queuePair, inline int, err error) {
	// Some versions of bnxt_re would silently create a shorter queue.
	if depth := max(cfg.Sends, cfg.Receives); depth > port.MaxRequests {
		return nil, 0, fmt.Errorf("RDMA device %s holds %d requests in a queue, but %d are needed: "+
			"use another device, or fewer Slots on all members", port.Device, port.MaxRequests, depth)
	}

	for _, size := range inlineSizes {
		cfg.Inline = size
		pair, inline, err = create(cfg)
		if err != nil {
			continue // Drivers do not agree on an errno for a size that is too large.
		}

		if inline < minInline {
			pair.Close()
			return nil, 0, fmt.Errorf("RDMA device %s grants %d bytes of inline data, but %d are needed: "+
				"use another device", port.Device, inline, minInline)
		}
		return pair, min(inline, size), nil
	}
	return nil, 0, err
}

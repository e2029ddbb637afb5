// Package ibv wraps the part of libibverbs that package verbs needs: reliable queue pairs, RDMA
// writes and completions.
//
// Both sides create a queue pair, exchange their [End] values, connect, and then confirm that they
// have connected. A write that is posted before the peer has connected is delayed by a
// retransmission timeout.
//
// Without the build tag verbs, the package holds only type definitions. With it, cgo needs
// infiniband/verbs.h (Debian: libibverbs-dev). The library is loaded on first use, so the binary
// also starts on machines without it.
package ibv

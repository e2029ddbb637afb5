// Package attack runs the Byzantine attacks of internal/core/audit/byzantine and reports their outcome
// in the simulator, in a real etcd-dv cluster and in a stock etcd cluster. Each real member has its
// own loopback address and certificate.
package attack

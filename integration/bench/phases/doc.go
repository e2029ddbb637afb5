// Package phases compares package barrier with etcd's DoubleBarrier recipe. The same processes pass
// phases with each system in turn, and do no work between the phases.
//
// The recipe gets its best case. Its three members keep their data in memory if the machine has a
// tmpfs, its clients talk to the leader, and a phase is one Enter on a new key, without Leave. Neither
// system uses TLS, although the udp fabric always encrypts.
//
// The recipe spends most of its time waiting for a watch that begins at a past revision, which etcd
// serves only every 100 ms. The second baseline is therefore one put by each party, without waiting for
// the others. No barrier that is built on etcd can be faster.
package phases

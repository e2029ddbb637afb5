// Raftdv-lab runs demos, benchmarks, simulations and fault tests of etcd-dv and the raftdv transport.
// It starts its own clusters and never connects to an existing one.
//
// The commands that start clusters look for etcd-dv, etcd and raftdv in the directory that contains
// raftdv-lab.
package main

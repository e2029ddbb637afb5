// Package clients tests what ordinary clientv3 programs observe on real clusters of etcd-dv. Each
// test covers a situation in which stock etcd serves its clients correctly, so etcd-dv must too, or
// one in which etcd-dv promises more.
//
// Tests that need delay or cuts between members require root, and are skipped without it.
package clients

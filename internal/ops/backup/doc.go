// Package backup saves a snapshot of an etcd cluster that has every acknowledged write. The members may run etcd-dv,
// stock etcd, or a mixture.
//
// A survey of the cluster only orders the members and rules some out (choose.go). The guarantee comes from a
// linearizable read at the member that then streams its database (download.go), and from a check that the file has the
// revision of that read. See docs/operators/backup.md.
package backup

// Package backup saves a snapshot of an etcd cluster that has every acknowledged change. The members may run etcd-dv,
// stock etcd, or a mixture.
//
// A survey of the cluster orders the members and rules some out (choose.go), and shows whether their data is in doubt
// (doubt.go). The guarantee comes from a linearizable read (current.go) at the member that then streams its database
// (download.go), and from a check that the file has the revision and the log index of that read. See
// docs/operators/backup.md.
package backup

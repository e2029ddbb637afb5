// Package recovery turns the data directory of a stopped member into a backup, and a backup into the data directory
// of a member of a new cluster. It implements "etcd-dv save" and "etcd-dv restore".
//
// [Save] applies the member's log to a copy of its database with the patched server's own code (save.go). [Restore]
// chooses the new cluster's members (members.go) and revision (revision.go), lets etcdutl's code write the new files
// (restore.go), and exchanges the old ones for them so that it can be killed at any point (exchange.go).
//
// See docs/operators/recovery.md, and docs/design/recovery.md for the reasons.
package recovery

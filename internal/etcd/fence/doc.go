// Package fence defines the file that stands in the place of a member's database during a restore.
//
// A restore replaces several files, which may be on two file systems. Every etcd opens its database before it reads
// its WAL, and fails if that is no database, so one rename keeps the member from starting, and another releases it.
// The file also records what a repeated restore must know.
package fence

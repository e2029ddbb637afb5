// Package hosts boots Debian hosts in namespaces of this machine, for tests of deployments.
//
// Each host runs systemd and sshd, and starts Docker on first use. It has its own processes, cgroup
// and network, and keeps changes to its files in memory. The hosts share a bridge with a workstation,
// which is a network namespace with this machine's files. No route leads anywhere else.
//
// The hosts end with the test, even if its process is killed. They are not a security boundary,
// because their root user is this machine's.
//
// The first use downloads a root file system with mmdebstrap, and keeps it under raftdv/hosts in the
// user's cache directory.
package hosts

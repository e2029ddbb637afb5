// Etcd-dv is etcd with raftdv as its peer transport.
//
// It accepts all of etcd's flags, environment variables and configuration files, plus --dv-* flags,
// ETCD_DV_* variables and a "dv" map in the configuration file. None of these is required. As in
// etcd, a configuration file overrides all flags and environment variables, and a setting must not
// be given both as a flag and as a variable.
//
// The subcommands save and restore turn the data directory of a stopped member into a backup, and a
// backup into a data directory. See docs/operators/recovery.md.
//
// The binary must be built with the patched etcd server (see internal/etcd/patch), and otherwise refuses
// to start a member.
package main

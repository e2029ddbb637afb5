// Package upgrade tests that running clusters of etcd-dv and of the libraries' examples can be upgraded from the
// release, one member at a time, and those of package replica from its first format. The tests are long, and build
// the earlier programs from the repository's history.
package upgrade

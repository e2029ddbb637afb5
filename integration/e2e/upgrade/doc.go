// Package upgrade tests that running clusters of etcd-dv and of the libraries' examples can be upgraded from the
// release, one member at a time. The test is long, and builds the release from the repository's history.
package upgrade

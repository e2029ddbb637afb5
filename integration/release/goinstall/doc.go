// Package goinstall tests that raftdv can be installed with "go install" from a module proxy. It
// contains only tests.
//
// It also builds and runs the programs of docs/library/embedding.md and testing.md in modules of their own,
// builds the README's example, and builds etcd-dv with a hotfix of etcd as SECURITY.md describes.
package goinstall

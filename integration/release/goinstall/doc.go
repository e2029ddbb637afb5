// Package goinstall tests that raftdv can be installed with "go install" from a module proxy. It
// contains only tests.
package goinstall

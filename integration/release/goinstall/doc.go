// Package goinstall tests that raftdv can be installed with "go install" from a module proxy. It
// contains only tests.
//
// It also builds and runs the program of docs/library/embedding.md in a module of its own.
package goinstall

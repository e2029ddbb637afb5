// Package library holds what raftdv.Node and multiraft.Host have in common, so that a program finds the
// same limits and errors in both.
package library

// Package raftnode implements raft.Node on a pipeline.Core, so that an ordinary Ready loop
// continues while its log syncs.
//
// The loop stays as it is, except that it calls [Node.Save] to write a Ready. All decisions are made
// by the Core. This package adds a lock, a clock and the goroutine that writes the log.
package raftnode

//go:build race

package main

import "runtime"

// With several processors, the race detector can crash in a synctest bubble. See package memnet.
func init() { runtime.GOMAXPROCS(1) }

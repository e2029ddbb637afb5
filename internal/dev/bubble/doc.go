// Package bubble runs tests in virtual time. It wraps package testing/synctest to avoid a crash of the race
// detector.
//
// In Go 1.26, all timers of a bubble share one context of the race detector, and a timer that is already due
// fires on the thread that receives from it. Two such threads corrupt the context (go.dev/issue/78156). With the
// race detector, this package therefore limits the process to one processor while a bubble exists. The detector
// still finds races, because it compares the order of accesses and does not need them to overlap.
package bubble

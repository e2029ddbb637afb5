// Package barrier makes processes wait for each other.
//
// Package [github.com/raftdv/dv/barrier/frontier] holds the rule by which a barrier is passed.
package barrier

// Package redirect fails the calls of etcd's clients in the ways that make clientv3 repeat them at
// another member.
//
// An [Interceptor] does that for three reasons: the member stops ([Shutdown]), it is impaired ([Drain]), or its
// data is wrong ([ErrUnfit], [ErrDamagedRecord]). calls.go says which calls are safe to repeat. [ServeWatch] ends
// the watches that would get wrong data, and a [Pacer] slows the clients that keep reopening them.
package redirect

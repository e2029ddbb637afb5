// Package passwords keeps password hashing from delaying the rest of a member.
//
// etcd hashes each password on the goroutine of its request, which takes tens of milliseconds. During many
// logins, every other goroutine waits for a time slice of each hash whenever it wakes, so heartbeats and
// writes take hundreds of milliseconds.
//
// This package runs no more hashes at once than Go has processors. After [AllowExtraProcessor], it also adds
// a processor while further hashes wait, so that one stays free. Running one hash fewer would do that too, but
// would halve the rate of logins on two CPUs. Logins exceed the limit if other requests saturate the member.
//
// A call occupies a slot only while it hashes, and not while it waits for raft. [Serve], [AfterRead] and
// [BeforePropose] mark those points.
package passwords

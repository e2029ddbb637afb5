// Package process holds the only state that the etcd servers of a process share: their settings. etcd's configuration
// has no room for those, and some hooks run before a server exists.
//
// Package etcdhook reads and checks the settings, and package hooks obeys them.
package process

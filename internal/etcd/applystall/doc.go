// Package applystall detects that an etcd server does not apply committed entries in time, which
// makes it a poor choice for the next leader.
package applystall

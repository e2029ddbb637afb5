// Package forward makes the HTTP requests that an etcd server forwards to its leader follow a
// change of leader. See docs/decisions/0013-peer-requests.md.
package forward

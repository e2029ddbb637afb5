// Package forward makes the HTTP requests that an etcd server forwards to its leader follow a
// change of leader, even while the server waits for its disk. See docs/design/network.md#peer-requests.
package forward

// Package retry decides which requests of an etcd server survive a change of leader. The transport
// makes the retries of writes; see docs/design/requests.md#retries.
package retry

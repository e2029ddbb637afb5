// Package retry decides which requests of an etcd server survive a change of leader or a brief
// overload. The transport makes the retries of lost writes; see docs/design/requests.md#retries.
package retry

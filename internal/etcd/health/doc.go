// Package health acts on the health of an etcd member. It measures the server for the transport,
// which judges it, and then moves leadership and clients away from a member that is impaired. See
// docs/design/elections.md#member-health.
package health

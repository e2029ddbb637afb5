// Package history records the operations of the clients and the nemesis of a Jepsen test. As in
// Jepsen, each operation consists of two events: its invocation and its completion.
//
// An operation completes as ok if it took effect, as fail if it definitely did not, and as info if
// its outcome is unknown. An info operation may take effect at any later time, or never. A history
// file contains one JSON object per event.
package history

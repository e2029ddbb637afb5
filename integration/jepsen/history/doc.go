// Package history is what the clients and the nemesis of a Jepsen test did, as Jepsen writes it down: an
// event when an operation is invoked, and one when it completes.
//
// An operation completes as ok (it took effect), as fail (it did not, for certain) or as info (nobody knows:
// it may take effect at any later time, or never). A file has one JSON object for each event.
package history

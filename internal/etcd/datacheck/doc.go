// Package datacheck connects the data check to an etcd member, and acts on its findings.
//
// The patched store hashes the latest record of every key, and checks the records that it reads.
// Package core/datacheck compares the sums of those hashes between the members. A [Monitor] does the rest:
//
//   - monitor.go records the digest after each entry, and offers it to the transport.
//   - scrub.go rereads the records, slowly by itself and quickly on request.
//   - fitness.go holds the verdict on whether the member may serve data, and rereads records for its peers.
//   - doubt.go makes requests wait for a comparison when the data may just have become wrong.
//   - memory.go stores that verdict and the damaged records.
//   - start.go verifies the database of a member that starts. It stops the member only if that was
//     restored or rolled back, and a majority of the voters agrees on other data.
//   - hashkv.go compares a starting member with peers that publish no digests, such as stock etcd.
//
// docs/design/integrity.md gives the reasons.
package datacheck

// Package bulkhash provides the hash function for bulk data, that is, for log entries, ordered frames and
// transferred files. It is BLAKE3 with 256 bits of output, which resists collisions and is several times as fast
// as SHA-256 on processors without SHA instructions. It starts no goroutines.
//
// BLAKE3 is not FIPS-approved. Signatures, certificates and key derivation do not use this package.
//
// Members compare these hashes and store them. Another function therefore needs new versions of the audit's
// feature bits and receipts, of the row section of package orderlog, and of the protocol and the directories
// of package ordered.
package bulkhash

// Package decode reads uvarints, little-endian integers and byte strings from untrusted input.
//
// It exists because x/crypto/cryptobyte has neither kind of integer, and protowire needs a check
// after every field.
package decode

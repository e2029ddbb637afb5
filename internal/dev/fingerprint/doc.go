// Package fingerprint identifies binaries by their contents.
//
// A program that resumes a run, or reuses results, must store the fingerprints of its binaries with the results and
// compare them. A version is not enough, because different builds can have the same one, such as "(devel)".
package fingerprint

// Package testcert issues X.509 certificates for tests and for the laboratory's clusters.
//
// By default, a certificate is valid from 1999 to 2100. That period includes the year 2000, in which the
// clock of a testing/synctest bubble starts, so a certificate works in real and in virtual time.
//
// The functions that do no I/O can fail only for a mistake in the calling test, such as a key of an
// unsupported type, and then they panic.
package testcert

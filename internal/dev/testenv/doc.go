// Package testenv lets tests declare what they require of the machine, such as root or network
// namespaces, and skips them if a requirement is missing.
//
// A test must not skip itself merely because the code under test reports that it cannot run, since
// that would hide bugs in that code. Each requirement therefore has its own probe, which uses no
// code of this project. A test is skipped only if a probe fails, and the skip message names the
// missing requirement.
package testenv

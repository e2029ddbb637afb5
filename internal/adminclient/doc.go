// Package adminclient asks the members of a running cluster what they know, with the user's certificates and login, and says what to
// do when that fails. An Asker may be used by several goroutines.
package adminclient

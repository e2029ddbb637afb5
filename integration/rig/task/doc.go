// Package task waits, retries and runs functions concurrently.
package task

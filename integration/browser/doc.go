// Package browser lets a test look at a page in a real Chromium, and click through it.
//
// It speaks the DevTools protocol over a pipe, so the browser opens no port. Whatever goes wrong fails the test, and a test
// is skipped where there is no Chromium. A Page is used by the goroutine of its test.
package browser

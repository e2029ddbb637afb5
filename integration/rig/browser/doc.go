// Package browser lets tests drive web pages in headless Chromium.
//
// It is a thin layer over chromedp: every operation has a timeout, and an operation that fails also
// fails the test. Tests are skipped if Chromium is not installed.
package browser

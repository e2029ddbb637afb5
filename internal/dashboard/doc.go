// Package dashboard serves a live page about a running cluster (docs/dashboard.md). It only reads.
//
// A source asks one endpoint again and again, and hands reports and events to the model. The model has no clock and no
// socket: it keeps the history, and makes the view, which the page fetches as JSON and draws. All text in a view may come
// from a member, so the page never takes it for markup.
package dashboard

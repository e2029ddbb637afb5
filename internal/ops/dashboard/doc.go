// Package dashboard serves a read-only web page that shows the live state of a cluster. See
// docs/operators/dashboard.md.
//
// One poller for each endpoint passes reports and events to the model. The model does no I/O and
// does not read the clock. It keeps the history and produces a [View], which the page fetches as
// JSON and renders. Any string in a View may come from an untrusted member, so the page never
// interprets one as HTML.
package dashboard

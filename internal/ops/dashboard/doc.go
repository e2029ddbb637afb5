// Package dashboard serves a read-only web page that shows the live state of a cluster. See
// docs/operators/monitoring.md.
//
// A survey.Collector judges the cluster in each polling round. The model, which does no I/O and does not
// read the clock, keeps the history of those assessments and of the members' events. It produces a [View],
// which the page fetches as JSON and renders. Any string in a View may come from an untrusted member, so
// the page never interprets one as HTML.
package dashboard

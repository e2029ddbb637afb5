// Package dashboard serves a read-only web page that shows the live state of a cluster. See
// docs/operators/monitoring.md.
//
// A survey.Collector judges the cluster in each polling round. The [Model], which does no I/O and does not
// read the clock, keeps the history of those assessments and of the members' events. It produces a [View],
// which the page fetches as JSON and renders.
//
// The headline, the members' cards, the advice and the incidents all come from the assessment's list of problems.
// They depend on a problem's severity and members, so a new kind of problem needs no code here.
//
// The page claims no more than has been seen. An assessment holds from the time at which the members were asked, and
// for no longer than maxAge. Any other time is not observed: no role continues through it, and no incident ends in
// it. Nor does an incident end because its member has ceased to answer, and one that turns into another is not resolved.
//
// Any string in a View may come from an untrusted member, so the page never interprets one as HTML.
package dashboard

// Shows the problems that "raftdv status" prints, and their history. Nothing here knows a particular problem.

import {html} from "./dom.js"
import {age, moment} from "./format.js"

// levels lists the severities in descending order.
const levels = {outage: "bad", critical: "bad", warning: "warn", notice: "idle"}
const signs = {bad: "✕", warn: "▲", idle: "·"}

// levelOf returns how a problem or a note looks. A notice that warns looks like a warning, but leaves the cluster healthy.
const levelOf = p => p.severity == "notice" && p.warns ? "warn" : levels[p.severity]

// gravity orders problems and notes. It is highest for the worst.
const gravity = p => (p.warns ? 0.5 : 0) - Object.keys(levels).indexOf(p.severity)

// warnings returns the problems that ask for attention although the cluster is healthy.
export const warnings = view => view.verdict == "healthy" ? view.problems.filter(p => p.warns) : []

// worstFirst sorts a copy of some problems.
export const worstFirst = problems => problems.toSorted((a, b) => gravity(b) - gravity(a))

// problemInSummary shows a problem below the headline.
export function problemInSummary(p) {
  const level = levelOf(p)
  return level == "idle" ? html("li", null, p.title) : html(`li.alert.${level}`, null, `${signs[level]} ${p.title}`)
}

// sentence capitalizes a clause, unless it begins with the name of a member.
export function sentence(view, text) {
  const beginsWith = ({name}) => text.startsWith(name) && !/^\p{L}/u.test(text.slice(name.length))
  return view.members.some(beginsWith) ? text : text[0].toUpperCase() + text.slice(1)
}

// headlined returns the problem that explains the verdict, if there is one.
export const headlined = view => view.verdict == "healthy" ? undefined : view.problems[0]

// advice says what to do about a problem or a note.
export const advice = p => (p?.advice || p?.runbook) && html("p.advice", {key: "advice"},
  html("b", null, "What to do: "), p.advice || "Follow the runbook.", " ",
  p.runbook && html("a", {href: p.runbook, target: "_blank", rel: "noreferrer"}, "Runbook"))

// problemsOf returns a member's problems, the most severe first.
export const problemsOf = (view, m) => m.role == "unobserved" ? [] : worstFirst(m.problems.map(i => view.problems[i]))

// levelAt returns how much a problem matters for a member. It is bad if that member does not count toward a quorum.
const levelAt = (m, p) => p.severity == "warning" && !m.health.works ? "bad" : levelOf(p)

// illness returns the classes for a member's worst problem, or "" if it has none that matters.
export function illness(view, m) {
  const [worst] = problemsOf(view, m)
  return worst && levelAt(m, worst) != "idle" ? `.ill.${levelAt(m, worst)}` : ""
}

// problemOnCard shows a problem on the card of a member.
export function problemOnCard(view, m, p) {
  const level = levelAt(m, p), prefix = `${m.name}: `
  return html(`div.problem.${level}`, {key: p.title},
    html("p", null, html("b.cause", null, `${signs[level]} ${p.title.startsWith(prefix) ? p.title.slice(prefix.length) : p.title}`), p.detail),
    p != headlined(view) && advice(p))
}

// course says what is known about the duration of a note.
function course(n, now) {
  if (n.kind == "gap") return `, for ${age(n.to - n.from)}`

  const change = n.worsened ? "worsened" : "changed"
  if (n.unobserved) {
    const end = n.became ? `${change} by ${moment(n.to, now)}: ${n.became}` : n.to ? `over by ${moment(n.to, now)}` : "not known to be over"
    return `, last seen at ${moment(n.seen, now)}, ${end}`
  }

  const doubt = n.interrupted ? ", but not observed throughout" : ""
  if (n.became) return `, ${change} after ${age(n.to - n.from)}${doubt}: ${n.became}`
  return !n.to ? `, ongoing for ${age(now - n.from)}${doubt}` : n.to > n.from ? `, resolved after ${age(n.to - n.from)}${doubt}` : ""
}

// notes lists open problems first, the worst at the top, and otherwise the newest first.
export function notes(view, all) {
  const rank = n => n.to ? 0 : n.unobserved ? 1 : 2
  const order = (a, b) => rank(b) - rank(a) || (a.to ? 0 : gravity(b) - gravity(a))
  const item = n => html(`li.${n.to ? "over" : levelOf(n)}`, null,
    html("span.sign", {"aria-hidden": true}, n.became ? "↑" : n.to ? "○" : n.unobserved ? "?" : signs[levelOf(n)]),
    html("div", null,
      html("p", null, n.text),
      n.worst && html("p.quiet", {key: "worst"}, `At its worst: ${n.worst}`),
      html("small", null, moment(n.from, view.now) + course(n, view.now)),
      !n.to && advice(n)))
  return html("ul.notes.scroll", {key: "notes", tabindex: all.length > 1 ? 0 : null}, all.toReversed().sort(order).map(item))
}

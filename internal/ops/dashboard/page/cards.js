// The summary and the cards that consist mainly of text.

import {html, svg} from "./dom.js"
import {roles, age, bytes, count, describe, latency, moment, nameOf, number, outage, tone, took} from "./format.js"
import {label, via} from "./labels.js"

// maxProblems is the number of problems that the summary lists after the first, until the user asks for all.
const maxProblems = 2

const reasons = {closed: "its connections closed", silence: "it was silent", stalled: "it stalled"}

const verdicts = {
  healthy: {level: "good", word: "Healthy"},
  degraded: {level: "warn", word: "Degraded"},
  unavailable: {level: "bad", word: "Unavailable"},
  unknown: {level: "bad", word: "Unknown"},
}
export const notObserved = "not observed"
const signs = {good: "✓ ", warn: "▲ ", bad: "✕ ", idle: ""}

// sentence capitalizes a clause, unless it begins with the name of a member.
function sentence(view, text) {
  return view.members.some(m => m.name == text.split(/[ ,:]/)[0]) ? text : text[0].toUpperCase() + text.slice(1)
}

// verdict summarizes the cluster's health. Its level is good, warn, bad or idle, and cause is the problem behind it.
export function verdict(view) {
  if (!view.verdict) return {level: "idle", word: "Waiting", headline: "Connecting to the members"}
  if (view.verdict == notObserved) return {level: "idle", word: "Not observed", headline: `Nothing is known since ${moment(view.observed, view.now)}`}

  const {level, word} = verdicts[view.verdict]
  if (view.verdict == "healthy") return {level, word, headline: `${nameOf(view, view.leader)} is the leader`}

  const cause = view.problems[0]
  return {level: cause.severity == "critical" ? "bad" : level, word, headline: sentence(view, cause.title), cause}
}

const advice = p => p?.advice && html("p.advice", {key: "advice"}, html("b", null, "What to do: "), p.advice, " ",
  p.runbook && html("a", {href: p.runbook, target: "_blank", rel: "noreferrer"}, "Runbook"))

export function summary(view, ui) {
  const {level, word, headline, cause} = verdict(view)
  const silent = view.verdict == "unknown" ? view.members.map(m => `${m.name}: ${m.error}`) : []
  const current = view.verdict != notObserved
  const others = !current ? [] : [...view.problems.filter(p => p != cause && !p.past).map(p => p.title), ...view.failures, ...silent]
  const hidden = others.length - maxProblems
  const calm = view.members.length > 1 ? `All members follow it in term ${view.term}.` : "It is the only member."

  return [
    html("div.verdict", {role: "status"},
      html("div.headline", null, html("h1", null, headline), html(`span.pill.${level}`, null, signs[level] + word)),
      cause?.detail && html("p", null, sentence(view, cause.detail)),
      advice(cause),
      html("ul", {key: "others"}, (ui.more ? others : others.slice(0, maxProblems)).map(text => html("li", null, text)),
        hidden > 0 && html("li", {key: "more"},
          html("button.more", {type: "button", "data-more": true, "aria-expanded": ui.more}, ui.more ? "show fewer" : `and ${hidden} more`)),
        !current && html("li", null, "The rest of the page shows the cluster as it was then."),
        level == "good" && !others.length && html("li", null, calm),
        current && view.leaderReason && html("li.placement", null, `${view.leaderReason}.`))),
    view.members.length > 0 && html("div.figures", null, tiles(view),
      view.features && html("p.features.quiet", null, html("b", null, "Features: "), view.features)),
  ]
}

function tiles(view) {
  const tile = (name, value, detail) =>
    html("div.tile", null, html("dt", null, name), html("dd.value", null, value), html("dd", null, detail))
  const known = view.verdict != "unknown" && view.verdict != notObserved
  const last = view.elections.findLast(e => e.previous) // A cluster's first election replaces no leader.
  const recent = known ? view.recent : null
  const failing = view.verdict == "unavailable"
  const writing = !failing && recent?.rate > 0
  const none = failing || recent?.failed ? "writes fail" : recent ? "no writes" : "unknown"

  // The dashboard writes nothing, and only a write shows whether the disk of a stock member works.
  const untested = !writing && !failing && view.members.some(m => m.server == "stock etcd")
  const tolerance = view.leader ? view.tolerance + (untested ? ", unless a disk hangs" : "")
    : `${Math.floor(view.voters / 2) + 1} are needed`

  return html("dl.tiles", null,
    !known ? tile("Voters working", "–", "unknown")
      : tile("Voters working", `${view.working} of ${view.voters}`, tolerance),
    tile("Last failover", last && outage(last) || "–",
      last ? `${outage(last) ? "" : "not timed, "}${age(view.now - last.at)} ago` : "none seen"),
    tile("Commit latency", writing ? latency(recent.mean) : "–", writing ? `p99 ${latency(recent.p99)}` : none),
    tile("Writes", failing ? "failing" : recent ? `${number(recent.rate)}/s` : "–",
      recent?.failed ? `${number(recent.failed)} failed in ${age(recent.to - recent.from)}` : writing ? "none failed" : none))
}

const facts = pairs => html("dl.facts", null, pairs.filter(([, value]) => value).map(([name, value]) => [html("dt", null, name), html("dd", null, value)]))

// orderFacts describes a member's ordered delivery, if it uses that.
const orderFacts = (view, o) => !o ? [] : [
  ["Ordered delivery", o.member ? `in view ${o.view}` : "not in the view"],
  ["Bypassing", o.episodes ? `${count(o.episodes, "episode")}, the latest ${age(view.now - o.lastBypass)} ago` : "never"],
  ["Digests", `${count(o.comparisons, "comparison")}, ${o.mismatches ? `different at ${count(o.mismatches, "peer")}` : "no mismatch"}`],
]

// health shows a member's cause, its measurements, and what to do.
function health(view, m) {
  const h = m.health
  const problem = view.problems.find(p => p.kind == "member" && p.member == m.id)
  const draining = h.refusesClients ? " (it refuses clients)" : " (clients should use another member)"
  return html("div.health", null,
    h.cause && html("p", null, html("b.cause", null, `${h.works ? "▲" : "✕"} ${h.cause}`), h.detail),
    h.measured && html("p.quiet", null, !h.cause && html("span.calm", null, "✓ running, "),
      `sync ${h.sync ? latency(h.sync) : "–"}, lag ${number(h.lag)}`,
      h.draining && (h.cause || h.refusesClients) && [", ", html("b", null, "draining"), draining]),
    problem != view.problems[0] && advice(problem))
}

export function members(view, ui) {
  return html("ul.members", null, view.members.map(m => {
    const {sign, word} = roles[m.role], open = ui.member == m.id
    return html(m.health.cause && m.role != "unobserved" ? `li.ill.${tone(m.health)}` : "li", {key: m.id},
      html("button.row.member", {type: "button", "data-member": m.id, "aria-expanded": open},
        html("b", null, m.name),
        html(`span.role.${m.role}`, null, `${sign} ${word}`),
        html("span.quiet", null, [m.server, m.learner && m.role != "learner" && "learner"].filter(Boolean).join(", ")),
        html("span.quiet.last", null, `for ${m.spans.at(-1).from - view.began < 2500 ? "≥ " : ""}${age(view.now - m.spans.at(-1).from)}`)),
      m.role != "unobserved" && health(view, m),
      open && facts([
        ["ID", m.id], ["Client URL", m.endpoint], ["Error", m.error], ["Version", m.version], ["Running for", m.started && age(view.now - m.started)],
        ["Term", m.term], ["Applied index", m.applied && number(m.applied)], ["Database", m.size && bytes(m.size)], ["Quota", m.quota && bytes(m.quota)],
        ...orderFacts(view, m.order),
        ...view.links.filter(l => l.from == m.id && !m.error).map(l => ["Route", describe(view, l) + (l.state != "up" && l.error ? ` (${l.error})` : "")]),
      ]))
  }))
}

export function routes(view, ui) {
  const all = view.members, links = new Map(view.links.map(l => [l.from + " " + l.to, l]))
  const cell = l => !l ? html("td") : html(`td.${l.state}${ui.member && ui.member != l.from && ui.member != l.to ? ".faint" : ""}`, {title: describe(view, l)},
    {up: l.route, relay: via(view, l), cut: "✕ cut", absent: "–", unknown: l.route + "?"}[l.state],
    l.rtt > 0 && (l.state == "up" || l.state == "relay") && html("small", null, latency(l.rtt)))
  return [
    html("div.bar", null, html("h2", null, "Routes"), html("span.quiet", null, "from row to column")),
    all.length < 2 ? html("p.quiet", null, "A single member has no routes.") : html("div.wide", {key: "table", tabindex: 0}, html(all.length <= 5 ? "table.roomy" : "table", null,
      html("tr", null, html("td"), all.map(m => html("th", {scope: "col", title: m.name, width: `${100 / all.length}%`}, label(view, m.id, 8)))),
      all.map(from => html("tr", null, html("th", {scope: "row", title: from.name}, label(view, from.id, 8)), all.map(to => cell(links.get(from.id + " " + to.id))))))),
  ]
}

export function elections(view, ui) {
  const longest = Math.max(...view.elections.map(took))
  const swatch = (kind, word) => html("span", null, svg("svg", {width: 14, height: 10}, svg(`rect.${kind}`, kind == "round" ? {x: 6, width: 2, height: 10} : {width: 14, height: 10})), word)
  return [
    html("div.bar", null, html("h2", null, "Elections"),
      longest > 0 && html("p.legend", null, swatch("detection", "detection"), swatch("voting", "election"), swatch("round", "round"))),
    view.elections.length ? html("ul.rows.scroll", {key: "rows"}, view.elections.toReversed().map(e => election(view, e, ui.election == e.term, longest)))
      : html("p.quiet", null, "None seen yet."),
  ]
}

function election(view, e, open, longest) {
  const share = ms => `${99.5 * ms / longest}%`
  return html("li", {key: e.term},
    html("button.row.election", {type: "button", "data-election": e.term, "aria-expanded": open},
      html("b", null, e.previous && e.previous != e.leader ? `${e.previous} → ${e.leader}` : e.leader),
      html("span.quiet", null, `term ${e.term}${e.rise ? ` (+${e.rise})` : ""}, ${moment(e.at, view.now)}`),
      outage(e) ? html("span.last", null, html("b", null, outage(e)), took(e) > 0 && `, ${count(e.rounds, "round")}`) : html("span.quiet.last", null, "not timed"),
      took(e) > 0 && svg("svg", {height: 12, "aria-hidden": true},
        svg("rect.detection", {y: 3, height: 6, width: share(e.detection)}), svg("rect.voting", {y: 1, height: 10, x: share(e.detection), width: share(e.duration)}),
        e.steps.filter(s => s.round).map(s => svg("rect.round", {x: share(s.at), width: 2, height: 12})))),
    open && html("div.steps", null, e.outage > 0 && html("p", null, `The dashboard has seen no leader for ${latency(e.outage)} before this election.`), !took(e)
      ? html("p", null, "This election was not timed. It was either a leadership transfer or an ordinary raft election, as at cluster startup or with stock members.")
      : [html("p", null, `${latency(e.detection)} until a majority ${e.previous ? `suspected ${e.previous}` : "knew that there was no leader"}${reasons[e.reason] ? ` (${reasons[e.reason]})` : ""}, ` +
          `${latency(e.duration)} more until ${e.leader} was elected.${e.steps.length ? ` Events as seen by ${e.reporter}:` : ""}`),
        facts(e.steps.map(s => [`+${latency(s.at)}`, s.round ? html("b", null, s.text) : s.text.replace("this member", () => e.reporter)]))]))
}

const suspicious = n => ["suspicion", "finding"].includes(n.kind)

export function suspicions(view) {
  const stock = view.members.filter(m => m.server && m.server != "etcd-dv")
  const names = all => all.map(m => m.name).join(", ")
  const unknown = !view.term || view.verdict == notObserved
  const silent = unknown || stock.length == view.members.length
  return [
    html("h2", null, "Suspicions"),
    !silent && !view.notes.some(n => suspicious(n) && !n.to) && html("p.calm", null, "✓ No member is reported as Byzantine, damaged or rolled back."),
    stock.length > 0 && html("p.quiet", null, `No information from ${names(stock)}: stock etcd's transport does not report suspicions.`),
    unknown && html("p.quiet", null, "Unknown while no member is observed."),
    notes(view, view.notes.filter(suspicious)),
  ]
}

export function incidents(view) {
  const all = view.notes.filter(n => !suspicious(n))
  return [html("h2", null, "Incidents"), notes(view, all), !all.length && view.verdict != notObserved && html("p.calm", null, `✓ No problem has lasted longer than 1.5 s since ${moment(view.began, view.now)}.`)]
}

// course says what is known about the duration of a note.
function course(n, now) {
  if (n.kind == "gap") return `, for ${age(n.to - n.from)}`
  if (n.unobserved) return `, last seen at ${moment(n.seen, now)}, ${n.to ? `over by ${moment(n.to, now)}` : "not known to be over"}`

  const doubt = n.interrupted ? ", but not observed throughout" : ""
  return !n.to ? `, ongoing for ${age(now - n.from)}${doubt}` : n.to > n.from ? `, resolved after ${age(n.to - n.from)}${doubt}` : ""
}

// notes lists open problems first, and otherwise the newest first.
function notes(view, all) {
  const rank = n => n.to ? 0 : n.unobserved ? 1 : 2
  const item = n => html(`li.${n.to ? "over" : n.critical ? "bad" : "warn"}`, null,
    html("span.sign", {"aria-hidden": true}, n.to ? "○" : n.unobserved ? "?" : n.critical ? "✕" : "▲"), html("span", null, n.text),
    html("small", null, moment(n.from, view.now) + course(n, view.now)))
  return html("ul.notes.scroll", {key: "notes", tabindex: all.length > 4 ? 0 : null}, all.toReversed().sort((a, b) => rank(b) - rank(a)).map(item))
}

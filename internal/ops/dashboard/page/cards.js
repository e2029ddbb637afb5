// The summary and the cards that consist mainly of text.

import {html, svg} from "./dom.js"
import {roles, age, bytes, count, describe, latency, moment, nameOf, number, outage, took} from "./format.js"
import {label, via} from "./labels.js"
import {advice, headlined, illness, notes, problemInSummary, problemOnCard, problemsOf, sentence, warnings, worstFirst} from "./problems.js"

// maxProblems is the number of problems that the summary lists after the first, until the user asks for all.
const maxProblems = 2

const reasons = {closed: "its connections closed", silence: "it was silent", stalled: "it stalled"}

const verdicts = {
  healthy: {level: "good", word: "Healthy"},
  degraded: {level: "warn", word: "Degraded"},
  unconfirmed: {level: "warn", word: "Quorum unconfirmed"},
  unavailable: {level: "bad", word: "Unavailable"},
  unknown: {level: "bad", word: "Unknown"},
}
export const notObserved = "not observed"
const signs = {good: "✓ ", warn: "▲ ", bad: "✕ ", idle: ""}

// verdict summarizes the cluster's health. Its level is good, warn, bad or idle, and cause is the problem behind it.
export function verdict(view) {
  if (!view.verdict) return {level: "idle", word: "Waiting", headline: "Connecting to the members"}
  if (view.verdict == notObserved) return {level: "idle", word: "Not observed", headline: `Nothing is known since ${moment(view.observed, view.now)}`}

  const {level, word} = verdicts[view.verdict]
  const cause = headlined(view)
  if (!cause) return {level, word, headline: `${nameOf(view, view.leader)} is the leader`}
  return {level: cause.severity == "critical" ? "bad" : level, word, headline: sentence(view, cause.title), cause}
}

// tab returns the level and the text for the browser's tab, which also shows a warning about a healthy cluster.
export function tab(view) {
  const [first] = warnings(view)
  return first ? {level: "warn", headline: sentence(view, first.title)} : verdict(view)
}

export function summary(view, ui) {
  const {level, word, headline, cause} = verdict(view)
  const current = view.verdict != notObserved
  const others = !current ? [] : [
    ...worstFirst(view.problems).filter(p => p != cause).map(problemInSummary),
    ...view.failures.map(text => html("li", null, text)),
  ]
  const warned = warnings(view).length
  const hidden = others.length - maxProblems
  const calm = view.members.length > 1 ? `All members follow it in term ${view.term}.` : "It is the only member."

  return [
    html("div.verdict", {role: "status"},
      html("div.headline", null, html("h1", null, headline), html(`span.pill.${level}`, null, signs[level] + word),
        warned > 0 && html("span.pill.warn", null, signs.warn + count(warned, "warning"))),
      cause?.detail && html("p", null, sentence(view, cause.detail)),
      advice(cause),
      html("ul", {key: "others"}, ui.more ? others : others.slice(0, maxProblems),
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
  const last = view.elections.findLast(e => e.previous && !e.transfer) // A cluster's first election replaces no leader.
  const recent = known ? view.recent : null
  const failing = view.verdict == "unavailable"
  const writing = !failing && recent?.rate > 0
  const none = failing || recent?.failed ? "writes fail" : recent ? "no writes" : "unknown"

  // The dashboard writes nothing, and only a write shows whether the disk of a stock member works.
  const untested = !writing && !failing && view.members.some(m => m.server == "stock etcd")
  const unconfirmed = view.verdict == "unconfirmed"
  const tolerance = view.leader && !unconfirmed ? view.tolerance + (untested ? ", unless a disk hangs" : "")
    : `${Math.floor(view.voters / 2) + 1} are needed`

  return html("dl.tiles", null,
    !known ? tile("Voters working", "–", "unknown")
      : tile("Voters working", `${unconfirmed ? "≥ " : ""}${view.working} of ${view.voters}`, tolerance),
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

// health shows a member's problems and its measurements.
function health(view, m) {
  const h = m.health, problems = problemsOf(view, m), ill = illness(view, m)
  const clients = h.refusesClients ? "it refuses clients" : ill && h.draining && "clients should use another member"
  return html("div.health", null,
    problems.map(p => problemOnCard(view, m, p)),
    !problems.length && m.error && html("p", null, m.error),
    h.measured && html("p.quiet", {key: "figures"}, !ill && !h.cause && html("span.calm", null, "✓ running, "),
      `sync ${h.sync ? latency(h.sync) : "–"}, lag ${number(h.lag)}`, clients && [", ", html("b", null, clients)]))
}

export function members(view, ui) {
  return html("ul.members", null, view.members.map(m => {
    const {sign, word} = roles[m.role], open = ui.member == m.id, since = m.spans.at(-1).from
    return html(`li${illness(view, m)}`, {key: m.id},
      html("button.row.member", {type: "button", "data-member": m.id, "aria-expanded": open},
        html("b", null, m.name),
        html(`span.role.${m.role}`, null, `${sign} ${word}`),
        html("span.quiet", null, [m.server, m.learner && m.role != "learner" && "learner"].filter(Boolean).join(", ")),
        html("span.quiet.last", null, `for ${since - view.began < 2500 && m.role != "unobserved" ? "≥ " : ""}${age(view.now + view.age - since)}`)),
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
      e.transfer ? html("span.last", null, "transfer")
        : outage(e) ? html("span.last", null, html("b", null, outage(e)), took(e) > 0 && `, ${count(e.rounds, "round")}`) : html("span.quiet.last", null, "not timed"),
      e.motive && html("span.quiet.motive", null, `because ${e.motive}`),
      took(e) > 0 && svg("svg", {height: 12, "aria-hidden": true},
        svg("rect.detection", {y: 3, height: 6, width: share(e.detection)}), svg("rect.voting", {y: 1, height: 10, x: share(e.detection), width: share(e.duration)}),
        e.steps.filter(s => s.round).map(s => svg("rect.round", {x: share(s.at), width: 2, height: 12})))),
    open && html("div.steps", null, e.outage > 0 && html("p", null, `There was no leader for at least ${latency(e.outage)} before this election.`),
      !e.outage && e.lowerBound && took(e) > 0 && html("p", null, "The cluster may have been without a leader for longer than the members have measured."), !took(e)
      ? html("p", null, e.transfer ? `${e.previous} has handed leadership over to ${e.leader}, which does not count as a failover.`
        : "This election was not timed, as at cluster startup. Stock members and earlier releases do not report whether leadership was transferred.")
      : [html("p", null, `${latency(e.detection)} until a majority ${e.previous ? `suspected ${e.previous}` : "knew that there was no leader"}${reasons[e.reason] ? ` (${reasons[e.reason]})` : ""}, ` +
          `${latency(e.duration)} more until ${e.leader} was elected.${e.steps.length ? ` Events as seen by ${e.reporter}:` : ""}`),
        facts(e.steps.map(s => [`+${latency(s.at)}`, s.round ? html("b", null, s.text) : s.text.replace("this member", () => e.reporter)]))]))
}

// A suspicion is an event of the failure detector. It is no problem of the cluster, and so no incident.
const suspicious = n => n.kind == "suspicion"

export function suspicions(view) {
  const stock = view.members.filter(m => m.server && m.server != "etcd-dv"), all = view.notes.filter(suspicious)
  const unknown = !view.term || view.verdict == notObserved
  const silent = unknown || stock.length == view.members.length
  return [
    html("h2", null, "Suspicions"),
    !silent && !all.length && html("p.calm", null, "✓ The failure detector reports no false suspicion."),
    stock.length > 0 && html("p.quiet", null, `No information from ${stock.map(m => m.name).join(", ")}: stock etcd's transport does not report suspicions.`),
    unknown && html("p.quiet", null, "Unknown while no member is observed."),
    notes(view, all),
  ]
}

export function incidents(view) {
  const all = view.notes.filter(n => !suspicious(n))
  return [html("h2", null, "Incidents"), notes(view, all), !all.length && view.verdict != notObserved && html("p.calm", null, `✓ No problem has lasted longer than 1.5 s since ${moment(view.began, view.now)}.`)]
}

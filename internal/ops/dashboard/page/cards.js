// The summary and the cards that consist mainly of text.

import {html, svg} from "./dom.js"
import {roles, age, bytes, count, describe, latency, moment, nameOf, number, short, tone, took, via} from "./format.js"

// maxProblems is the number of problems that the summary lists. The cards list all of them.
const maxProblems = 2

const reasons = {closed: "its connections closed", silence: "it was silent", stalled: "it stalled"}

const verdicts = {
  healthy: {level: "good", word: "Healthy"},
  degraded: {level: "warn", word: "Degraded"},
  unavailable: {level: "bad", word: "Unavailable"},
}

// causes names the members that have each cause, as in "m1, m2: disk slow". The members that do not count toward a quorum come first.
function causes(view) {
  const ill = view.members.filter(m => m.health?.cause && m.role != "added").sort((a, b) => a.health.replicates - b.health.replicates)
  return [...Map.groupBy(ill, m => m.health.cause)].map(([cause, all]) => `${all.map(m => m.name).join(", ")}: ${cause}`)
}

// verdict summarizes the cluster's health. Its level is good, warn, bad or idle.
export function verdict(view) {
  if (!view.verdict) {
    const why = [...view.failures, ...view.members.map(m => `${m.name}: ${m.error}`)]
    return why.length ? {level: "bad", word: "Unreachable", headline: "No member responds", problems: why}
      : {level: "idle", word: "Waiting", headline: "Connecting to the members", problems: []}
  }

  const ongoing = view.notes.filter(n => !n.to && n.kind != "suspicion" && n.kind != "health" && !n.text.startsWith("No leader"))
    .sort((a, b) => b.critical - a.critical || (a.kind == "link") - (b.kind == "link"))
  const leader = view.leader ? `${nameOf(view, view.leader)} is the leader` : "No leader"
  const [headline, ...rest] = [...causes(view), leader]
  const texts = critical => ongoing.filter(n => n.critical == critical).map(n => n.text)
  const {level, word} = verdicts[view.verdict]
  return {level: texts(true).length ? "bad" : level, word, headline, problems: [...texts(true), ...rest, ...texts(false), ...view.failures]}
}

export function summary(view) {
  const {level, word, headline, problems} = verdict(view), last = view.elections.at(-1), recent = view.recent
  const tile = (name, value, detail) => html("div.tile", null, html("dt", null, name), html("dd.value", null, value), html("dd", null, detail))
  const none = recent?.failed ? "all writes fail" : recent ? "no writes" : "unknown"
  const spare = 2 * view.replicating <= view.voters ? "no majority" : `${view.tolerates || "none"} may fail`
  return [
    html("div.verdict", {role: "status"},
      html("div.headline", null, html("h1", null, headline), html(`span.pill.${level}`, null, {good: "✓ ", warn: "▲ ", bad: "✕ ", idle: ""}[level] + word)),
      html("ul", null, problems.slice(0, maxProblems).map((p, i) => html("li", null, p,
        i == maxProblems - 1 && problems.length > maxProblems && ` (and ${problems.length - maxProblems} more)`)),
        level == "good" && !problems.length && html("li", null, view.members.length > 1 ? `All members follow it in term ${view.term}.` : "It is the only member."))),
    view.members.length > 0 && html("dl.tiles", null,
      view.voters ? tile("Voters working", `${view.replicating} of ${view.voters}`, spare) : tile("Voters working", "–", "unknown"),
      tile("Last election", last && took(last) ? latency(took(last)) : "–",
        last ? `${took(last) ? "with detection" : "not timed"}, ${age(view.now - last.at)} ago` : "none seen"),
      tile("Commit latency", recent?.rate ? latency(recent.mean) : "–", recent?.rate ? `p99 ${latency(recent.p99)}` : none),
      tile("Writes", recent ? `${number(recent.rate)}/s` : "–", recent?.failed ? `${number(recent.failed)} failed` : recent?.rate ? "none timed out" : none)),
  ]
}

const facts = pairs => html("dl.facts", null, pairs.filter(([, value]) => value).map(([name, value]) => [html("dt", null, name), html("dd", null, value)]))

// orderFacts describes a member's ordered delivery, if it uses that.
const orderFacts = (view, o) => !o ? [] : [
  ["Ordered delivery", o.member ? `in view ${o.view}` : "not in the view"],
  ["Bypassing", o.episodes ? `${count(o.episodes, "episode")}, the latest ${age(view.now - o.lastBypass)} ago` : "never"],
  ["Digests", `${count(o.comparisons, "comparison")}, ${o.mismatches ? `different at ${count(o.mismatches, "peer")}` : "no mismatch"}`],
]

// health shows a member's cause, its measurements, and what to do.
const health = h => h && html("div.health", null,
  h.cause && html("p", null, html("b.cause", null, `${h.replicates ? "▲" : "✕"} ${h.cause}`), h.detail),
  h.measured && html("p.quiet", null, !h.cause && html("span.calm", null, "✓ healthy, "),
    `sync ${h.sync ? latency(h.sync) : "–"}, lag ${number(h.lag)}`,
    h.draining && [", ", html("b", null, "draining"), h.refusesClients ? " (it refuses clients)" : " (clients should use another member)"]),
  h.advice && html("p", null, h.advice, " ", html("a", {href: h.runbook, target: "_blank", rel: "noreferrer"}, "Runbook")))

export function members(view, ui) {
  return html("ul.members", null, view.members.map(m => {
    const {sign, word} = roles[m.role], open = ui.member == m.id
    return html(m.health?.cause ? `li.ill.${tone(m.health)}` : "li", null,
      html("button.row.member", {type: "button", "data-member": m.id, "aria-expanded": open},
        html("b", null, m.name),
        html(`span.role.${m.role}`, null, `${sign} ${word}`),
        html("span.quiet", null, [m.server, m.learner && m.role != "learner" && "learner"].filter(Boolean).join(", ")),
        html("span.quiet.last", null, `for ${m.spans.at(-1).from - view.began < 2500 ? "≥ " : ""}${age(view.now - m.spans.at(-1).from)}`)),
      health(m.health),
      open && facts([
        ["ID", m.id], ["Client URL", m.endpoint], ["Error", m.error], ["Version", m.version], ["Running for", m.started && age(view.now - m.started)],
        ["Term", m.term], ["Applied index", m.applied && number(m.applied)], ["Database", m.size && bytes(m.size)], ["Fast elections", m.elections],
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
    all.length < 2 ? html("p.quiet", null, "A single member has no routes.") : html("div.wide", {tabindex: 0}, html(all.length <= 5 ? "table.roomy" : "table", null,
      html("tr", null, html("td"), all.map(m => html("th", {scope: "col", title: m.name, width: `${100 / all.length}%`}, short(m.name, 8)))),
      all.map(from => html("tr", null, html("th", {scope: "row", title: from.name}, short(from.name, 8)), all.map(to => cell(links.get(from.id + " " + to.id))))))),
  ]
}

export function elections(view, ui) {
  const longest = Math.max(...view.elections.map(took))
  const off = view.members.find(m => m.elections?.startsWith("off"))
  const swatch = (kind, word) => html("span", null, svg("svg", {width: 14, height: 10}, svg(`rect.${kind}`, kind == "round" ? {x: 6, width: 2, height: 10} : {width: 14, height: 10})), word)
  return [
    html("div.bar", null, html("h2", null, "Elections"),
      longest > 0 && html("p.legend", null, swatch("detection", "detection"), swatch("voting", "election"), swatch("round", "round"))),
    off && html("p.quiet", null, `Fast elections on ${off.name} are ${off.elections}.`),
    view.elections.length ? html("ul.rows.scroll", null, view.elections.toReversed().map(e => election(view, e, ui.election == e.term, longest)))
      : html("p.quiet", null, "None seen yet."),
  ]
}

function election(view, e, open, longest) {
  const share = ms => `${99.5 * ms / longest}%`
  return html("li", null,
    html("button.row.election", {type: "button", "data-election": e.term, "aria-expanded": open},
      html("b", null, e.previous && e.previous != e.leader ? `${e.previous} → ${e.leader}` : e.leader),
      html("span.quiet", null, `term ${e.term}, ${moment(e.at, view.now)}`),
      took(e) ? html("span.last", null, html("b", null, latency(took(e))), `, ${count(e.rounds, "round")}`) : html("span.quiet.last", null, "not timed"),
      took(e) > 0 && svg("svg", {height: 12, "aria-hidden": true},
        svg("rect.detection", {y: 3, height: 6, width: share(e.detection)}), svg("rect.voting", {y: 1, height: 10, x: share(e.detection), width: share(e.duration)}),
        e.steps.filter(s => s.round).map(s => svg("rect.round", {x: share(s.at), width: 2, height: 12})))),
    open && html("div.steps", null, !took(e)
      ? html("p", null, "This election was not timed. It was either a leadership transfer or an ordinary raft election, as at cluster startup or with stock members.")
      : [html("p", null, `${latency(e.detection)} until a majority ${e.previous ? `suspected ${e.previous}` : "knew that there was no leader"}${reasons[e.reason] ? ` (${reasons[e.reason]})` : ""}, ` +
          `${latency(e.duration)} more until ${e.leader} was elected.${e.steps.length ? ` Events as seen by ${e.reporter}:` : ""}`),
        facts(e.steps.map(s => [`+${latency(s.at)}`, s.round ? html("b", null, s.text) : s.text.replace("this member", () => e.reporter)]))]))
}

const suspicious = n => ["suspicion", "audit", "rollback", "data-check"].includes(n.kind)

export function suspicions(view) {
  const stock = view.members.filter(m => m.server && m.server != "etcd-dv")
  const off = view.members.filter(m => m.elections?.startsWith("off")), names = all => all.map(m => m.name).join(", ")
  const silent = !view.term || stock.length == view.members.length
  return [
    html("h2", null, "Suspicions"),
    !silent && !view.notes.some(n => suspicious(n) && !n.to) && html("p.calm", null, `✓ No member is ${off.length ? "" : "suspected or "}exposed, and no disk is rolled back.`),
    stock.length > 0 && html("p.quiet", null, `No information from ${names(stock)}: stock etcd's transport does not report suspicions.`),
    off.length > 0 && html("p.quiet", null, `Failure detection is disabled on ${names(off)}, because fast elections are off.`),
    !view.term && html("p.quiet", null, "Unknown while no member responds."),
    notes(view, view.notes.filter(suspicious)),
  ]
}

export function incidents(view) {
  const all = view.notes.filter(n => !suspicious(n))
  return [html("h2", null, "Incidents"), notes(view, all), !all.length && html("p.calm", null, `✓ No problem has lasted longer than 1.5 s since ${moment(view.began, view.now)}.`)]
}

// notes lists ongoing problems first, and otherwise the newest first.
function notes(view, all) {
  return html("ul.notes.scroll", {tabindex: all.length > 4 ? 0 : null}, all.toReversed().sort((a, b) => !b.to - !a.to).map(n => html(`li.${n.to ? "over" : n.critical ? "bad" : "warn"}`, null,
    html("span.sign", {"aria-hidden": true}, n.to ? "○" : n.critical ? "✕" : "▲"), html("span", null, n.text),
    html("small", null, moment(n.from, view.now) + (!n.to ? `, ongoing for ${age(view.now - n.from)}` : n.to > n.from ? `, resolved after ${age(n.to - n.from)}` : "")))))
}

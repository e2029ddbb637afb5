// The parts of the page that are text.

import {html, svg} from "./dom.js"
import {roles, age, bytes, count, describe, latency, moment, nameOf, number, short, took, via} from "./format.js"

// maxProblems are listed at the top; the rest is below.
const maxProblems = 2

const reasons = {closed: "its connections closed", silence: "it was silent", stalled: "it stood still"}

// verdict sums the cluster up. level is good, warn, bad or idle.
export function verdict(view) {
  const lasting = view.notes.filter(n => !n.to && n.kind != "suspicion").sort((a, b) => b.grave - a.grave || (a.kind == "link") - (b.kind == "link"))
  const problems = [...lasting.map(n => n.text), ...view.failures]
  if (!view.term) {
    const why = [...view.failures, ...view.members.map(m => `${m.name}: ${m.error}`)]
    return why.length ? {level: "bad", word: "No answer", headline: "No member answers", problems: why}
      : {level: "idle", word: "Waiting", headline: "Asking the members", problems: []}
  }
  if (!view.leader) return {level: "bad", word: "No leader", headline: "Nobody leads", problems: problems.filter(p => !p.startsWith("Nobody leads"))}
  const headline = `${nameOf(view, view.leader)} leads`
  if (lasting.some(n => n.grave)) return {level: "bad", word: "Needs you", headline, problems}
  return lasting.length ? {level: "warn", word: "Degraded", headline, problems} : {level: "good", word: "Healthy", headline, problems}
}

export function summary(view) {
  const {level, word, headline, problems} = verdict(view), last = view.elections.at(-1), recent = view.recent
  const voters = view.members.filter(m => !m.learner), up = voters.filter(m => !m.absent && !(view.leader && m.role == "adrift")).length
  const spare = up - (voters.length >> 1) - 1
  const tile = (name, value, detail) => html("div.tile", null, html("dt", null, name), html("dd.value", null, value), html("dd", null, detail))
  const none = recent?.failed ? "no write succeeds" : recent ? "nobody writes" : "not known"
  return [
    html("div.verdict", {role: "status"},
      html("div.headline", null, html("h1", null, headline), html(`span.pill.${level}`, null, {good: "✓ ", warn: "▲ ", bad: "✕ ", idle: ""}[level] + word)),
      html("ul", null, problems.slice(0, maxProblems).map((p, i) => html("li", null, p,
        i == maxProblems - 1 && problems.length > maxProblems && ` (and ${problems.length - maxProblems} more)`)),
        level == "good" && !problems.length && html("li", null, view.members.length > 1 ? `All members follow it in term ${view.term}.` : "It is the only member."))),
    view.members.length > 0 && html("dl.tiles", null,
      !view.term || !voters.length ? tile("Voters up", "–", "not known")
        : tile("Voters up", `${up} of ${voters.length}`, spare < 0 ? "no majority" : !view.leader ? "no leader" : spare ? `${spare} may fail` : "none may fail"),
      tile("Last election", last && took(last) ? latency(took(last)) : "–",
        last ? `${took(last) ? count(last.rounds, "round") : "not timed"}, ${age(view.now - last.at)} ago` : "none seen"),
      tile("Commit latency", recent?.rate ? latency(recent.mean) : "–", recent?.rate ? `p99 ${latency(recent.p99)}` : none),
      tile("Writes", recent ? `${number(recent.rate)}/s` : "–", recent?.failed ? `${number(recent.failed)} failed` : recent?.rate ? "none timed out" : none)),
  ]
}

const facts = pairs => html("dl.facts", null, pairs.filter(([, value]) => value).map(([name, value]) => [html("dt", null, name), html("dd", null, value)]))

export function members(view, ui) {
  return [html("h2", null, "Members"), html("ul.rows", null, view.members.map(m => {
    const {sign, word} = roles[m.role], open = ui.member == m.id
    return html("li", null,
      html("button.row.member", {type: "button", "data-member": m.id, "aria-expanded": open},
        html("b", null, m.name),
        html(`span.role.${m.role}`, null, `${sign} ${word}`),
        html("span.quiet", null, [m.program, m.learner && m.role != "learner" && "learner"].filter(Boolean).join(", ")),
        html("span.quiet.last", null, `for ${m.spans.at(-1).from - view.began < 2500 ? "≥ " : ""}${age(view.now - m.spans.at(-1).from)}`)),
      open && facts([
        ["Id", m.id], ["Client URL", m.endpoint], ["No answer", m.error], ["Version", m.version], ["Running for", m.started && age(view.now - m.started)],
        ["Term", m.term], ["Applied index", m.applied && number(m.applied)], ["Database", m.size && bytes(m.size)], ["Fast elections", m.elections],
        ...view.links.filter(l => l.from == m.id && !m.error).map(l => ["Route", describe(view, l) + (l.state != "up" && l.why ? ` (${l.why})` : "")]),
      ]))
  }))]
}

export function routes(view, ui) {
  const all = view.members, links = new Map(view.links.map(l => [l.from + " " + l.to, l]))
  const cell = l => !l ? html("td") : html(`td.${l.state}${ui.member && ui.member != l.from && ui.member != l.to ? ".faint" : ""}`, {title: describe(view, l)},
    {up: l.route, relay: via(view, l), cut: "✕ cut", absent: "–", unknown: l.route + "?"}[l.state],
    l.rtt > 0 && (l.state == "up" || l.state == "relay") && html("small", null, latency(l.rtt)))
  return [
    html("div.bar", null, html("h2", null, "Routes"), html("span.quiet", null, "from row to column")),
    all.length < 2 ? html("p.quiet", null, "One member needs none.") : html("div.wide", {tabindex: 0}, html(all.length <= 5 ? "table.roomy" : "table", null,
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
      longest > 0 && html("p.legend", null, swatch("detection", "noticing"), swatch("voting", "electing"), swatch("round", "round"))),
    off && html("p.quiet", null, `At ${off.name} fast elections are ${off.elections}.`),
    view.elections.length ? html("ul.rows.scroll", null, view.elections.toReversed().map(e => election(view, e, ui.election == e.term, longest)))
      : html("p.quiet", null, "None seen yet."),
  ]
}

function election(view, e, open, longest) {
  const share = ms => `${99.5 * ms / longest}%`
  return html("li", null,
    html("button.row.election", {type: "button", "data-election": e.term, "aria-expanded": open},
      html("b", null, e.lost && e.lost != e.leader ? `${e.lost} → ${e.leader}` : e.leader),
      html("span.quiet", null, `term ${e.term}, ${moment(e.at, view.now)}`),
      took(e) ? html("span.last", null, html("b", null, latency(took(e))), `, ${count(e.rounds, "round")}`) : html("span.quiet.last", null, "not timed"),
      took(e) > 0 && svg("svg", {height: 12, "aria-hidden": true},
        svg("rect.detection", {y: 3, height: 6, width: share(e.detection)}), svg("rect.voting", {y: 1, height: 10, x: share(e.detection), width: share(e.took)}),
        e.steps.filter(s => s.round).map(s => svg("rect.round", {x: share(s.at), width: 2, height: 12})))),
    open && html("div.steps", null, !took(e)
      ? html("p", null, "No arbiter has timed it: it was raft's own election, as at a cluster's start or with stock members, or a handover.")
      : [html("p", null, `${latency(e.detection)} until a majority ${e.lost ? `suspected ${e.lost}` : "knew that nobody led"}${reasons[e.reason] ? ` (${reasons[e.reason]})` : ""}, ` +
          `${latency(e.took)} more until ${e.leader} led.${e.steps.length ? ` As ${e.witness} saw it:` : ""}`),
        facts(e.steps.map(s => [`+${latency(s.at)}`, s.round ? html("b", null, s.text) : s.text.replace("this member", () => e.witness)]))]))
}

const suspicious = n => ["suspicion", "claims", "disk"].includes(n.kind)

export function suspicions(view) {
  const mute = view.members.filter(m => m.program && m.program != "etcd-dv")
  const off = view.members.filter(m => m.elections?.startsWith("off")), names = all => all.map(m => m.name).join(", ")
  const silent = !view.term || mute.length == view.members.length
  return [
    html("h2", null, "Suspicions"),
    !silent && !view.notes.some(n => suspicious(n) && !n.to) && html("p.calm", null, `✓ Nobody is ${off.length ? "" : "suspected or "}exposed, and no disk is behind.`),
    mute.length > 0 && html("p.quiet", null, `Not known from ${names(mute)}: stock etcd's transport does not tell.`),
    off.length > 0 && html("p.quiet", null, `Silence is not watched by ${names(off)}: fast elections are off there.`),
    !view.term && html("p.quiet", null, "Not known while nobody answers."),
    notes(view, view.notes.filter(suspicious)),
  ]
}

export function incidents(view) {
  const all = view.notes.filter(n => !suspicious(n))
  return [html("h2", null, "Incidents"), notes(view, all), !all.length && html("p.calm", null, `✓ Nothing was wrong for more than 1.5 s since ${moment(view.began, view.now)}.`)]
}

// What lasts comes first, then the newest.
function notes(view, all) {
  return html("ul.notes.scroll", {tabindex: all.length > 4 ? 0 : null}, all.toReversed().sort((a, b) => !b.to - !a.to).map(n => html(`li.${n.to ? "over" : n.grave ? "bad" : "warn"}`, null,
    html("span.sign", {"aria-hidden": true}, n.to ? "○" : n.grave ? "✕" : "▲"), html("span", null, n.text),
    html("small", null, moment(n.from, view.now) + (!n.to ? `, for ${age(view.now - n.from)} now` : n.to > n.from ? `, over after ${age(n.to - n.from)}` : "")))))
}

// Polls the server for the view (see view.go) and renders it.

import {html, show, width} from "./dom.js"
import {age, clock} from "./format.js"
import {map} from "./map.js"
import {timeline} from "./timeline.js"
import * as cards from "./cards.js"

// The delay between two fetches and the timeout of one fetch, in milliseconds.
const pollInterval = 400, fetchTimeout = 3000

const themes = ["system", "light", "dark"]
const colors = {good: "#12a150", warn: "#e39a00", bad: "#e5484d", idle: "#8b93a1"}

// The user's selections: the time window in seconds, a member ID, an election's term, the pointer's position in the
// timeline, and whether the summary lists all problems.
const ui = {window: 60, member: null, election: null, pointer: null, more: false}

// latest is the last view that was fetched, and requested is when that fetch began. view is what the page shows.
let latest, requested, view, expiry
let lost = false, refused = false

// current returns the latest view, or says that it is out of date. Waiting for a fetch must not prolong a verdict.
// The field age says how long ago an outdated view was fetched.
function current() {
  if (!latest) return latest
  const age = Date.now() - requested
  if (!latest.verdict || (!lost && age < latest.validFor)) return {...latest, age: 0}

  const outdate = m => m.role == "unobserved" ? m : {...m, role: "unobserved", spans: [...m.spans, {from: latest.now, role: "unobserved"}]}
  return {
    ...latest,
    age,
    verdict: cards.notObserved,
    members: latest.members.map(outdate),
    notes: latest.notes.map(n => ({...n, unobserved: n.unobserved || !n.to})),
  }
}

function draw() {
  view = current()
  const outdated = view?.verdict == cards.notObserved
  const {level, headline} = lost || !view ? {level: "idle", headline: lost ? "Not connected" : "Connecting"} : cards.tab(view)
  document.title = `${level == "warn" || level == "bad" ? "▲ " : ""}${headline} · raftdv`
  const icon = document.querySelector("link[rel=icon]")
  const image = "data:image/svg+xml," + encodeURIComponent(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 2 2"><circle cx="1" cy="1" r=".8" fill="${colors[level]}"/></svg>`)
  if (icon.href != image) icon.href = image
  document.body.classList.toggle("outdated", lost || outdated)
  document.body.classList.toggle("empty", !view?.members.length)
  show("live", lost ? `✕ offline${view ? ` for ${age(view.age)}` : ""}` : outdated ? "✕ out of date" : view?.verdict && "● live")
  drawBanner()
  if (!view) return
  if (!view.members.some(m => m.id == ui.member)) ui.member = null
  show("cluster", view.cluster && `cluster ${view.cluster}`)
  show("summary", cards.summary(view, ui))
  show("incidents", view.verdict && cards.incidents(view))
  if (!view.members.length) return
  show("map", map(view, ui, width("map")))
  show("timeline", timeline(view, ui, width("timeline")))
  for (const id of ["members", "routes", "elections", "suspicions"]) show(id, cards[id](view, ui))
}

// drawBanner shows or hides the notice of a lost connection, which must not cover the focused element.
function drawBanner() {
  const banner = document.getElementById("lost"), appears = lost && !banner.firstChild
  show("lost", lost && html("p", null, html("b", null, "Lost the connection to the dashboard server. "),
    view && `The page shows the cluster as it was at ${clock(view.now)}. `,
    refused ? "It has a new token. Open the URL that it printed." : "Is raftdv still running? Retrying."))

  const margin = 8
  document.documentElement.style.scrollPaddingTop = `${lost ? banner.offsetHeight + margin : 0}px`
  if (!appears) return
  requestAnimationFrame(() => {
    const focused = document.activeElement.closest("main *")?.getBoundingClientRect()
    const covered = banner.getBoundingClientRect().bottom - focused?.top
    if (focused?.bottom > 0 && covered > 0) scrollBy(0, -Math.ceil(covered))
  })
}

async function poll() {
  const began = Date.now()
  let response
  try {
    response = await fetch(`view?window=${ui.window}s`, {signal: AbortSignal.timeout(fetchTimeout)})
    const fetched = await response.json()
    lost = false

    // A dashboard that has just started knows nothing yet. An empty page would lose the focus and the scroll position.
    if (fetched.verdict || !latest?.verdict) {
      latest = fetched
      requested = began
      clearTimeout(expiry)
      expiry = setTimeout(draw, began + latest.validFor - Date.now() + 1)
    }
  } catch {
    lost = true
  }
  refused = response?.status == 403
  setTimeout(poll, pollInterval)
  draw()
}

function setTheme(theme) {
  document.documentElement.dataset.theme = theme
  show("theme", `◐ Theme: ${theme}`)
}

// stored calls use with localStorage. It returns null if the browser denies access.
function stored(use) {
  try { return use(localStorage) } catch { return null }
}

function choose(target) {
  const {member, election, window, more} = target.closest("[data-member], [data-election], [data-window], [data-more]")?.dataset ?? {}
  if (member) ui.member = ui.member == member ? null : member
  if (election) ui.election = ui.election == election ? null : election
  if (window) ui.window = Number(window)
  if (more) ui.more = !ui.more
  draw()
  if (target.closest(".flag")) document.querySelector(".election[aria-expanded=true]")?.parentNode.scrollIntoView({block: "nearest"})
}

document.getElementById("theme").onclick = () => {
  const next = themes[(themes.indexOf(document.documentElement.dataset.theme) + 1) % themes.length]
  setTheme(next)
  stored(s => s.setItem("theme", next))
}
document.onclick = e => choose(e.target)
document.getElementById("map").onkeydown = e => {
  if (e.key != "Enter" && e.key != " ") return
  e.preventDefault()
  choose(e.target)
}
const chart = document.getElementById("timeline")
chart.onpointermove = chart.onpointerleave = e => {
  const over = e.type == "pointermove" && e.target.closest(".chart")
  ui.pointer = over ? e.clientX - over.getBoundingClientRect().x : null
  if (view) show("timeline", timeline(view, ui, width("timeline")))
}
onresize = draw

setTheme(stored(s => s.getItem("theme")) ?? "system")
draw()
poll()

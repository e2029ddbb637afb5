// Formatting of numbers and states. Every state has a symbol and a label, so that it does not depend on color alone.

export const roles = {
  leader: {sign: "★", word: "leader"},
  follower: {sign: "●", word: "follower"},
  learner: {sign: "○", word: "learner"},
  leaderless: {sign: "!", word: "sees no leader"},
  running: {sign: "?", word: "running"},
  down: {sign: "✕", word: "down"},
  unknown: {sign: "?", word: "no status"},
  added: {sign: "+", word: "not started"},
  unobserved: {sign: "…", word: "not observed"},
}

export const number = n => n.toLocaleString("en", {maximumFractionDigits: n < 10 ? 1 : 0})
export const count = (n, noun) => `${number(n)} ${noun}${n == 1 ? "" : "s"}`
export const clock = t => new Date(t).toLocaleTimeString("en-GB")

// moment formats a time of day, and adds the date if the time is more than 12 hours ago.
export const moment = (t, now) => now - t < 12 * 3600e3 ? clock(t) : new Date(t).toLocaleDateString("en-GB", {day: "numeric", month: "short"}) + " " + clock(t)

// latency formats a measured duration in milliseconds.
export function latency(ms) {
  if (ms < 0.9995) return `${Math.round(ms * 1000)} µs`
  return ms < 999.5 ? `${number(ms)} ms` : `${number(ms / 1000)} s`
}

// age formats an elapsed time in milliseconds, rounded to a single unit.
export function age(ms) {
  const s = Math.max(0, Math.round(ms / 1000))
  if (s < 120) return `${s} s`
  if (s < 7200) return `${Math.floor(s / 60)} min`
  return s < 172800 ? `${Math.floor(s / 3600)} h` : `${Math.floor(s / 86400)} days`
}

export const bytes = n => n < 2 ** 20 ? `${number(n / 2 ** 10)} KiB` : n < 2 ** 30 ? `${number(n / 2 ** 20)} MiB` : `${number(n / 2 ** 30)} GiB`

export const nameOf = (view, id) => view.members.find(m => m.id == id)?.name ?? id

// took returns how long the cluster had no leader during an election, or 0 if that was not measured.
export const took = e => e.detection + e.duration

// outage describes how long the cluster was without a leader before an election, or returns "" if that is not known.
export function outage(e) {
  if (e.outage) return `≥ ${latency(e.outage)}`
  return took(e) ? (e.lowerBound ? "≥ " : "") + latency(took(e)) : ""
}

export function describe(view, l) {
  const from = nameOf(view, l.from), to = nameOf(view, l.to), rtt = l.rtt ? `, round trip ${latency(l.rtt)}` : ""
  return `${from} → ${to}: ` + {
    up: l.route + rtt,
    relay: `relayed through ${nameOf(view, l.via) || "a relay"}${rtt}`,
    cut: "cut in at least one direction",
    absent: "one of the two members is not running",
    unknown: l.route ? `${l.route}; ${from} does not report the state of this link` : `unknown, ${from} does not respond`,
  }[l.state]
}

// How numbers and states are written. Each state has a sign and a word besides its colour.

export const roles = {
  leader: {sign: "★", word: "leader"},
  follower: {sign: "●", word: "follower"},
  learner: {sign: "○", word: "learner"},
  adrift: {sign: "!", word: "no leader"},
  heard: {sign: "?", word: "heard by peers"},
  down: {sign: "✕", word: "down"},
  unknown: {sign: "?", word: "no answer"},
  added: {sign: "+", word: "not started"},
}

export const number = n => n.toLocaleString("en", {maximumFractionDigits: n < 10 ? 1 : 0})
export const count = (n, noun) => `${number(n)} ${noun}${n == 1 ? "" : "s"}`
export const clock = t => new Date(t).toLocaleTimeString("en-GB")
export const short = (name, n) => name.length > n ? name.slice(0, 2) + "…" + name.slice(3 - n) : name // names differ in their ends

// moment is a time of day, with its date if that is long ago.
export const moment = (t, now) => now - t < 12 * 3600e3 ? clock(t) : new Date(t).toLocaleDateString("en-GB", {day: "numeric", month: "short"}) + " " + clock(t)

// latency writes milliseconds that were measured, age those that pass.
export function latency(ms) {
  if (ms < 0.9995) return `${Math.round(ms * 1000)} µs`
  return ms < 999.5 ? `${number(ms)} ms` : `${number(ms / 1000)} s`
}

export function age(ms) {
  const s = Math.max(0, Math.round(ms / 1000))
  if (s < 120) return `${s} s`
  if (s < 7200) return `${Math.floor(s / 60)} min`
  return s < 172800 ? `${Math.floor(s / 3600)} h` : `${Math.floor(s / 86400)} days`
}

export const bytes = n => n < 2 ** 20 ? `${number(n / 2 ** 10)} KiB` : n < 2 ** 30 ? `${number(n / 2 ** 20)} MiB` : `${number(n / 2 ** 30)} GiB`

export const nameOf = (view, id) => view.members.find(m => m.id == id)?.name ?? id

export const via = (view, l) => `via ${short(nameOf(view, l.via), 8) || "relay"}`

// took is the time without a leader that an election stands for, 0 if nobody has measured it.
export const took = e => e.detection + e.took

export function describe(view, l) {
  const from = nameOf(view, l.from), to = nameOf(view, l.to), rtt = l.rtt ? `, round trip ${latency(l.rtt)}` : ""
  return `${from} → ${to}: ` + {
    up: l.route + rtt,
    relay: `by way of ${nameOf(view, l.via) || "a relay"}${rtt}`,
    cut: `cut, ${from} does not hear ${to}`,
    absent: "one of the two is away",
    unknown: l.route ? `${l.route}; ${from} does not tell whether it works` : `not known, ${from} does not answer`,
  }[l.state]
}

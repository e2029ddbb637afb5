// Draws elections, roles, latency and write rate on a shared time axis.

import {html, svg} from "./dom.js"
import {roles, clock, count, latency, number, outage, took} from "./format.js"
import {label} from "./labels.js"

// The selectable time windows, keyed by their length in seconds. mark is the number of seconds between axis ticks.
export const windows = {60: {name: "1 min", mark: 5}, 300: {name: "5 min", mark: 60}, 3600: {name: "1 h", mark: 900}}

const left = 64, flags = 26, latencyHeight = 96, rateHeight = 40, caption = 36

export function timeline(view, ui, width) {
  // The shortest window starts at half its length and grows as history accumulates.
  const span = ui.window == 60 ? Math.min(60e3, Math.max(30e3, view.now - view.began + 3e3)) : ui.window * 1000, begin = view.now - span
  const x = t => left + (width - left) * Math.min(1, Math.max(0, (t - begin) / span))
  const pitch = view.members.length > 5 ? 16 : 22, lanesEnd = flags + pitch * view.members.length
  const rateEnd = lanesEnd + 2 * caption + latencyHeight + rateHeight
  const pointed = ui.pointer > left && begin + span * (ui.pointer - left) / (width - left)
  const at = view.points.find(p => p.from <= pointed && pointed < p.to)
  const c = {view, x, width, at}
  return [
    html("div.bar", null, html("h2", null, "Timeline"), html("div.switch", {role: "group", "aria-label": "Time shown"},
      Object.entries(windows).map(([s, w]) => html("button", {type: "button", "data-window": s, "aria-pressed": ui.window == s}, w.name)))),
    svg("svg.chart", {width, height: rateEnd + 20, role: "img", "aria-label": `Roles, elections, commit latency and writes of the last ${windows[ui.window].name}`},
      svg("defs", null, svg("pattern", {id: "hatch", width: 6, height: 6, patternUnits: "userSpaceOnUse", patternTransform: "rotate(45)"},
        svg("rect", {width: 6, height: 6}), svg("path", {d: "M1 0v6"}))),
      svg("g", null, axis(c, begin, windows[ui.window].mark * 1000, rateEnd)),
      svg("g", null, view.members.map((m, i) => lane(c, m, flags + i * pitch, pitch - 4))),
      svg("g", null, elections(c, begin, rateEnd)),
      svg("g", null, latencies(c, lanesEnd + caption)),
      svg("g", null, rates(c, rateEnd - rateHeight)),
      at && svg("path.cursor", {d: `M${x(at.to)} ${flags}V${rateEnd}`})),
  ]
}

function axis({view, x, width}, begin, every, y) {
  const marks = []
  while (x(view.now) - x(view.now - every) < 70) every *= 2
  for (let t = Math.ceil(begin / every) * every; t < view.now; t += every) {
    const fits = x(t) > left + 20 && x(t) < width - 26
    marks.push(svg("path.grid", {d: `M${x(t)} ${flags}V${y}`}), fits && svg("text.middle", {x: x(t), y: y + 16}, clock(t)))
  }
  return marks
}

function lane({view, x, width}, m, y, height) {
  return svg("g", null,
    svg("text.end.name", {x: left - 8, y: y + height / 2 + 4}, label(view, m.id, 7)),
    svg("rect.track", {x: left, y, width: width - left, height, rx: 3}),
    m.spans.map((s, i) => {
      const from = x(s.from), extent = x(m.spans[i + 1]?.from ?? view.now) - from, {sign, word} = roles[s.role]
      const text = extent > 22 + 6.5 * word.length ? `${sign} ${word}` : extent > 16 && sign
      return svg(`g.span.${s.role}`, null, svg("title", null, `${m.name}: ${word} from ${clock(s.from)}`),
        svg("rect", {x: from, y, width: extent, height, rx: 2}),
        text && svg("text", {x: from + 4, y: y + height / 2 + 3.5}, text))
    }))
}

// elections draws a marker for each election. Its label goes to the right of the marker if it fits, and otherwise to the left.
function elections({view, x, width}, begin, bottom) {
  let free = width + 8
  return view.elections.filter(e => e.at > begin).reverse().map((e, i, all) => {
    const rise = e.rise > e.rounds ? `, term +${e.rise}` : ""
    const labels = e.transfer ? ["transfer"] : took(e) ? [`${outage(e)}, ${count(e.rounds, "round")}${rise}`, outage(e)] : [outage(e) || `term ${e.term}`]
    const at = x(e.at), extent = text => 6.8 * text.length + 10
    const after = labels.find(l => at + extent(l) < free - 8), text = after ?? labels.find(l => at - extent(l) > (all[i + 1] ? x(all[i + 1].at) + 8 : 0))
    free = text && !after ? at - extent(text) : at
    return svg(e.transfer ? "g.flag.transfer" : "g.flag", {"data-election": e.term}, svg("title", null, `${e.leader} was elected in term ${e.term}: ${labels[0]}${e.motive && `, because ${e.motive}`}`),
      svg("path.stem", {d: `M${at} 14V${bottom}`}), svg("path.pin", {d: e.transfer ? `M${at - 4} 5l10 6l-10 6z` : `M${at} 5l6 6l-6 6l-6 -6z`}),
      text && svg(after ? "text" : "text.end", {x: at + (after ? 10 : -10), y: 15}, text))
  })
}

// runs groups the wanted points into contiguous runs. A curve has a gap between two runs.
function runs(points, wanted) {
  const all = []
  points.forEach((p, i) => {
    const before = points[i - 1]
    if (wanted(p)) before && wanted(before) && before.to == p.from ? all.at(-1).push(p) : all.push([p])
  })
  return all
}

const line = (run, x, y) => `M${x(run[0].from)} ${y(run[0])}` + run.map(p => `L${x(p.to)} ${y(p)}`).join("")
const area = (run, x, y, floor) => `${line(run, x, y)}V${floor}H${x(run[0].from)}z`
const rule = (width, y, text) => [svg("path.grid", {d: `M${left} ${y}H${width}`}), svg("text.end", {x: left - 8, y: y + 4}, text)]

// latencies uses a logarithmic scale, so that one slow second does not flatten the rest of the curve.
function latencies({view, x, width, at}, top) {
  const all = runs(view.points, p => p.rate > 0), values = all.flat().flatMap(p => [p.mean, p.p99]).filter(v => v > 0)
  const low = Math.floor(Math.log10(Math.min(1, ...values))), high = Math.ceil(Math.log10(Math.max(10, ...values)))
  const y = v => top + latencyHeight * Math.min(1, (high - Math.log10(v)) / (high - low))
  const of = key => at?.rate ? ` ${latency(at[key])}` : ""
  return [
    svg("text.caption", {x: 0, y: top - 11}, "Commit latency"),
    svg("text.end", {x: width, y: top - 11}, svg("tspan.p99", null, "╍ "), "p99" + of("p99"), svg("tspan.mean", {dx: 10}, "━ "), "mean" + of("mean")),
    Array.from({length: high - low + 1}, (_, i) => rule(width, y(10 ** (low + i)), latency(10 ** (low + i)))),
    all.map(run => [
      svg("path.fill.mean", {d: area(run, x, p => y(p.mean), top + latencyHeight)}),
      svg("path.curve.p99", {d: line(run, x, p => y(p.p99))}), svg("path.curve.mean", {d: line(run, x, p => y(p.mean))})]),
    !all.length && svg("text.middle.empty", {x: (left + width) / 2, y: top + latencyHeight / 2 + 4},
      view.points.some(p => p.failed) ? "No write is known to have succeeded"
        : view.points.length ? "No writes in this time window" : "No metrics in this time window"),
  ]
}

function rates({view, x, width, at}, top) {
  const most = Math.max(1, ...view.points.map(p => p.rate)), unit = Math.max(1, 10 ** Math.floor(Math.log10(most)) / 2), high = Math.ceil(most / unit) * unit
  const floor = top + rateHeight, y = p => floor - rateHeight * p.rate / high, failed = view.points.filter(p => p.failed)
  return [
    svg("text.caption", {x: 0, y: top - 11}, "Writes per second"),
    svg("text.end", {x: width, y: top - 11}, at ? `${number(at.rate)}${at.failed ? `, ${number(at.failed)} failed` : ""} at ${clock(at.to)}`
      : failed.length > 0 && [svg("tspan.failed", null, "▲ "), "some failed"]),
    rule(width, top, number(high)), rule(width, floor, "0"),
    runs(view.points, () => true).map(run => [svg("path.fill.rate", {d: area(run, x, y, floor)}), svg("path.curve.rate", {d: line(run, x, y)})]),
    failed.map(p => svg("path.failed", {d: `M${x(p.to)} ${floor - 8}l4 8h-8z`})),
  ]
}

// Draws the members on a ring, with an arrow for each direction of each link.

import {html, svg} from "./dom.js"
import {roles, describe} from "./format.js"
import {label, via} from "./labels.js"
import {illness} from "./problems.js"

export function map(view, ui, width) {
  const n = view.members.length, height = n > 5 ? 340 : 290, size = n > 6 ? 17 : n > 4 ? 21 : 25
  const rx = n == 1 ? 0 : Math.min(width / 2 - 46, 150), ry = n < 3 ? 0 : height / 2 - size - 36
  const angle = i => 2 * Math.PI * (i - (n % 2 ? 0 : 0.5)) / n
  // With an odd number of members, none is at the very bottom, so the ring is stretched to fill the height.
  const top = Math.cos(angle(0)), bottom = Math.cos(angle(n >> 1) + (n % 2 ? 0 : 2 * Math.PI / n))
  const places = new Map(view.members.map((m, i) => [m.id, {
    x: width / 2 + rx * Math.sin(angle(i)) * (n == 2 ? 0.8 : 1),
    y: height / 2 + (n < 3 ? 0 : ry * (1 - 2 * (Math.cos(angle(i)) - bottom) / (top - bottom))),
  }]))
  const key = (state, word) => html("span", null, svg("svg", {width: 26, height: 10}, svg(`g.link.${state}`, null,
    svg("path.line", {d: "M1 5H25"}), state == "cut" && cross(13, 5, 4))), word)
  return [
    html("h2", null, "Cluster"),
    svg(n > 5 ? "svg.ring.crowded" : "svg.ring", {width, height, role: "group", "aria-label": "Members and their links"},
      svg("g", null, view.links.map(l => arrow(view, ui, l, places, size))),
      svg("g", null, view.links.filter(l => l.state == "relay").map(l => relay(view, l, places))),
      view.members.map(m => node(view, m, ui, places.get(m.id), size, height))),
    n > 1 && html("p.legend", null, key("up", "direct"), key("relay", "relayed"), key("cut", "cut"), key("absent", "no data")),
  ]
}

const cross = (x, y, r) => svg("path.cross", {d: `M${x - r} ${y - r}l${2 * r} ${2 * r}m0 ${-2 * r}l${-2 * r} ${2 * r}`})

// arrow draws one direction of a link. It is offset to the right, so that the two directions do not overlap.
function arrow(view, ui, l, places, size) {
  const a = places.get(l.from), b = places.get(l.to), length = Math.hypot(b.x - a.x, b.y - a.y), end = length - size - 9
  const about = id => id == l.from || id == l.to
  const weight = ui.member ? about(ui.member) ? "strong" : "faint" : about(view.leader) ? "strong" : "plain"
  return svg(`g.link.${l.state}.${weight}`, {transform: `translate(${a.x} ${a.y}) rotate(${Math.atan2(b.y - a.y, b.x - a.x) * 180 / Math.PI}) translate(0 4)`},
    svg("title", null, describe(view, l)),
    svg("path.line", {d: `M${size + 9} 0H${end}`}),
    l.state == "cut" ? cross(length / 2 - 9, 0, 4) : svg("path.head", {d: `M${end + 2} 0l-9 -3.5v7z`}))
}

// relay labels a link with the relay's name. If both directions use the same relay, only one is labeled.
function relay(view, l, places) {
  const back = view.links.find(o => o.from == l.to && o.to == l.from), both = back.state == "relay" && back.via == l.via
  const a = places.get(l.from), b = places.get(l.to), t = both ? 0.5 : 0.38
  return (!both || l.from < l.to) && svg("text.via", {x: a.x + (b.x - a.x) * t, y: a.y + (b.y - a.y) * t}, via(view, l))
}

function node(view, m, ui, {x, y}, size, height) {
  const cause = m.role != "unobserved" && m.health.cause, {sign} = roles[m.role], word = cause || roles[m.role].word, first = y < height / 2 - 1 ? -size - 22 : size + 18
  return svg(`g.node.${m.role}${illness(view, m)}`, {
    transform: `translate(${x} ${y})`, key: m.id, "data-member": m.id, tabindex: 0, role: "button", "aria-pressed": ui.member == m.id, "aria-label": `${m.name}, ${word}`,
  },
    svg("circle.halo", {r: size + 5}),
    svg("circle.body", {r: size}),
    svg("text.sign", {"font-size": size * 0.85}, sign),
    svg("text.name", {y: first}, label(view, m.id, 12)),
    svg("text.word", {y: first + 14}, word))
}

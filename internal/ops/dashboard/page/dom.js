// All DOM elements are created in this file. Strings may come from an untrusted member, so they become text nodes and are never parsed as HTML.

const elementFactory = namespace => (name, attributes, ...children) => {
  const [tag, ...classes] = name.split(".")
  const e = document.createElementNS(namespace, tag)
  if (classes.length) e.setAttribute("class", classes.join(" "))
  for (const [key, value] of Object.entries(attributes ?? {})) {
    if (value != null) e.setAttribute(key, value)
  }
  e.append(...present(children))
  return e
}

const present = children => children.flat(Infinity).filter(c => c || c === 0)

// html("p.small", {id: "x"}, "text", child) creates an element. Children that are false, null or "" are omitted.
export const html = elementFactory("http://www.w3.org/1999/xhtml")
export const svg = elementFactory("http://www.w3.org/2000/svg")

// show replaces the children of an element. It changes only the nodes that differ, which preserves focus, selection and scroll position.
export function show(id, ...children) {
  patch(document.getElementById(id), html("div", null, children))
}

// patch matches children by their attribute "key", and those without one by their order.
function patch(have, want) {
  const keyOf = n => n.getAttribute?.("key") ?? null
  const old = new Map(), next = [...want.childNodes]
  for (const o of have.childNodes) old.get(keyOf(o))?.push(o) ?? old.set(keyOf(o), [o])
  const matches = next.map(n => old.get(keyOf(n))?.shift())
  for (const unused of old.values()) unused.forEach(o => o.remove())

  next.forEach((n, i) => {
    const o = matches[i], kept = o?.nodeName == n.nodeName ? o : n
    kept == o ? update(o, n) : o?.remove()
    if (have.childNodes[i] != kept) have.insertBefore(kept, have.childNodes[i] ?? null)
  })
}

function update(o, n) {
  if (n instanceof Text) return o.data == n.data || (o.data = n.data)
  for (const name of o.getAttributeNames()) if (!n.hasAttribute(name)) o.removeAttribute(name)
  for (const {name, value} of n.attributes) if (o.getAttribute(name) != value) o.setAttribute(name, value)
  patch(o, n)
}

// width returns the inner width of a card in pixels. Charts are drawn at that width instead of being scaled, so that their text keeps its size.
export function width(id) {
  const e = document.getElementById(id)
  return Math.max(200, e.clientWidth - 2 * parseFloat(getComputedStyle(e).paddingLeft))
}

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

function patch(have, want) {
  const old = [...have.childNodes], next = [...want.childNodes]
  old.slice(next.length).forEach(n => n.remove())
  next.forEach((n, i) => {
    const o = old[i]
    if (!o) return have.append(n)
    if (o.nodeName != n.nodeName) return o.replaceWith(n)
    if (n instanceof Text) return o.data == n.data || (o.data = n.data)
    for (const name of o.getAttributeNames()) if (!n.hasAttribute(name)) o.removeAttribute(name)
    for (const {name, value} of n.attributes) if (o.getAttribute(name) != value) o.setAttribute(name, value)
    patch(o, n)
  })
}

// width returns the inner width of a card in pixels. Charts are drawn at that width instead of being scaled, so that their text keeps its size.
export function width(id) {
  const e = document.getElementById(id)
  return Math.max(200, e.clientWidth - 2 * parseFloat(getComputedStyle(e).paddingLeft))
}

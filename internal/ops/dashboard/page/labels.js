// Shortens the names of members so that they fit, and still differ.

const segmenter = new Intl.Segmenter()

// characters splits a text into what a reader sees as characters, so that no emoji is cut.
const characters = text => Array.from(segmenter.segment(text), s => s.segment)

// ends keeps the beginning of a name and most of its end.
const ends = (name, n) => name.length > n ? [...name.slice(0, 2), "…", ...name.slice(3 - n)] : name

// host drops the domain from a host name.
const host = name => name.includes(".") && !/^[\d.]+$/.test(name.join("")) ? name.slice(0, name.indexOf(".")) : name

// forms yields the ways to shorten a name to n characters, the most readable first.
function* forms(n, length) {
  yield name => ends(name.length > n ? host(name) : name, n)
  yield name => ends(name, n)
  yield name => [...name.slice(0, n - 1), "…"]
  for (let i = 1; i < length; i += n - 2) yield name => ["…", ...name.slice(i, i + n - 2), "…"]
}

function shorten(members, n) {
  const names = members.map(m => characters(m.name))
  const labels = names.map(name => {
    if (name.length <= n) return name.join("")
    for (const form of forms(n, name.length)) {
      const label = form(name).join("")
      if (names.every(other => other == name || form(other).join("") != label)) return label
    }
    return ""
  })

  // Members may even have the same name.
  const isUnique = label => label && labels.indexOf(label) == labels.lastIndexOf(label)
  return new Map(members.map((m, i) => [m.id, isUnique(labels[i]) ? labels[i] : `${names[i].slice(0, n - 4).join("")}#${i + 1}`]))
}

// minLength is the least number of characters to which shorten can cut a name.
const minLength = 4

// room is the width in pixels that the page allows for each character of a label, in the font of the ruler.
const room = 8
const ruler = new OffscreenCanvas(1, 1).getContext("2d")
ruler.font = "600 12px system-ui, sans-serif"

// cache holds the labels for each list of members, by length.
const cache = new WeakMap()

// label returns a name of at most n characters for the member with the given ID, or "" if there is no such member.
// It has fewer if they are wide, as Chinese ones are.
export function label({members}, id, n) {
  if (!cache.has(members)) cache.set(members, {})
  for (let length = n; ; length--) {
    const text = (cache.get(members)[length] ??= shorten(members, length)).get(id) ?? ""
    if (length <= minLength || ruler.measureText(text).width <= n * room) return text
  }
}

export const via = (view, l) => `via ${label(view, l.via, 8) || "relay"}`

package archtest

import (
	"regexp"
	"slices"
	"strings"
)

// maxBoxes is the number of boxes that a reader can take in at a glance.
const maxBoxes = 10

var (
	// box matches a box of the diagram. The first line of its label lists directories.
	box   = regexp.MustCompile(`(?m)^\s+(\w+)\["([^<"]+)`)
	arrow = regexp.MustCompile(`(?m)^\s+(\w+) --> (\w+)$`)
)

// undrawn lists the directories that the diagram omits.
var undrawn = []string{"docs", "integration", "internal/base", "internal/dev"}

// A diagram is the picture at the top of the architecture document.
type diagram struct {
	boxes  map[string]string   // from directory to box
	arrows map[string][]string // from box to boxes
}

// boxOf returns the box of the innermost directory that contains pkg, or "" if there is none.
func (d *diagram) boxOf(pkg string) string {
	innermost := ""
	for dir := range d.boxes {
		if within(pkg, dir) && len(dir) > len(innermost) {
			innermost = dir
		}
	}
	return d.boxes[innermost]
}

// reaches reports whether a path of at most limit arrows leads from one box to another.
func (d *diagram) reaches(from, to string, limit int) bool {
	if limit == 0 {
		return false
	}
	return slices.ContainsFunc(d.arrows[from], func(next string) bool {
		return next == to || d.reaches(next, to, limit-1)
	})
}

// ImportDiagram checks the diagram in the architecture document. It must have at most maxBoxes boxes,
// which cover the product's directories. Every arrow must be a real import, every import must follow
// from the arrows, and the arrows must form no cycle.
func ImportDiagram(t Tree) (faults []string, err error) {
	page, _, err := t.text(architecture)
	if err != nil {
		return nil, err
	}
	imports, err := t.imports()
	if err != nil {
		return nil, err
	}
	report := func(format string, args ...any) { faults = append(faults, fault(architecture, format, args...)) }

	d := diagram{boxes: map[string]string{}, arrows: map[string][]string{}}
	boxes := box.FindAllStringSubmatch(page, -1)
	if len(boxes) > maxBoxes {
		report("the diagram has %d boxes, want at most %d", len(boxes), maxBoxes)
	}
	for _, m := range boxes {
		for dir := range strings.SplitSeq(m[2], ", ") {
			d.boxes[dir] = m[1]
			if !slices.ContainsFunc(t.Files, func(f string) bool { return within(f, dir) }) {
				report("the diagram shows %s, which does not exist", dir)
			}
		}
	}

	for _, m := range arrow.FindAllStringSubmatch(page, -1) {
		if d.reaches(m[2], m[1], maxBoxes) {
			report("the arrow from %s to %s closes a cycle", m[1], m[2])
			continue
		}
		d.arrows[m[1]] = append(d.arrows[m[1]], m[2])
	}

	used := map[[2]string]bool{}
	for pkg, imported := range imports {
		from := d.boxOf(pkg)
		if from == "" {
			if !slices.ContainsFunc(undrawn, func(dir string) bool { return within(pkg, dir) }) {
				report("the diagram lacks package %s", pkg)
			}
			continue
		}

		for _, other := range imported {
			to := d.boxOf(other)
			used[[2]string{from, to}] = true
			if to != "" && to != from && !d.reaches(from, to, maxBoxes) {
				report("the diagram does not show that %s imports %s", pkg, other)
			}
		}
	}

	for from, targets := range d.arrows {
		for _, to := range targets {
			if !used[[2]string{from, to}] {
				report("%s does not import %s", from, to)
			}
		}
	}

	slices.Sort(faults)
	return faults, nil
}

package archtest

import (
	"path"
	"regexp"
	"strings"
	"unicode/utf8"
)

// maxColumns is the width at which the prose of hand-written Markdown files is wrapped.
const maxColumns = 120

var (
	// generated matches the first line of a page that a program writes in its entirety.
	generated = regexp.MustCompile(`^<!-- Code generated .* DO NOT EDIT\. -->\n`)
	// atom matches a link, an image or a code span, which wrapping keeps on one line.
	atom = regexp.MustCompile("\\[[^]]*]\\([^)]*\\)|`[^`]*`")
	// unbreakable matches a table row, a heading, or a single word after an optional marker.
	unbreakable = regexp.MustCompile(`^\s*(\||#+ |([-*>] |\d+\. )?\S*$)`)
)

// Prose checks that the prose of the hand-written Markdown files is wrapped.
func Prose(t Tree) (faults []string, err error) {
	for _, f := range t.Files {
		if path.Ext(f) != ".md" {
			continue
		}
		page, err := t.read(f)
		if err != nil {
			return nil, err
		}
		if generated.Match(page) {
			continue
		}

		for _, number := range longLines(string(page)) {
			faults = append(faults, fault(f, "line %d is too long: wrap it at %d columns", number, maxColumns))
		}
	}
	return faults, nil
}

// longLines returns the numbers of the lines outside code blocks that need wrapping.
func longLines(page string) (numbers []int) {
	var fenced, inParagraph bool
	for i, line := range strings.Split(page, "\n") {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			fenced = !fenced
		}
		// An indented line continues a paragraph, and is code anywhere else.
		code := fenced || (!inParagraph && strings.HasPrefix(line, "    "))
		inParagraph = !code && line != ""

		long := utf8.RuneCountInString(line) > maxColumns
		if inParagraph && long && !unbreakable.MatchString(atom.ReplaceAllString(line, "x")) {
			numbers = append(numbers, i+1)
		}
	}
	return numbers
}

package archtest

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"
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

// standardTerms maps each informal term that the project avoids to the term to use instead.
var standardTerms = map[string]string{
	"liar":           "Byzantine member",
	"liars":          "Byzantine members",
	"folder":         "directory",
	"folders":        "directories",
	"stand still":    "do not advance",
	"stands still":   "does not advance",
	"standing still": "not advancing",
	"stood still":    "did not advance",
}

// Terms checks that Go, Markdown and text files use none of the informal terms in standardTerms. It
// exempts this package, which must spell them, and the code for Grafana, which has folders of its own.
func Terms(t Tree) (faults []string, err error) {
	for _, f := range t.Files {
		isText := slices.Contains([]string{".go", ".md", ".txt"}, path.Ext(f))
		if !isText || within(f, "internal/dev/archtest") || within(f, "integration/grafana") {
			continue
		}
		text, err := t.read(f)
		if err != nil {
			return nil, err
		}

		var previous string // A term of two words may span two lines.
		for i, line := range strings.Split(string(text), "\n") {
			for _, word := range lowerCaseWords(line) {
				term := word
				if word == "still" {
					term = previous + " " + word
				}
				if standard, ok := standardTerms[term]; ok {
					faults = append(faults, fault(f, "line %d says %q: write %q", i+1, term, standard))
				}
				previous = word
			}
		}
	}
	return faults, nil
}

// lowerCaseWords returns the words of a line in lower case. An identifier such as dataDir counts as two.
func lowerCaseWords(line string) []string {
	var spaced strings.Builder
	var previous rune
	for _, r := range line {
		if unicode.IsLower(previous) && unicode.IsUpper(r) {
			spaced.WriteByte(' ')
		}
		spaced.WriteRune(unicode.ToLower(r))
		previous = r
	}
	return strings.FieldsFunc(spaced.String(), func(r rune) bool { return !unicode.IsLetter(r) })
}

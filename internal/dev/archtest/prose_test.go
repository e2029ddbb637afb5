package archtest

import (
	"slices"
	"strings"
	"testing"
)

func TestOneWordTooManyIsDetected(t *testing.T) {
	for _, tc := range []struct {
		readme, other int
		want          string
	}{
		{readme: 900, other: 59_100},
		{readme: 901, want: "README.md: has 901 words: shorten it to 900"},
		{readme: 900, other: 59_101, want: "*.md: the pages have 60001 words: shorten them to 60000"},
	} {
		faults, err := Prose(load(t, map[string]string{
			"README.md":      strings.Repeat("word\n", tc.readme),
			"docs/README.md": strings.Repeat("|\n", tc.other),
			"LICENSE":        "not counted",
		}))
		if err != nil || strings.Join(faults, "\n") != tc.want {
			t.Errorf("got %q and %v, want %q", faults, err, tc.want)
		}
	}
}

func TestOnlyBreakableProseMustBeWrapped(t *testing.T) {
	full := strings.Repeat("µs ", 39) + "end"
	long := full + "."
	for name, tc := range map[string]struct {
		page string
		want []int
	}{
		"120 columns":      {page: full},
		"121 columns":      {page: long, want: []int{1}},
		"fenced code":      {page: "```\n" + long + "\n```\n" + long, want: []int{4}},
		"indented code":    {page: "Run:\n\n    x\n    " + long},
		"nested list":      {page: "- a\n  - b\n    " + long, want: []int{3}},
		"table":            {page: "| " + long},
		"heading":          {page: "## " + long},
		"code span":        {page: "`" + long + "`."},
		"link":             {page: "- [" + long + "](x.md)."},
		"link after words": {page: "See [" + long + "](x.md).", want: []int{1}},
	} {
		if got := longLines(tc.page); !slices.Equal(got, tc.want) {
			t.Errorf("%s: got lines %v, want %v", name, got, tc.want)
		}
	}
}

package survey

import (
	"regexp"
	"strings"
	"unicode"

	"github.com/raftdv/dv/fabric"
)

// These limits, in bytes, apply to the messages and names that come from members.
const (
	MaxText = 600
	MaxName = 128
)

// The emoji of a region's flag is a black flag that is followed by tags, which are format characters.
const (
	blackFlag = '\U0001F3F4'
	firstTag  = '\U000E0020'
	lastTag   = '\U000E007F'
)

// Clip truncates an untrusted string to n bytes. It removes control characters, which a terminal would
// obey, and format characters, such as those that reverse the direction of the text. It keeps those that
// are needed to spell a word or an emoji.
func Clip(s string, n int) string {
	var inFlag bool
	s = strings.Map(func(r rune) rune {
		inFlag = r == blackFlag || (inFlag && r >= firstTag && r <= lastTag)
		spells := inFlag || unicode.Is(unicode.Join_Control, r)
		if !spells && unicode.In(r, unicode.Cc, unicode.Cf) {
			return -1
		}
		return r
	}, s)

	// The cut may fall inside a character.
	if len(s) > n {
		return strings.ToValidUTF8(s[:n], "") + "…"
	}
	return s
}

// Name returns the name of a member, or its ID if it has none or is unknown.
func (a *Assessment) Name(id fabric.MemberID) string {
	if m := a.Member(id); m != nil {
		return m.Label()
	}
	return id.String()
}

// idPattern matches a member ID together with the etcdctl command or the file name that contains it.
var idPattern = regexp.MustCompile(`(member remove |[/-])?\b[0-9a-f]{10,16}\b`)

// WithNames replaces the member IDs in text with names, except in commands and file names.
func (a *Assessment) WithNames(text string) string {
	for _, m := range a.Members {
		text = WithName(text, m.Member, m.Label())
	}
	return text
}

// WithName is like WithNames, for one member.
func WithName(text string, id fabric.MemberID, name string) string {
	if !strings.Contains(text, id.String()) {
		return text
	}
	return idPattern.ReplaceAllStringFunc(text, func(match string) string {
		if match == id.String() {
			return name
		}
		return match
	})
}

// list returns the members' names, as in "m1, m2 and m3".
func list(members []*Member) string {
	var b strings.Builder
	for i, m := range members {
		switch i {
		case 0:
		case len(members) - 1:
			b.WriteString(" and ")
		default:
			b.WriteString(", ")
		}
		b.WriteString(m.Label())
	}
	return b.String()
}

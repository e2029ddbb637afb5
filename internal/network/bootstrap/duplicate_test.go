package bootstrap

import (
	"testing"
)

// A member detects another process with its own ID, and mistakes neither itself nor another member
// for a duplicate.
func TestFindDuplicateDetectsOnlyOtherProcessWithSameMemberID(t *testing.T) {
	virtual(t, func(t *testing.T) {
		first, other := newMember(t, 1, options{}), newMember(t, 2, options{})
		second := newMember(t, 1, options{})
		noProcess := "http://127.0.0.1:1"
		for _, c := range []struct {
			urls []string
			want string
		}{
			{[]string{first.url}, first.url},
			{[]string{noProcess, second.url, first.url}, first.url},
			{[]string{noProcess, second.url, other.url}, ""},
		} {
			if got := second.FindDuplicate(mustURLs(c.urls...)); got != c.want {
				t.Errorf("FindDuplicate(%v) = %q, want %q", c.urls, got, c.want)
			}
		}
	})
}

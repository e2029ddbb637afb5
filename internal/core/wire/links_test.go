package wire

import (
	"reflect"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

func TestParseLinksRejectsTruncatedInput(t *testing.T) {
	want := Links{Heartbeat: 10 * time.Millisecond, Hears: []fabric.MemberID{2, 1 << 63}}
	s, _ := fabric.FindSection(want.AppendSection(nil), fabric.SectionLinks)
	for _, v := range [][]byte{s.Value, append(s.Value, "a later field"...)} {
		if got, err := ParseLinks(1, v); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("ParseLinks(%x) = %v, %v, want %v", v, got, err, want)
		}
	}
	for n := range s.Value {
		if _, err := ParseLinks(1, s.Value[:n]); err == nil {
			t.Errorf("ParseLinks accepted the first %d of %d bytes", n, len(s.Value))
		}
	}
}

package reach

import (
	"bytes"
	"reflect"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

func TestParseLinksRejectsTruncatedInput(t *testing.T) {
	want := linkEntry{heartbeat: 10 * time.Millisecond, hears: []fabric.MemberID{2, 1 << 63}}
	s, _ := fabric.FindSection(want.appendSection(nil), sectionid.Links)
	for _, v := range [][]byte{s.Value, append(s.Value, "a later field"...)} {
		if got, err := parseLinks(v); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("parseLinks(%x) = %v, %v, want %v", v, got, err, want)
		}
	}
	for n := range s.Value {
		if _, err := parseLinks(s.Value[:n]); err == nil {
			t.Errorf("parseLinks accepted the first %d of %d bytes", n, len(s.Value))
		}
	}
}

func FuzzLinks(f *testing.F) {
	f.Add([]byte{1, 0, 0, 0, 1, 2, 0, 0, 0, 0, 0, 0, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		links, err := parseLinks(b)
		if err != nil {
			return
		}
		again, _ := fabric.FindSection(links.appendSection(nil), sectionid.Links)
		if !bytes.HasPrefix(b, again.Value) {
			t.Errorf("%x is encoded again as %x", b, again.Value)
		}
	})
}

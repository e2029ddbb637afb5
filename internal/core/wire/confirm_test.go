package wire

import (
	"testing"
	"time"
)

func FuzzConfirmationSurvivesEncoding(f *testing.F) {
	for _, c := range []Confirmation{
		{Request: true, Term: 5, Time: time.Hour, Duration: time.Second},
		{Term: 1, Duration: 1},
		{Request: true, Term: 5, Duration: 1, Window: time.Second},
		{Term: 5, Duration: 1, Latest: 6},
	} {
		b := c.AppendSection(nil)
		var got Confirmation
		if ok, err := got.Parse(b); !ok || got != c || len(b) != c.Len() {
			f.Errorf("%+v decoded as %+v from %d bytes, error %v", c, got, len(b), err)
		}
		f.Add(b)
	}
	for _, c := range []Confirmation{
		{Duration: 1},
		{Term: 1, Time: -1, Duration: 1},
		{Term: 1},
		{Term: 1, Duration: 1, Window: -1},
	} {
		if _, err := new(Confirmation).Parse(c.AppendSection(nil)); err == nil {
			f.Errorf("Parse accepted the invalid confirmation %+v", c)
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var c, again Confirmation
		if ok, _ := c.Parse(b); !ok {
			return
		}
		if ok, err := again.Parse(c.AppendSection(nil)); !ok || again != c {
			t.Errorf("%+v decoded as %+v, error %v", c, again, err)
		}
	})
}

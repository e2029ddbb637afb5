package wire

import (
	"testing"
	"time"
)

func FuzzConfirmationSurvivesEncoding(f *testing.F) {
	for _, c := range []Confirmation{{true, 5, time.Hour, time.Second}, {false, 1, 0, 1}} {
		b := c.AppendSection(nil)
		var got Confirmation
		if ok, err := got.Parse(b); !ok || got != c || len(b) != ConfirmationLen {
			f.Errorf("%+v decoded as %+v from %d bytes, error %v", c, got, len(b), err)
		}
		f.Add(b)
	}
	for _, c := range []Confirmation{{true, 0, 1, 1}, {true, 1, -1, 1}, {true, 1, 1, 0}} {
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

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
			f.Errorf("%+v became %+v in %d bytes: %v", c, got, len(b), err)
		}
		f.Add(b)
	}
	for _, c := range []Confirmation{{true, 0, 1, 1}, {true, 1, -1, 1}, {true, 1, 1, 0}} {
		if _, err := new(Confirmation).Parse(c.AppendSection(nil)); err == nil {
			f.Errorf("%+v is accepted", c)
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var c, again Confirmation
		if ok, _ := c.Parse(b); !ok {
			return
		}
		if ok, err := again.Parse(c.AppendSection(nil)); !ok || again != c {
			t.Errorf("%+v became %+v: %v", c, again, err)
		}
	})
}

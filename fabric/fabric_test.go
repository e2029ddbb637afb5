package fabric_test

import (
	"math"
	"strconv"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
)

func TestMemberIDTextIsHexadecimalAndEmptyForZero(t *testing.T) {
	for id, want := range map[fabric.MemberID]string{
		0:                  "",
		1:                  "1",
		0x10:               "10",
		0x8e9e05c52164694d: "8e9e05c52164694d",
		math.MaxUint64:     "ffffffffffffffff",
	} {
		text, err := id.MarshalText()
		if err != nil || string(text) != want {
			t.Errorf("MarshalText() of %s = %q, %v, want %q", id, text, err, want)
		}

		got := fabric.MemberID(7)
		err = got.UnmarshalText([]byte(want))
		if err != nil || got != id {
			t.Errorf("UnmarshalText(%q) yields %s, %v, want %s", want, got, err, id)
		}
	}
}

func TestMemberIDRejectsMalformedText(t *testing.T) {
	for _, text := range []string{"m1", "0x1", "-1", "+1", " 1", "1_0", "10000000000000000"} {
		id := fabric.MemberID(7)
		err := id.UnmarshalText([]byte(text))
		if err == nil || !strings.Contains(err.Error(), strconv.Quote(text)) {
			t.Errorf("UnmarshalText(%q) = %v, want an error that quotes the text", text, err)
		}
		if id != 7 {
			t.Errorf("UnmarshalText(%q) changed the ID to %s", text, id)
		}
	}
}

func TestMemberIDPrintsAsChosenOrAsInEtcd(t *testing.T) {
	for id, want := range map[fabric.MemberID]string{
		16:                 "16",
		99_999_999:         "99999999",
		0x99999999:         "099999999",
		0x8e9e05c52164694d: "8e9e05c52164694d",
		0x0e9e05c52164694d: "e9e05c52164694d",
	} {
		if got := id.String(); got != want {
			t.Errorf("the ID %#x prints as %q, want %q", uint64(id), got, want)
		}
	}
}

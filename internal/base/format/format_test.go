package format

import (
	"errors"
	"testing"
)

func TestOnlyHigherVersionIsLater(t *testing.T) {
	for content, want := range map[string]bool{
		`{"version":3}`:                true,
		`{"new":[{}],"version":10}`:    true,
		`{"version":2}`:                false,
		`{"version":1}`:                false,
		`{"version":-3}`:               false,
		`{"version":3`:                 false,
		`{"member":{"version":3}}`:     false,
		`["an array has no version."]`: false,
		``:                             false,
	} {
		if err := CheckJSON([]byte(content), 2); errors.Is(err, ErrLater) != want || (err != nil) != want {
			t.Errorf("CheckJSON(%s, 2) = %v, want ErrLater: %v", content, err, want)
		}
	}
}

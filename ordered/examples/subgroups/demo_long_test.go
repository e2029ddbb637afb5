//go:build long

package main

import (
	"fmt"
	"testing"
)

func TestTwentyRandomKillsLoseNoWriteAndNoReplica(t *testing.T) {
	for i := range 20 {
		t.Run(fmt.Sprint(i), TestRandomKillLosesNoWriteAndNoReplica)
	}
}

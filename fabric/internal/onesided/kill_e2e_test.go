//go:build e2e && linux

package onesided

import "testing"

func TestKilledWriterDoesNotCorruptRing(t *testing.T) { killWriters(t, *kills, *killTime) }

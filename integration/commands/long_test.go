//go:build long

package commands

func init() { long = true }

//go:build long

package sweep

// Size returns full in a build with the tag long, and otherwise sample.
func Size[T any](sample, full T) T { return full }

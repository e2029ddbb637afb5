// Package patient asks a file system questions without depending on one that hangs.
package patient

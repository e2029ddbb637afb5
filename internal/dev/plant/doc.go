// Package plant builds the repository's code with a deliberate bug, so that a test can show that a
// checker detects it.
//
// A bug is a list of textual edits. The go command's -overlay flag applies them to one build, so
// the product needs no switch for the bug and the working tree does not change.
//
// A test that plants a bug is a negative control.
package plant

// Package printable escapes untrusted text, such as the name of a member, so that a terminal shows it instead of
// obeying it.
//
// It replaces control characters, format characters such as those that reverse the direction of the text, and
// invalid UTF-8. The replacements have JSON's form, such as \u001b, so an escaped JSON document keeps its meaning.
package printable

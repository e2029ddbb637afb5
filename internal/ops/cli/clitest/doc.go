// Package clitest helps to test command-line tools that are built on package cli.
package clitest

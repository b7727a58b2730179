// Package internal_test tests the commands through what their packages export. The tests share one
// binary, because linking a binary for each command takes seconds, while they take milliseconds.
package internal_test

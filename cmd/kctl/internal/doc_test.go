// These tests need only what a command's package exports. They share one binary, because linking one
// for each command takes seconds, and their tests take milliseconds.
package internal_test

// These tests use only what each command's package exports. They share one test binary, because
// linking a binary for each command takes seconds, while the tests take milliseconds.
package internal_test

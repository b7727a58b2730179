// Package clienterrors tests that the errors which clients get reach the people who run the broker. The
// broker runs in the test's process, so that a minute can pass on its clock at once.
package clienterrors

// Package clienterrors tests that the errors which clients receive are reported to the broker's
// operators. The broker runs in the test's process, so that a test can advance its clock by a
// minute without waiting.
package clienterrors

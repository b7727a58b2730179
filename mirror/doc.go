// Package mirror decides how a mirror follows another cluster: what it copies, how it reacts to the
// source's answers, and when a cut-over may end the copy. It is pure; package link does the I/O.
package mirror

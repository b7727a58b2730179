// Package logtest fills, reads and corrupts a commitlog.Log in tests. It cannot import commitlog,
// whose own tests use it, so its functions are generic.
package logtest

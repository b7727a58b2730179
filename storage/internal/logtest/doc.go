// Package logtest fills, reads and damages a commitlog.Log in tests. Its functions are generic because the tests of commitlog
// use it too, so that it cannot import that package.
package logtest

// Package compare measures Karst beside other programs in one run. Its tests need the build tag
// compare and a quiet machine: see make compare.
package compare

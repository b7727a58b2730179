// Package compare measures Karst beside other programs in one run. Its tests need the build tag
// compare and a quiet machine: see make compare.
//
// Tests run in the order of their files' names. Those that time new partitions come before those
// that delete many, after which ext4 creates files slowly.
package compare

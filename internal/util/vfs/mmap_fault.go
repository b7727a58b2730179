package vfs

import (
	"fmt"
	"runtime/debug"
)

// MappingFaultError says that a read of mapped bytes failed: the file was truncated under the mapping, or the disk had an error.
// Reading the file with pread tells which.
type MappingFaultError struct{ Addr uintptr }

func (e *MappingFaultError) Error() string {
	return fmt.Sprintf("memory fault at %#x in a mapped file", e.Addr)
}

// CatchMappingFault runs f, which loads mapped bytes, on this goroutine. A fault (SIGBUS) in it becomes a *MappingFaultError where it would
// end the process otherwise. Other panics pass through.
func CatchMappingFault(f func()) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		switch r := recover().(type) {
		case nil:
		case interface{ Addr() uintptr }: // what the runtime panics with on a fault; nothing else has this method
			err = &MappingFaultError{r.Addr()}
		default:
			panic(r)
		}
	}()
	f()
	return nil
}

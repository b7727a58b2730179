package vfs

import (
	"fmt"
	"runtime/debug"
)

// MappingFaultError reports that a read of memory-mapped bytes failed: either the file was
// truncated under the mapping, or the disk had an error. Read the file with pread to distinguish
// the two.
type MappingFaultError struct{ Addr uintptr }

func (e *MappingFaultError) Error() string {
	return fmt.Sprintf("memory fault at %#x in a mapped file", e.Addr)
}

// CatchMappingFault runs f, which reads memory-mapped bytes, on this goroutine. A fault (SIGBUS) in
// f, which would otherwise crash the process, is returned as a *MappingFaultError. Other panics are
// propagated.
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

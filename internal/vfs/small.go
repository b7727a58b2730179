package vfs

// SmallReader is an FS with a quick way to read a small file. At startup, a broker reads several
// such files for each log.
type SmallReader interface {
	// ReadSmall returns the file's content. Without ok, the caller must open and read it instead.
	ReadSmall(name string) (p []byte, ok bool)
}

// ReadSmall uses the SmallReader of fsys, if it is one.
func ReadSmall(fsys FS, name string) (p []byte, ok bool) {
	if r, ok := fsys.(SmallReader); ok {
		return r.ReadSmall(name)
	}
	return nil, false
}

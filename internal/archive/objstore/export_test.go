package objstore

import "github.com/karstlog/karst/internal/util/vfs"

// NewDirOn is NewDirBackend on another file system.
func NewDirOn(fsys vfs.FS, root string) *DirBackend {
	d := NewDirBackend(root)
	d.fs = fsys
	return d
}

// Sizes that the tests cross.
const ChunkBytes, EncryptedChunkBytes, UploadSlots = chunkBytes, encryptedChunkBytes, uploadSlots

// Package archive has the formats of the objects in a store, and the decisions about them: what to
// upload, merge, expire and sweep. It does no I/O, so the simulator runs it as the broker does.
//
// A piece holds batches of one partition. A catalog lists a partition's pieces, and the metadata
// image points to it. A point is a backup: an image, and a pointer for each partition. The owner
// object says which cluster may write. docs/format.md has the bytes.
package archive

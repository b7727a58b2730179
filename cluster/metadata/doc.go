// Package metadata is the state machine of the metadata log, Karst's equivalent of KRaft. It holds
// brokers, topics, partitions, settings, producer ids, transactions, users, mirrors, archive
// pointers and restores.
//
// An Image is an immutable view of that state. Image.Apply applies a Command, and returns the next
// image and a Delta that lists what changed. All brokers apply the same commands in the order of
// the Raft log, and so have the same image, which Image.Checksum verifies. Applying a command must
// therefore be deterministic: it never reads a clock or a random number, or depends on a map's
// order. Commands and snapshots are stored as protobuf.
//
// A command carries its own precondition, such as an id, a count or a version. If the command was
// decided on a stale image, Apply returns an error and changes nothing.
package metadata

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative metadata.proto txn.proto security.proto mirror.proto archive.proto restore.proto"

// Package retained keeps the logs of deleted topics for karst.delete.grace, so that the topics can
// be restored. Package restore performs the restore.
//
// A deletion removes the topic from the metadata, so everything that a restore needs is stored
// beside the logs:
//
//   - Each broker keeps its replicas as retained logs (see package storage), each with a record of
//     the topic's settings and of the replica's role just before the deletion. A replica that could
//     have been elected leader has all committed records.
//   - A transaction can commit after the deletion, and the topic then gets no marker. As a broker
//     applies the metadata log, it adds such outcomes to the topic's notes, a file in its first
//     retained log of the topic.
//   - Group coordinators send the offsets that they are about to drop to all brokers, which add
//     them to the notes too.
//
// No broker knows all retained logs, so every operation calls all brokers and merges their
// responses.
//
//	metadata_observer.go  collects the deletions and outcomes from the metadata log
//	retain_logs.go        takes the logs out of service, and writes the notes
//	server.go             handles the requests of other brokers
//	client.go             calls all brokers
//	deleted_topic.go      merges their responses
package retained

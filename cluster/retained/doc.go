// Package retained keeps the logs of deleted topics for karst.delete.grace, so that the topics can
// be restored. Package restore does the restoring.
//
// A deletion removes the topic from the metadata as it always has, so everything that a restore
// needs is stored beside the logs:
//
//   - Each broker keeps its replicas as retained logs (see package storage), each with a record of
//     the topic's settings and of the replica's role just before the deletion. A replica that could
//     have been elected leader has all committed records.
//   - A transaction can commit after the deletion, and the topic then gets no marker. Each broker
//     notes such outcomes as it applies the metadata log.
//   - Group coordinators send the offsets that they are about to drop to all brokers, which add them
//     to their notes.
//
// No broker knows all retained logs, so every operation asks all brokers and merges their answers.
//
//	observer.go  collects the deletions and outcomes from the metadata log
//	retain.go    takes the logs out of service, and writes the notes
//	server.go     answers the other brokers
//	client.go   asks all brokers
//	topic.go     merges their answers
package retained

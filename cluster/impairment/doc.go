// Package impairment finds brokers that answer but cannot do their work, and bad links between brokers.
// It is pure.
//
// Each broker's Observer probes the other brokers and times the disk, and its Report travels with
// the heartbeats. The controller's Detector compares the reports, and its State travels back. Package
// controller moves leaders and ISRs by that State, and leaders admit followers by it. Nothing is
// stored: a new controller begins with the last State that it heard, and soon has fresh reports.
//
// The evidence comes from probes and not from replication, for two reasons. A broker that has been
// relieved of its work would look well, be taken back, and stall the writers again. And the time
// that a write waits for a follower also grows with distance, load and throttles, which are no
// faults.
//
// No safety rests on a verdict. Every step is a clean change of leader or ISR, so a wrong verdict
// costs at most an election and, for a while, one in-sync replica.
package impairment

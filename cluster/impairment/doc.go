// Package impairment detects gray failures: brokers that send heartbeats but cannot do their work,
// and bad links between brokers. It does no I/O.
//
// Each broker's Observer schedules probes of the other brokers and tracks the disk's sync latency,
// and its HealthReport is sent with the heartbeats. The controller's Detector compares the reports
// and produces a State, which is sent back with the responses. Package controller changes leaders
// and ISRs based on that State, and leaders use it to decide which followers may join the ISR.
// Nothing is stored: a new controller starts with the last State that it received, and soon has
// fresh reports.
//
// The evidence comes from probes and not from replication, for two reasons. A broker whose work has
// been moved away would look healthy, get its work back, and stall the producers again. And the
// time that a write waits for a follower also grows with distance, load and throttles, which are
// not faults.
//
// Safety never depends on the detector. Every resulting action is a clean change of leader or ISR,
// so a false positive costs at most an election and, for a while, one in-sync replica.
package impairment

// Package zones injects faults into clusters of broker processes in three availability zones, and
// measures how long clients stall. `make zones` runs it, as root. The tests have the build tag
// zones.
//
// TestKarstToleratesZoneFaults gives each case a new cluster of three brokers, of nine, or of three
// with TLS, and runs several cases in parallel. A case is named SET/FAULT/SIDE, as in -run
// Karst/nine/port-dropped/controller. It fails if it misses its target, if leaders keep changing,
// if doctor does not report the fault, if the cluster does not recover automatically afterwards, or
// if a record is lost or duplicated.
//
// The measurements need an idle machine. Two cores can run about 18 brokers, and -brokers changes
// that limit.
//
// The tests of Kafka and of client libraries need the programs that `make zones-page` installs. With
// -page, each case writes its own measurement into the performance page and leaves the others
// unchanged, so the page can be measured in parts.
package zones

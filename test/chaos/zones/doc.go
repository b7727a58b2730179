// Package zones breaks clusters of processes in three zones, and measures how long clients stall.
// `make zones` runs it, as root. The tests have the build tag zones.
//
// TestKarstToleratesZoneFaults gives each case a new cluster of three brokers, of nine, or of three with TLS, and runs
// several side by side. A case is named SET/FAULT/SIDE, as in -run
// Karst/nine/port-dropped/controller. It fails if it misses its aim, if leaders keep moving, if
// doctor does not name the fault, if the cluster does not become whole by itself afterwards, or if
// a record is lost or doubled.
//
// The figures need a quiet machine. Two cores carry about 18 brokers, which -brokers can change.
//
// TestKafkaZoneFaultBaseline and TestClientsStallDuringZoneFaults need what `make zonespage` fetches. With -page, each case writes its
// own figure into the performance page and leaves the others, so the page can be measured in parts.
package zones

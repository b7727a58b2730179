// Package mirror decides how a mirror follows another cluster: what it copies, how it reacts to
// that cluster's answers, and when a cut-over may end the copy. It is pure: the packages under
// mirror/link do the I/O and call it.
//
// The source is the cluster that is copied. "Here" and "local" mean this cluster, which holds the
// copy. The image is this cluster's metadata. A cut-over is the planned end of a copy, which waits
// until nothing is missing. A failover ends the copy at once, without the source. A freeze makes
// the source refuse new records during a cut-over, and a thaw lifts the freeze.
package mirror

// Package mirror decides how a mirror follows another cluster: what it copies, how it reacts to
// that cluster's answers, and when a cut-over may end the copy. It is pure: the packages under
// mirror/link do the I/O and call it.
//
// The source is the cluster that is copied. "Here" and "local" mean this cluster, which holds the
// copy. The image is this cluster's metadata. A cut-over is the planned end of a copy, which waits
// until nothing is missing. A failover ends the copy at once, without the source. A freeze makes
// the source refuse new records during a cut-over, and a thaw lifts the freeze.
//
// The design has these reasons:
//
//   - The image holds a mirror's settings and states, and no progress. The end of the log is the
//     progress, so no checkpoint can disagree with it.
//   - Copied batches keep their leader epochs. Divergence is then found as between replicas, and
//     committed offsets stay valid for clients.
//   - The first copy moves the counter of producer ids to a random place above 2^40. Both clusters
//     count from 0, and a local batch with a copied id would be dropped as a retry.
//   - Leaders fetch as plain consumers, so the source needs no plug-in and few permissions, and
//     serves its tiered records too.
//   - A cut-over is stored in the image and carried out by the controller, so it survives the loss
//     of kctl and of any broker.
//   - Each cluster remembers what it has copied from which other cluster. The state of two sites
//     alone cannot tell what was never copied from what was removed.
//   - Every gap that compaction has left makes a mirror compare the keys, however short its lag
//     was. The source's delete.retention.ms may have been lower at any time.
package mirror

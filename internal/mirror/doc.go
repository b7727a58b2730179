// Package mirror decides how a mirror follows another cluster: what it copies, how it reacts to
// that cluster's answers, and when a cut-over may end the copy. It is pure: the packages under
// internal/mirror do the I/O and call it.
//
// The source is the cluster that is copied. "Here" and "local" mean this cluster, which holds the
// copy. The image is this cluster's metadata. A cut-over is the planned end of a copy, which waits
// until nothing is missing. A failover ends the copy at once, without the source. A freeze makes
// the source refuse new records during a cut-over, and a thaw lifts the freeze.
//
// The controller polls the source, and turns differences into metadata commands (link/control).
// Leaders fetch the batches (link/fetcher). Offsets, ACLs and quotas follow (link/extras).
// A return is a mirror in the other direction, which adopts the topics that it finds. Five rules
// hold for all of them:
//
//   - What the source has is a Fact: present, confirmed absent, or unknown (link/remote). Only a
//     confirmed absence removes anything here.
//   - A setting's row says how it travels (config.CarryPolicyOf), and a stored value says who has set it
//     (config.StoredValue). So the end of a copy and a return can keep what users have chosen.
//   - A copy discards no record that the source cannot give again, unless the source's users have
//     ordered that, or a plan has counted the record and the user has agreed (discard.go).
//   - Each cluster remembers what it has copied from which other cluster (origins.go). The state of
//     two sites alone cannot tell what was never copied from what was removed.
//   - A mirror has caught up if Obstacles lists nothing. Missing lists what its clients lack then.
//
// The rest of the design has these reasons:
//
//   - The image holds settings and states, and no progress. The end of the log is the progress, so
//     no checkpoint can disagree with it. A cut-over is such a state, so it outlives any process.
//   - Copied batches keep their leader epochs. Divergence is then found as between replicas, and
//     committed offsets stay valid for clients.
//   - The first copy moves the counter of producer ids to a random place above 2^40. Both clusters
//     count from 0, and a local batch with a copied id would be dropped as a retry.
//   - Leaders fetch as plain consumers, so the source needs no plug-in and few permissions, and
//     serves its tiered records too.
//   - Every gap that compaction has left makes a mirror compare the keys, however short its lag
//     was. The source's delete.retention.ms may have been lower at any time.
package mirror

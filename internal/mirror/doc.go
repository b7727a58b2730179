// Package mirror contains the decision logic of cluster mirroring: what a mirror copies from
// another cluster, how it handles that cluster's responses, and when a cutover may end mirroring.
// It performs no I/O. Its subpackages do the I/O and call it for every decision:
//
//   - control runs on the controller. It polls the source, turns differences into metadata
//     commands, and carries out cutovers.
//   - fetcher runs on the partition leaders and fetches the batches.
//   - metasync copies group offsets, ACLs and quotas.
//   - sourcecluster reads topics, settings, groups, ACLs and quotas from the source.
//
// # Terms
//
// The source is the cluster that is mirrored. "Local" and "here" mean this cluster, the
// destination, whose read-only topics are the mirror topics. The image is this cluster's metadata.
// A rule is an ACL or a quota.
//
// A cutover is the planned end of mirroring, and waits until nothing is missing. A failover ends
// mirroring immediately, without contacting the source. A freeze makes the source reject new
// records during a cutover. A failback uses a mirror in the reverse direction, which adopts the
// existing local topics: it turns them into mirror topics and keeps their records.
//
// # Invariants
//
//   - Whatever is read from the source is a Fact: present, confirmed absent, or unknown. Only a
//     confirmed absence removes anything locally.
//   - The definition of a setting determines how it is mirrored (config.CopyPolicyOf), and a stored
//     value records who set it (config.StoredValue). The end of mirroring and a failback can therefore
//     preserve the values that users have chosen.
//   - A mirror never discards a record that it cannot fetch from the source again, unless the
//     source's users deleted it, or a plan listed it and the user confirmed that plan
//     (deletion_policy.go).
//   - Each cluster records what it has copied from each other cluster (origins.go). The current
//     state of two sites does not show whether an item was never copied or was removed.
//   - A mirror is caught up if CatchUpBlockers returns nothing. FindMissingResources lists what its
//     clients would still be missing at that point.
//
// # Design decisions
//
//   - The image stores settings and states, but no progress. The log end offset is the progress, so
//     no checkpoint can disagree with it. A cutover is one of the stored states, so it survives the
//     restart of any process.
//   - Copied batches keep their leader epochs. Divergence is therefore detected as it is between
//     replicas, and committed offsets remain valid for clients.
//   - When mirroring first starts, the producer id counter moves to a random value above 2^40. Both
//     clusters count from 0, and a local batch with the id of a mirrored producer would be dropped
//     as a duplicate.
//   - Leaders fetch as ordinary consumers, so the source needs no plug-in and few permissions, and
//     it also serves its tiered records.
//   - Every gap left by compaction triggers a key comparison, however small the lag was, because
//     the source's delete.retention.ms may have been lower at any time.
package mirror

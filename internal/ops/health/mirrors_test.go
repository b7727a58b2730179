package health

import (
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// mirrored adds a mirror that has caught up, and changes it and its one topic.
func mirrored(change func(*kctlmsg.Mirror, *kctlmsg.MirrorTopic)) fault {
	return func(s *Snapshot) {
		s.MirrorStatus = []kctlmsg.Mirror{{
			Name: "old", State: kctlmsg.MirrorStateMirroring, PolledMs: 3000,
			Topics: []kctlmsg.MirrorTopic{{Name: "t", State: kctlmsg.MirrorStateMirroring, PartitionCount: 3}},
		}}
		change(&s.MirrorStatus[0], &s.MirrorStatus[0].Topics[0])
	}
}

func mirroredPartition(p kctlmsg.MirrorPartition) fault {
	return mirrored(func(_ *kctlmsg.Mirror, t *kctlmsg.MirrorTopic) {
		t.State, t.Partitions = p.State, []kctlmsg.MirrorPartition{p}
	})
}

var mirrorFaults = []faultCase{
	{
		"mirror-failed", "critical mirror old, t: mirroring has FAILED for partition 2: why; the mirrored records remain readable",
		false, mirroredPartition(kctlmsg.MirrorPartition{Partition: 2, State: kctlmsg.MirrorStateFailed, Error: "why"}),
	},
	{"mirror-failed", "in a topic that you are not authorized to describe", false, mirrored(
		func(_ *kctlmsg.Mirror, t *kctlmsg.MirrorTopic) {
			*t = kctlmsg.MirrorTopic{Name: kctlmsg.HiddenName, State: kctlmsg.MirrorStateFailed}
		})},
	{"mirror-late-writes", "critical mirror old, t: this cluster is missing 7 records", false, mirrored(
		func(m *kctlmsg.Mirror, t *kctlmsg.MirrorTopic) {
			m.State, t.State, t.LateRecords = kctlmsg.MirrorStateStopped, kctlmsg.MirrorStateStopped, 7
		})},
	{"mirror-source-down", "warning mirror old: refused; the source cluster last responded 3s ago", false, mirrored(
		func(m *kctlmsg.Mirror, t *kctlmsg.MirrorTopic) { m.SourceError, t.LagRecords = "refused", -1 })},
	{
		"mirror-stalled", "mirroring is stalled for partition 0: denied", false,
		mirroredPartition(kctlmsg.MirrorPartition{State: kctlmsg.MirrorStateMirroring, Error: "denied"}),
	},
	{"mirror-stalled", "the mirror's lag is unknown", false, mirrored(
		func(_ *kctlmsg.Mirror, t *kctlmsg.MirrorTopic) { t.LagRecords = -1 })},
	{"mirror-behind", "10m (9 records) behind the source cluster; a failover now would lose those records; " +
		"the mirror should catch up in about 3m", false, mirrored(
		func(m *kctlmsg.Mirror, t *kctlmsg.MirrorTopic) {
			m.LagMs, t.LagMs, t.LagRecords, t.LeftMs = -1, 600_000, 9, 180_000
		})},
	{"mirror-paused", "paused for 1 of 1 topics", false, mirrored(
		func(m *kctlmsg.Mirror, t *kctlmsg.MirrorTopic) {
			m.State, t.State, t.LagRecords, m.SourceError = kctlmsg.MirrorStatePaused, kctlmsg.MirrorStatePaused, -1, "before the pause"
		})},
	{
		"mirror-missed-records", "deleted 5 records", false,
		mirroredPartition(kctlmsg.MirrorPartition{State: kctlmsg.MirrorStateMirroring, Missed: 5}),
	},
	{"mirror-missed-records", "Until the keys in 2 partitions are reconciled", false, mirrored(
		func(_ *kctlmsg.Mirror, t *kctlmsg.MirrorTopic) { t.UncheckedPartitions = 2 })},
	{"mirror-deletion-pending", "retention.ms=1 was set on the source topic; this setting will be applied to the mirror topic at 1970-01-02", false, mirrored(
		func(_ *kctlmsg.Mirror, t *kctlmsg.MirrorTopic) {
			t.Pending = []kctlmsg.MirrorPendingDeletion{{Start: 9}, {Setting: "retention.ms", Value: "1", DueAtMs: 86_400_000}}
		})},
	{"mirror-deletion-pending", "deleted 4 records from partition 2 earlier than this cluster's retention", false, mirrored(
		func(_ *kctlmsg.Mirror, t *kctlmsg.MirrorTopic) {
			t.Pending = []kctlmsg.MirrorPendingDeletion{{Start: 9}, {Partition: 2, Start: 9, Unexpired: 4}}
		})},
	{"mirror-rights-missing", "warning mirror old: Grant it (and 1 more problem)", false, mirrored(
		func(m *kctlmsg.Mirror, _ *kctlmsg.MirrorTopic) {
			m.MissingPermissions = []kctlmsg.MirrorNote{{Text: "Grant it."}, {Text: "And that."}}
		})},
	{"mirror-topic-uncopied", "critical mirror old, u: why", false, mirrored(
		func(m *kctlmsg.Mirror, _ *kctlmsg.MirrorTopic) {
			m.Skipped = []kctlmsg.MirrorNote{{Kind: kctlmsg.MirrorNoteTopicNotMirrored, Topic: "u", Text: "why"}}
		})},
	{"mirror-schemas-differ", "warning mirror old, _schemas: why; no action", false, mirrored(
		func(m *kctlmsg.Mirror, _ *kctlmsg.MirrorTopic) {
			m.Skipped = []kctlmsg.MirrorNote{{Kind: kctlmsg.MirrorNoteSchemasDiffer, Topic: "_schemas", Text: "why; advice"}}
		})},
	{"mirror-schemas-differ", "warning mirror old: why; no action", false, mirrored(
		func(m *kctlmsg.Mirror, _ *kctlmsg.MirrorTopic) {
			m.Skipped = []kctlmsg.MirrorNote{kctlmsg.UnmirroredItem{Text: "why", Advice: "advice"}.ToMirrorNote(kctlmsg.MirrorNoteSchemasDiffer)}
		})},
	{"mirror-filter-unresolved", "warning mirror old: topics.include is empty", false, mirrored(
		func(m *kctlmsg.Mirror, _ *kctlmsg.MirrorTopic) { m.Settings = map[string]string{"topics.include": ","} })},
	{"mirror-token-url", "warning mirror old: the mirror fetches OAuth tokens", false, mirrored(
		func(m *kctlmsg.Mirror, _ *kctlmsg.MirrorTopic) {
			m.Skipped = []kctlmsg.MirrorNote{{Kind: kctlmsg.MirrorNoteTokenURLNotAllowed}}
		})},
	{"mirror-wide-acls", "critical mirror old: the mirror copied an ACL that is not limited to", false, mirrored(
		func(m *kctlmsg.Mirror, _ *kctlmsg.MirrorTopic) { m.BroadACLs = []kctlmsg.MirrorACL{{Type: "Cluster"}} })},
	{"mirror-incomplete", "info mirror old, t: Skipped", false, mirrored(
		func(m *kctlmsg.Mirror, _ *kctlmsg.MirrorTopic) {
			m.Skipped = []kctlmsg.MirrorNote{{Topic: "t", Text: "Skipped."}}
		})},
	{"mirror-incomplete", "this cluster has no password for 2 users", false, mirrored(
		func(m *kctlmsg.Mirror, _ *kctlmsg.MirrorTopic) { m.UsersToCreate = []string{"a", "b"} })},
}

func TestEachMirrorFaultProducesOneFinding(t *testing.T) {
	for _, c := range mirrorFaults {
		s := healthySnapshot()
		c.cause(s)
		if len(findingTexts(s, "")) != 1 {
			t.Errorf("%s: %q", c.id, findingTexts(s, ""))
		}
	}
}

func TestHealthyMirrorHasNoFindings(t *testing.T) {
	for name, cause := range map[string]fault{
		"ordinary retention": mirrored(func(_ *kctlmsg.Mirror, t *kctlmsg.MirrorTopic) {
			t.LagMs, t.Pending = 900, []kctlmsg.MirrorPendingDeletion{{Start: 9}}
		}),
		"the trims of Kafka Streams": mirrored(func(_ *kctlmsg.Mirror, t *kctlmsg.MirrorTopic) {
			t.Name, t.Pending = "app-x-repartition", []kctlmsg.MirrorPendingDeletion{{Start: 9, Unexpired: 9}}
		}),
		"a source that was switched off after the move": mirrored(func(m *kctlmsg.Mirror, t *kctlmsg.MirrorTopic) {
			m.State, t.State, m.SourceError = kctlmsg.MirrorStateStopped, kctlmsg.MirrorStateStopped, "refused"
			m.MissingPermissions = []kctlmsg.MirrorNote{{Text: "Grant it."}}
		}),
		"a change of leader": func(s *Snapshot) {
			mirroredPartition(kctlmsg.MirrorPartition{State: kctlmsg.MirrorStateMirroring, Error: "not the leader"})(s)
			if s.RecheckDelay(Checks()) == 0 {
				t.Error("no second look at a stalled partition")
			}
			s.Recheck = healthySnapshot()
			mirrored(func(*kctlmsg.Mirror, *kctlmsg.MirrorTopic) {})(s.Recheck)
		},
	} {
		s := healthySnapshot()
		cause(s)
		if len(findingTexts(s, "")) > 0 {
			t.Errorf("%s: %q", name, findingTexts(s, ""))
		}
	}
}

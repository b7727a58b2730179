package health

import (
	"testing"

	"github.com/karstlog/karst/protocol/private"
)

// mirrored adds a mirror that has caught up, and changes it and its one topic.
func mirrored(change func(*private.Mirror, *private.MirrorTopic)) fault {
	return func(s *Snapshot) {
		s.MirrorStatus = []private.Mirror{{
			Name: "old", State: private.StateMirroring, PolledMs: 3000,
			Topics: []private.MirrorTopic{{Name: "t", State: private.StateMirroring, PartitionCount: 3}},
		}}
		change(&s.MirrorStatus[0], &s.MirrorStatus[0].Topics[0])
	}
}

func mirroredPartition(p private.MirrorPartition) fault {
	return mirrored(func(_ *private.Mirror, t *private.MirrorTopic) {
		t.State, t.Partitions = p.State, []private.MirrorPartition{p}
	})
}

var mirrorFaults = []faultCase{
	{
		"mirror-failed", "critical mirror old, t: mirroring has FAILED for partition 2: why; the mirrored records remain readable",
		false, mirroredPartition(private.MirrorPartition{Partition: 2, State: private.StateFailed, Error: "why"}),
	},
	{"mirror-failed", "in a topic that you are not authorized to describe", false, mirrored(
		func(_ *private.Mirror, t *private.MirrorTopic) {
			*t = private.MirrorTopic{Name: private.HiddenName, State: private.StateFailed}
		})},
	{"mirror-late-writes", "critical mirror old, t: this cluster is missing 7 records", false, mirrored(
		func(m *private.Mirror, t *private.MirrorTopic) {
			m.State, t.State, t.LateRecords = private.StateStopped, private.StateStopped, 7
		})},
	{"mirror-source-down", "warning mirror old: refused; the source cluster last responded 3s ago", false, mirrored(
		func(m *private.Mirror, t *private.MirrorTopic) { m.SourceError, t.LagRecords = "refused", -1 })},
	{
		"mirror-stalled", "mirroring is stalled for partition 0: denied", false,
		mirroredPartition(private.MirrorPartition{State: private.StateMirroring, Error: "denied"}),
	},
	{"mirror-stalled", "the mirror's lag is unknown", false, mirrored(
		func(_ *private.Mirror, t *private.MirrorTopic) { t.LagRecords = -1 })},
	{"mirror-behind", "10m (9 records) behind the source cluster; a failover now would lose those records; " +
		"the mirror should catch up in about 3m", false, mirrored(
		func(m *private.Mirror, t *private.MirrorTopic) {
			m.LagMs, t.LagMs, t.LagRecords, t.LeftMs = -1, 600_000, 9, 180_000
		})},
	{"mirror-paused", "paused for 1 of 1 topics", false, mirrored(
		func(m *private.Mirror, t *private.MirrorTopic) {
			m.State, t.State, t.LagRecords, m.SourceError = private.StatePaused, private.StatePaused, -1, "before the pause"
		})},
	{
		"mirror-missed-records", "deleted 5 records", false,
		mirroredPartition(private.MirrorPartition{State: private.StateMirroring, Missed: 5}),
	},
	{"mirror-missed-records", "Until the keys in 2 partitions are reconciled", false, mirrored(
		func(_ *private.Mirror, t *private.MirrorTopic) { t.UncheckedPartitions = 2 })},
	{"mirror-deletion-pending", "retention.ms=1 was set on the source topic; this setting will be applied to the mirror topic at 1970-01-02", false, mirrored(
		func(_ *private.Mirror, t *private.MirrorTopic) {
			t.Pending = []private.MirrorPendingDeletion{{Start: 9}, {Setting: "retention.ms", Value: "1", DueAtMs: 86_400_000}}
		})},
	{"mirror-deletion-pending", "deleted 4 records from partition 2 earlier than this cluster's retention", false, mirrored(
		func(_ *private.Mirror, t *private.MirrorTopic) {
			t.Pending = []private.MirrorPendingDeletion{{Start: 9}, {Partition: 2, Start: 9, Unexpired: 4}}
		})},
	{"mirror-rights-missing", "warning mirror old: Grant it (and 1 more problem)", false, mirrored(
		func(m *private.Mirror, _ *private.MirrorTopic) {
			m.MissingPermissions = []private.MirrorNote{{Text: "Grant it."}, {Text: "And that."}}
		})},
	{"mirror-topic-uncopied", "critical mirror old, u: why", false, mirrored(
		func(m *private.Mirror, _ *private.MirrorTopic) {
			m.Skipped = []private.MirrorNote{{Kind: private.NoteNotMirrored, Topic: "u", Text: "why"}}
		})},
	{"mirror-schemas-differ", "warning mirror old, _schemas: why; no action", false, mirrored(
		func(m *private.Mirror, _ *private.MirrorTopic) {
			m.Skipped = []private.MirrorNote{{Kind: private.NoteOtherSchemas, Topic: "_schemas", Text: "why; advice"}}
		})},
	{"mirror-schemas-differ", "warning mirror old: why; no action", false, mirrored(
		func(m *private.Mirror, _ *private.MirrorTopic) {
			m.Skipped = []private.MirrorNote{private.MissingItem{Text: "why", Advice: "advice"}.Note(private.NoteOtherSchemas)}
		})},
	{"mirror-filter-unresolved", "warning mirror old: topics.include is empty", false, mirrored(
		func(m *private.Mirror, _ *private.MirrorTopic) { m.Settings = map[string]string{"topics.include": ","} })},
	{"mirror-token-url", "warning mirror old: the mirror fetches OAuth tokens", false, mirrored(
		func(m *private.Mirror, _ *private.MirrorTopic) {
			m.Skipped = []private.MirrorNote{{Kind: private.NoteTokenURL}}
		})},
	{"mirror-wide-acls", "critical mirror old: the mirror copied an ACL that is not limited to", false, mirrored(
		func(m *private.Mirror, _ *private.MirrorTopic) { m.BroadACLs = []private.MirrorACL{{Type: "Cluster"}} })},
	{"mirror-incomplete", "info mirror old, t: Skipped", false, mirrored(
		func(m *private.Mirror, _ *private.MirrorTopic) {
			m.Skipped = []private.MirrorNote{{Topic: "t", Text: "Skipped."}}
		})},
	{"mirror-incomplete", "this cluster has no password for 2 users", false, mirrored(
		func(m *private.Mirror, _ *private.MirrorTopic) { m.UsersToCreate = []string{"a", "b"} })},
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
		"ordinary retention": mirrored(func(_ *private.Mirror, t *private.MirrorTopic) {
			t.LagMs, t.Pending = 900, []private.MirrorPendingDeletion{{Start: 9}}
		}),
		"the trims of Kafka Streams": mirrored(func(_ *private.Mirror, t *private.MirrorTopic) {
			t.Name, t.Pending = "app-x-repartition", []private.MirrorPendingDeletion{{Start: 9, Unexpired: 9}}
		}),
		"a source that was switched off after the move": mirrored(func(m *private.Mirror, t *private.MirrorTopic) {
			m.State, t.State, m.SourceError = private.StateStopped, private.StateStopped, "refused"
			m.MissingPermissions = []private.MirrorNote{{Text: "Grant it."}}
		}),
		"a change of leader": func(s *Snapshot) {
			mirroredPartition(private.MirrorPartition{State: private.StateMirroring, Error: "not the leader"})(s)
			if s.RecheckDelay(Checks()) == 0 {
				t.Error("no second look at a stalled partition")
			}
			s.Later = healthySnapshot()
			mirrored(func(*private.Mirror, *private.MirrorTopic) {})(s.Later)
		},
	} {
		s := healthySnapshot()
		cause(s)
		if len(findingTexts(s, "")) > 0 {
			t.Errorf("%s: %q", name, findingTexts(s, ""))
		}
	}
}

package health

import (
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestAdviceForAFullDiskFreesEnough(t *testing.T) {
	log := func(topic string, segments int, size, retention int64) []kctlmsg.LogSegments {
		return []kctlmsg.LogSegments{{
			Topic: topic, RetentionBytes: retention, Ends: slices.Repeat([]int64{1}, segments),
			Sizes: slices.Repeat([]int64{size}, segments),
		}}
	}
	big, roomy := log("a", 90, gib, -1), []Disk{{2, "/d", 200 * gib, 190 * gib}}
	for _, c := range []struct {
		want     string
		largest  []kctlmsg.LogSegments
		others   []Disk
		replicas []int32
	}{
		{
			"run `kctl topic alter a -c retention.bytes=71932313600 --yes` to free up to 23",
			append(big, log("b", 2, gib, -1)...), nil, nil,
		},
		{"run `kctl topic alter -c ", append(log("a", 45, gib, -1), log("-b", 45, gib, -1)...), nil, nil},
		{"wait for the next retention check", append(log("low", 45, gib, gib), log("a", 45, gib, -1)...), nil, nil},
		{"run `kctl topic trim a --before-offset 0:1 --yes` to free 2", log("a", 1, 2*gib, -1), nil, nil},
		{"add disk space", log("a", 90, 1<<20, -1), nil, nil},
		{"run `kctl partition rebalance", big, []Disk{{1, "/e", 200 * gib, 199 * gib}}, nil},
		{"run `kctl topic alter", big, []Disk{{1, "/e", 100 * gib, 99 * gib}}, nil}, // the log does not fit
		{"run `kctl partition rebalance", big, roomy, []int32{1}},
		{"run `kctl topic alter", big, roomy, []int32{1, 2}},
	} {
		s := &Snapshot{
			Disks:    append(c.others, Disk{1, "/d", 100 * gib, 4 * gib}),
			Topics:   []Topic{{Name: "a", Partitions: []Partition{{Replicas: c.replicas}}}},
			LowSpace: []LowSpaceDisk{{1, kctlmsg.Disk{Paths: []string{"/d"}, Total: 100 * gib, Usable: 4 * gib}, gib, c.largest}},
		}
		f := withSpaceAdvice(s, Finding{ID: "dir-full", Evidence: "full"}, 1, "/d")
		if !strings.HasPrefix(f.Fix, c.want) {
			t.Errorf("the fix does not begin with %q: %s", c.want, f.Fix)
		}
		f, _ = RedactFinding(f, func(_ acl.Operation, of acl.ResourceType, _ string) acl.Decision {
			return acl.Decision{Allowed: of == acl.Cluster}
		})
		if f.Evidence != "full" || strings.Contains(f.Fix, " to free ") {
			t.Errorf("for a user who sees no topic: %+v", f)
		}
	}
}

func TestDiskAdviceIsToWaitIfRetentionWillFreeEnough(t *testing.T) {
	due := kctlmsg.LogSegments{Topic: "a", RetentionBytes: gib, Ends: []int64{1, 2}, Sizes: []int64{10 * gib, 80 * gib}}
	disk := kctlmsg.Disk{Paths: []string{"/d"}, Total: 100 * gib, Usable: 9 * gib}
	s := &Snapshot{LowSpace: []LowSpaceDisk{{Broker: 1, Disk: disk, Largest: []kctlmsg.LogSegments{due}}}}
	if fix := withSpaceAdvice(s, Finding{}, 1, "/d").Fix; !strings.HasPrefix(fix, "wait for the next retention check") {
		t.Error(fix)
	}
}

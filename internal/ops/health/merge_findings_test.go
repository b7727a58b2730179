package health

import (
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/util/humanize"
)

func TestSimilarFindingsAreMerged(t *testing.T) {
	var many []string
	for i := range 500 {
		many = append(many, fmt.Sprint("t", i))
	}
	few := strings.Fields("a b c d")
	lowMinimum := func(t *Topic) { t.MinISR = 1 }
	addSingleReplica := func(t *Topic) {
		t.Partitions = append(t.Partitions, Partition{Index: 1, Leader: 1, Replicas: []int32{1}, ISR: []int32{1}})
	}
	for _, c := range []struct {
		names  []string
		change func(*Topic)
		merged int
		want   string
	}{
		{few[:3], lowMinimum, 3, "a | kctl config set topic a "},
		{few[1:], addSingleReplica, 3, "b (1 of 2 partitions) | kctl partition reassign b:1 "},
		{few, lowMinimum, 1, "4 topics: a, b, c and 1 more | kctl topic alter -c min.insync.replicas=2 a b c d"},
		{append(few, "-e"), lowMinimum, 1, "=2 -- a b c d -e"},
		{append(few, "-e"), addSingleReplica, 1, "| kctl partition reassign -r 3 --yes -- a:1 b:1 c:1 d:1 -e:1"},
		{many, lowMinimum, 1, "497 more | kctl topic alter -c min.insync.replicas=2 -- $(kctl doctor --only "},
		{many, func(t *Topic) { t.Partitions[0].Leader = -1 }, 1, "`kctl doctor --only leaderless -o wide` to see the fix"},
		{many, func(t *Topic) { t.MinISR, t.Unclean = 1, true }, 2, "500 topics"},
	} {
		s := healthySnapshot()
		s.Topics = nil
		for _, name := range c.names {
			topic := healthySnapshot().Topics[0]
			topic.Name = name
			c.change(&topic)
			s.Topics = append(s.Topics, topic)
		}
		found := RunChecks(s, Checks())
		merged, held := MergeFindings(found), 0
		for _, f := range merged {
			held += len(f.All)
		}
		got := merged[0].Subject + " | " + merged[0].Fix
		if len(merged) != c.merged || held != len(found) || !strings.Contains(got, c.want) {
			t.Errorf("%d folds of %d findings, the first %q; want %d and %q", len(merged), held, got, c.merged, c.want)
		}
	}
}

func TestFindingsWithDifferentEvidenceOrFixAreNotMerged(t *testing.T) {
	var found []Finding
	for i := range 8 {
		name := fmt.Sprint("n", i)
		found = append(found,
			Finding{Subject: "group " + name, Group: name, Evidence: fmt.Sprint([]string{"Stuck ", "Lost "}[i%2], i)},
			Finding{Subject: name, Topic: name, Fix: humanize.Command("kctl config set topic %s a.b=%d", name, i%2)})
	}
	merged := MergeFindings(found)
	if len(merged) != 4 || merged[2].Subject != "4 groups: n1, n3, n5 and 1 more" ||
		merged[3].Fix != "kctl topic alter -c a.b=1 n1 n3 n5 n7" {
		t.Errorf("%+v", merged)
	}
}

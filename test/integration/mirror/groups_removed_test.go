package mirror_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

const isolationLevel = "share.isolation.level"

// setIsolation sets a group's isolation level, or deletes the setting if value is "".
func (s *site) setIsolation(group, value string) {
	s.T.Helper()
	change := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: isolationLevel, Value: &value}
	if value == "" {
		change.Op = kmsg.IncrementalAlterConfigOpDelete
	}
	s.untilAccepted(&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{change},
	}}}, func(r kmsg.Response) int16 { return r.(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode })
}

// awaitIsolation waits until a group itself sets an isolation level, or none if want is "".
func (s *site) awaitIsolation(group, want string) {
	s.T.Helper()
	req, ctx := &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group, ConfigNames: []string{isolationLevel},
	}}}, s.Ctx()
	s.Eventually(func() error {
		resp, err := req.RequestWith(ctx, s.Client)
		if err != nil {
			return err
		}
		got := ""
		if c := resp.Resources[0].Configs[0]; c.Source == kmsg.ConfigSourceGroupConfig {
			got = *c.Value
		}
		if got != want {
			return fmt.Errorf("group %s sets the isolation level %q, want %q", group, got, want)
		}
		return nil
	})
}

func (s *site) awaitUnlisted(group string) {
	s.T.Helper()
	ctx := s.Ctx()
	s.Eventually(func() error {
		listed, err := s.Admin.ListGroups(ctx)
		if _, ok := listed[group]; ok {
			return fmt.Errorf("group %s is listed", group)
		}
		return err
	})
}

func (s *site) deleteGroup(group string) {
	s.T.Helper()
	deleted, err := s.Admin.DeleteGroup(s.Ctx(), group)
	s.Must(errors.Join(err, deleted.Err))
}

// awaitShareStart waits for a share group's start offset in partition 0.
func (s *site) awaitShareStart(group, topic string, want int64) {
	s.T.Helper()
	ctx := s.Ctx()
	s.Eventually(func() error {
		described, err := s.Admin.DescribeShareGroupOffsets(ctx, group)
		if o, ok := described[group].Offsets.Lookup(topic, 0); !ok || o.StartOffset != want {
			return fmt.Errorf("share group %s is at %+v, want %d: %v", group, o, want, err)
		}
		return nil
	})
}

var smallGroupTopics = []testcluster.Option{
	testcluster.WithSettings("share.coordinator.state.topic.num.partitions=1"),
	testcluster.WithSettings("offsets.topic.num.partitions=3"),
	testcluster.WithSettings("group.share.min.heartbeat.interval.ms=100"),
	testcluster.WithSettings("group.share.heartbeat.interval.ms=100"),
}

func TestDeletionsOfEveryGroupTypeAreMirrored(t *testing.T) {
	testkit.SlowParallel(t)
	old := startSite(t, 1, append(smallGroupTopics, testcluster.WithTopic("t", 1))...)
	here := startSite(t, 3, smallGroupTopics...)
	old.Produce("t", 0, tenValues...)
	for _, group := range []string{"a", "b", "c", "reused"} { // on every coordinator
		old.commitAt(group, "t", 4)
	}
	old.startShareGroupAt("queue", "t", 5)
	old.startShareGroupAt("read here", "t", 6)
	old.setIsolation("queue", "read_committed")
	old.setIsolation("not used yet", "read_committed")
	here.setIsolation("local", "read_committed")
	here.create("old", old)
	here.awaitShareStart("queue", "t", 5)
	here.awaitShareStart("read here", "t", 6)
	here.awaitIsolation("queue", "read_committed")
	here.awaitIsolation("not used yet", "read_committed")
	reader := here.NewClient(kgo.ShareGroup("read here"), kgo.ConsumeTopics("t"))
	here.pollValues(reader, 4)
	reader.Close()
	here.awaitNoMembers("read here")
	here.awaitGroupRound(old, "t") // a round records the groups that it has mirrored when it ends

	for _, group := range []string{"read here", "a", "b", "c", "reused", "queue"} {
		old.deleteGroup(group)
	}
	old.setIsolation("not used yet", "")
	old.setIsolation("queue", "")
	old.startShareGroupAt("reused", "t", 2)
	for _, group := range []string{"a", "b", "c", "queue"} {
		here.awaitUnlisted(group)
	}
	here.awaitShareStart("reused", "t", 2)
	here.awaitIsolation("not used yet", "")
	here.awaitIsolation("queue", "")
	here.awaitGroupRound(old, "t")
	here.awaitIsolation("local", "read_committed")
	here.awaitNoMembers("read here") // it is still listed
}

func TestFailbackMirrorsTheGroupsOfTheLiveSite(t *testing.T) {
	testkit.SlowParallel(t)
	main := startSite(t, 1, append(smallGroupTopics, testcluster.WithTopic("t", 1))...)
	standby := startSite(t, 1, smallGroupTopics...)
	main.Produce("t", 0, tenValues...)
	main.commitAt("app", "t", 8)
	main.commitAt("deleted", "t", 8)
	main.startShareGroupAt("queue", "t", 9)
	main.startShareGroupAt("deleted queue", "t", 9)
	main.setIsolation("deleted queue", "read_committed")
	standby.create("main", main)
	standby.awaitEnd("main", "t", 0, 10)
	standby.awaitShareStart("queue", "t", 9) // the first share group can take more rounds than the probe group
	standby.awaitShareStart("deleted queue", "t", 9)
	standby.awaitGroupRound(main, "t")
	standby.change("main", kctlmsg.MirrorActionFailover)
	standby.awaitState("main", kctlmsg.MirrorStateStopped)

	main.Produce("t", 0, "lost", "lost", "lost")
	main.commitAt("app", "t", 13)
	main.commitAt("never copied", "t", 13)
	standby.Produce("t", 0, tenValues...)
	standby.commitAt("app", "t", 12)
	standby.startShareGroupAt("queue", "t", 3)
	standby.deleteGroup("deleted")
	standby.deleteGroup("deleted queue")
	standby.setIsolation("deleted queue", "")

	main.create("standby", standby)
	main.await("standby", "the failure", func(m kctlmsg.Mirror) bool { return m.State == kctlmsg.MirrorStateFailed })
	main.change("standby", kctlmsg.MirrorActionRecover)
	main.wantCommittedOffset("never copied", "t", 10) // a failover may follow immediately
	main.change("standby", kctlmsg.MirrorActionCutover)
	m := main.awaitState("standby", kctlmsg.MirrorStateStopped)
	main.wantCommittedOffset("app", "t", 12)
	main.wantCommittedOffset("deleted", "t", -1)
	main.wantCommittedOffset("never copied", "t", 10)
	main.awaitShareStart("queue", "t", 3)
	main.awaitUnlisted("deleted queue")
	main.awaitIsolation("deleted queue", "")
	if !notesMention(m.Skipped, "never copied", "will resume at 10") {
		t.Errorf("no note names the group that only this site has: %+v", m.Skipped)
	}
}

func TestTwoActiveSitesMirrorNoGroupSettingBack(t *testing.T) {
	testkit.SlowParallel(t)
	east := startSite(t, 1, append(smallGroupTopics, testcluster.WithTopic("e", 1))...)
	west := startSite(t, 1, append(smallGroupTopics, testcluster.WithTopic("w", 1))...)
	east.Produce("e", 0, tenValues...)
	west.Produce("w", 0, tenValues...)
	east.commitAt("g", "e", 1)
	east.setIsolation("g", "read_committed")
	west.create("east", east, "topics.include=e")
	east.create("west", west, "topics.include=w")
	west.awaitIsolation("g", "read_committed")
	west.awaitCommittedOffset("g", "e", 1)

	west.change("east", kctlmsg.MirrorActionPause) // so that west still has the old values
	east.setIsolation("g", "")
	east.deleteGroup("g")
	east.awaitGroupRound(west, "w")
	east.awaitIsolation("g", "")
	east.wantCommittedOffset("g", "e", -1)
	west.change("east", kctlmsg.MirrorActionResume)
	west.awaitUnlisted("g")
	east.awaitGroupRound(west, "w")
	east.awaitIsolation("g", "")
}

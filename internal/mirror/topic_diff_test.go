package mirror

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const testDelay = 24 * time.Hour

// fakeCluster is an image with one broker and the mirror "old", and a source that tests edit.
type fakeCluster struct {
	t       *testing.T
	im      *metadata.Image
	source  []SourceTopic
	origins Origins // the source's
	now     time.Time
	drawn   byte
}

func newFakeCluster(t *testing.T, source ...SourceTopic) *fakeCluster {
	c := &fakeCluster{t: t, im: metadata.EmptyImage(), source: source, now: time.UnixMilli(1e12)}
	c.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{1}}})
	c.apply(metadata.AlterMirror{Name: "old", Header: &metadata.MirrorHeader{}})
	return c
}

// sourceTopic makes a topic whose id is the first byte of its name. Each setting is name=value,
// with a leading * if the value is a default of the source's brokers.
func sourceTopic(name string, partitions int, settings ...string) SourceTopic {
	s := SourceTopic{Name: name, ID: uuid.UUID{name[0]}, Epochs: make([]int32, partitions)}
	s.Settings, s.Starts = map[string]SourceSetting{}, make([]int64, partitions)
	for _, pair := range settings {
		pair, inherited := strings.CutPrefix(pair, "*")
		name, value, _ := strings.Cut(pair, "=")
		s.Settings[name] = SourceSetting{Value: value, Explicit: !inherited}
	}
	return s
}

func (c *fakeCluster) apply(cmd metadata.Command) {
	c.t.Helper()
	var err error
	if c.im, _, err = c.im.Apply(c.im.Index()+1, cmd); err != nil {
		c.t.Fatal(err)
	}
}

func (c *fakeCluster) target(topics ...string) TopicSelection {
	c.t.Helper()
	t, err := SelectTopics(c.im, "old", topics)
	if err != nil {
		c.t.Fatal(err)
	}
	return t
}

func (c *fakeCluster) do(a Action, err error) kctlmsg.ChangeMirrorResponse {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
	c.apply(a.Change)
	return a.Response
}

func (c *fakeCluster) differences(adopt bool) TopicDiff {
	t := c.target()
	return SourceSnapshot{
		View: controller.View{Image: c.im, Self: 1}, Mirror: t.Mirror, Settings: t.settings, Source: c.source,
		Now: c.now, Delay: testDelay, Adopt: adopt, Origins: c.origins,
		RandomInputs: func() controller.TopicRandomness {
			c.drawn++
			return controller.TopicRandomness{ID: uuid.UUID{1: c.drawn}}
		},
	}.DiffTopics()
}

// poll applies the differences, and checks that a second poll finds none.
func (c *fakeCluster) poll() (d TopicDiff) {
	c.t.Helper()
	for d.HasMore = true; d.HasMore; c.apply(d.Change) {
		d = c.differences(false)
	}
	if again := c.differences(false).Change; !again.IsEmpty() {
		c.t.Fatalf("a second poll proposes %+v", again)
	}
	return d
}

func (c *fakeCluster) record(topic string) *metadata.MirrorTopic { return c.target(topic).Topics[0] }

func (c *fakeCluster) partitions(topic string) []metadata.Partition {
	if t, ok := c.im.Topic(topic); ok {
		return t.Partitions
	}
	return nil
}

// wantSettings checks name=value pairs. An empty value means that the topic has none of its own.
func (c *fakeCluster) wantSettings(topic string, pairs ...string) {
	c.t.Helper()
	own := c.im.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: topic})
	for _, pair := range pairs {
		if name, value, _ := strings.Cut(pair, "="); config.ParseStoredValue(own[name]).Value != value {
			c.t.Errorf("%s has %s=%s, want %q", topic, name, own[name], value)
		}
	}
}

func wantNotes(t *testing.T, notes []kctlmsg.MirrorNote, texts ...string) {
	t.Helper()
	if !slices.EqualFunc(notes, texts, func(n kctlmsg.MirrorNote, text string) bool {
		return strings.Contains(n.Text, text)
	}) {
		t.Errorf("got %+v, want %q", notes, texts)
	}
}

func TestEffectiveTopicSettingsAreCopied(t *testing.T) {
	c := newFakeCluster(t,
		sourceTopic("a", 1, "*retention.ms=-1", "*retention.bytes=5000", "*cleanup.policy=compact", "*flush.ms=7",
			"flush.messages=9", "min.insync.replicas=3", "remote.storage.enable=true", "*local.retention.ms=5",
			"message.format.version=0.10.0", "*message.downconversion.enable=true", "*segment.bytes=100",
			"*message.timestamp.difference.max.ms=60000", "max.message.bytes=78", "karst.backup=false"),
		sourceTopic("b", 1, "retention.ms=soon", "max.compaction.lag.ms=5", "min.compaction.lag.ms=6"))
	wantNotes(t, c.poll().Skipped, "message.format.version=0.10.0 is not copied: this cluster has no such",
		"configured separately in each cluster", "retention.ms=soon", "min.compaction.lag.ms=6",
		"topic a has flush.ms=9223372036854775807 in this cluster (7", "min.insync.replicas=1 in this cluster (3",
		"segment.bytes=1048576 in this cluster, the closest")
	c.wantSettings("a", "retention.ms=-1", "retention.bytes=5000", "cleanup.policy=compact", "flush.ms=",
		"flush.messages=9", "min.insync.replicas=", "local.retention.ms=", "message.timestamp.after.max.ms=60000",
		"message.timestamp.before.max.ms=60000", "max.message.bytes=", "karst.backup=")
	c.wantSettings("b", "retention.ms=-1", "retention.bytes=-1", "cleanup.policy=delete") // unknown: keep all

	c.source[0].Settings["flush.messages"] = SourceSetting{Value: "1000"} // the topic's own value was removed
	c.poll()
	c.wantSettings("a", "flush.messages=")
}

func TestTopicIsUnchangedIfSourceSettingsWereNotRead(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1, "retention.ms=5"))
	c.poll()
	c.source = []SourceTopic{sourceTopic("a", 2), sourceTopic("b", 1)}
	c.source[0].Settings, c.source[1].Settings = nil, nil
	wantNotes(t, c.poll().Rejected)
	c.wantSettings("a", "retention.ms=5")
	if len(c.partitions("a")) != 2 || c.partitions("b") != nil {
		t.Errorf("a: %v, b: %v", c.partitions("a"), c.partitions("b"))
	}
}

func TestExcludedSettingsStayLocal(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1, "retention.ms=5", "segment.ms=7"))
	c.do(c.target().Alter(map[string]string{PropertiesExclude: "retention.*"}))
	c.poll()
	c.wantSettings("a", "retention.ms=-1", "retention.bytes=-1", "segment.ms=7")
}

// A shorter retention or another cleanup policy is delayed. A cutover applies it, and a failover
// does not.
func TestSettingsThatDeleteRecordsWaitForDeleteDelay(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1, "retention.ms=-1", "retention.bytes=100", "cleanup.policy=delete"))
	c.poll()
	change := func(after time.Duration, settings ...string) {
		c.now, c.source[0] = c.now.Add(after), sourceTopic("a", 1, settings...)
		c.poll()
	}
	change(0, "retention.ms=1", "retention.bytes=200", "cleanup.policy=compact,delete")
	change(testDelay-time.Second, "retention.ms=2", "retention.bytes=200", "cleanup.policy=compact,delete")
	c.wantSettings("a", "retention.ms=-1", "retention.bytes=200", "cleanup.policy=delete")
	status := Status(c.im, c.target().Mirror, BrokerReports{}, StatusOptions{Delay: testDelay})
	if p := status.Topics[0].Pending; len(p) != 2 || p[0].DueAtMs != c.now.Add(time.Second).UnixMilli() {
		t.Errorf("pending: %+v", p)
	}
	change(time.Second, "retention.ms=2", "retention.bytes=200", "cleanup.policy=compact,delete")
	c.wantSettings("a", "retention.ms=-1", "cleanup.policy=compact,delete") // a new value starts a new delay
	change(testDelay, "retention.ms=-1", "retention.bytes=200", "cleanup.policy=compact,delete")
	c.wantSettings("a", "retention.ms=-1")
	if len(c.record("a").Pending) > 0 {
		t.Errorf("a mistake that was taken back is pending: %+v", c.record("a").Pending)
	}
}

func TestTopicsKeepNameAndID(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("__consumer_offsets", 1), sourceTopic("a", 1), sourceTopic("noid", 1))
	c.source[1].Epochs[0], c.source[2].ID = 500, uuid.UUID{}
	c.poll()
	a := c.partitions("a")[0]
	if c.record("a").ID != (uuid.UUID{'a'}) || a.LeaderEpoch <= 500 || !a.Ingest.AcceptsBatches() {
		t.Errorf("a: %+v, %+v", c.record("a"), a)
	}
	if r := c.record("noid"); r.ID.IsZero() || !r.SourceID.IsZero() || c.im.TopicCount() != 2 {
		t.Errorf("noid: %+v, of %d topics", r, c.im.TopicCount())
	}
	c.source[1], c.source[2] = sourceTopic("a", 3, "segment.ms=7"), sourceTopic("noid", 2) // ids after an upgrade
	c.source[1].ID[1] = 1                                                                  // another topic
	c.poll()
	c.wantSettings("a", "segment.ms=")
	if len(c.partitions("a")) != 1 || !c.partitions("noid")[1].Ingest.AcceptsBatches() {
		t.Errorf("a: %+v, noid: %+v", c.partitions("a"), c.partitions("noid"))
	}
	c.source = nil
	c.poll()
	if c.im.TopicCount() != 2 {
		t.Error("a topic was deleted with the source's")
	}
}

func TestManyPartitionsAreCreatedInSeveralCommands(t *testing.T) {
	const most = controller.MaxPartitionsPerRequest
	c := newFakeCluster(t, sourceTopic("a", 2), sourceTopic("b", most+1))
	c.poll()
	if c.im.PartitionCount() != most+3 {
		t.Errorf("%d partitions", c.im.PartitionCount())
	}
}

// Only a user's request turns a local topic into a mirror topic, and only if it was previously
// mirrored between the two clusters.
func TestLocalTopicIsAdoptedOnlyOnRequest(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 2, "retention.ms=1"), sourceTopic("b", 1), sourceTopic("c", 1),
		sourceTopic("d", 1), sourceTopic("e", 1))
	c.source[4].Problem = "no right"
	for name, id := range map[string]byte{"a": 'a', "b": 'x', "renamed": 'c'} {
		c.apply(metadata.CreateTopic{Name: name, ID: uuid.UUID{id}, Partitions: [][]metadata.BrokerID{{1}}})
	}
	c.apply(metadata.CreateTopic{Name: "d", ID: uuid.UUID{'d'}, Partitions: [][]metadata.BrokerID{{1}, {1}}})
	wantNotes(t, c.poll().Rejected, "also exists in this cluster", "a different topic", "used by topic renamed",
		"2 partitions in this cluster", "no right")
	if c.partitions("a")[0].Ingest != nil || c.partitions("e") != nil {
		t.Fatal("a poll has taken a topic over, or created one whose settings are unknown")
	}
	d := c.differences(true)
	c.apply(d.Change)
	if a := c.partitions("a"); !slices.Equal(d.Adopted, []string{"a"}) || len(a) != 2 || !a[0].Ingest.AcceptsBatches() {
		t.Errorf("adopted %v: %+v", d.Adopted, a)
	}
	c.wantSettings("a", "retention.ms=") // an adopted topic has records, so it keeps its longer retention
}

func TestDeletedMirrorTopicIsRecreatedUnlessStopped(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1), sourceTopic("b", 1))
	c.poll()
	c.do(c.target("b").Failover(c.now, nil), nil)
	c.apply(metadata.DeleteTopic{ID: uuid.UUID{'a'}})
	c.apply(metadata.DeleteTopic{ID: uuid.UUID{'b'}})
	c.poll()
	if c.partitions("a") == nil || c.partitions("b") != nil {
		t.Fatalf("a: %v, b: %v", c.partitions("a"), c.partitions("b"))
	}
	c.do(c.target().Resume())
	c.poll()
	if c.partitions("b") == nil || c.record("b").State != metadata.MirrorStateMirroring {
		t.Errorf("after resume: %+v", c.record("b"))
	}
}

func TestTopicDeletedInBothClustersLeavesTheLagKnown(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1))
	c.poll()
	c.source = nil
	c.poll()
	c.apply(metadata.DeleteTopic{ID: c.record("a").ID})
	c.poll()
	if s := Status(c.im, c.target().Mirror, BrokerReports{}, StatusOptions{}); s.LagRecords != 0 || len(s.Topics) > 0 {
		t.Fatalf("the mirror has the lag %d and the topics %+v", s.LagRecords, s.Topics)
	}
}

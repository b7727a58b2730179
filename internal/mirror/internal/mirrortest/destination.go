package mirrortest

import (
	"context"
	"flag"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/fetcher"
	"github.com/karstlog/karst/internal/mirror/metasync"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
)

// The id of a Destination's only broker, and the name of its only mirror.
const (
	BrokerID   = 1
	MirrorName = "m"
)

// SetParallelism sets the default of -test.parallel. Call it from TestMain. Tests of a mirror mostly
// wait for its grace periods, so several can share a core. But each keeps polling its source, and on
// a busy machine too many of them delay each other's requests beyond the mirror's timeouts.
func SetParallelism() {
	_ = flag.Set("test.parallel", "6") // the flag exists in every test binary
}

// Destination is the cluster that receives the mirrored data: one broker's metadata log,
// partitions, group coordinator and mirror fetchers, all real and all in memory. It has no
// listener.
type Destination struct {
	Config   *config.Broker
	Logger   *slog.Logger
	Failures *taskhealth.Tracker
	Quorum   *quorum.Quorum
	Cluster  *cluster.Cluster
	Replicas *replica.Set
	Groups   *coordinator.Coordinator
	Fetchers *fetcher.Set
	MetaSync *metasync.Service

	t testing.TB
}

// NewDestination starts a destination with some broker settings, which may be nil. It refreshes a
// source's metadata every 50 ms, and stops when the test ends.
func NewDestination(t testing.TB, settings map[string]string) *Destination {
	t.Helper()
	static := map[string]string{
		"mirror.metadata.refresh.interval.ms": "50", "group.initial.rebalance.delay.ms": "0",
	}
	maps.Copy(static, settings)
	d := &Destination{t: t, Logger: slog.New(slog.DiscardHandler), Failures: taskhealth.NewTracker()}
	var err error
	d.Config, _, err = config.ParseBroker(static)
	d.must(err)
	d.Quorum, err = quorum.Open(quorum.Options{LocalID: BrokerID})
	d.must(err)
	t.Cleanup(func() { d.must(d.Quorum.Close()) })
	dirs, err := storage.OpenDirs(storage.DirsOptions{
		FS: vfs.NewMem(1), Paths: []string{"/log"}, ClusterID: "destination", NodeID: BrokerID,
		BootID:   func() string { return "boot" },
		OnSynced: func(l *commitlog.Log, _ int64) { d.Replicas.OnLogSynced(l) },
	})
	d.must(err)
	t.Cleanup(func() { d.must(dirs.Close()) })
	d.build(dirs, static)
	t.Cleanup(testkit.Run(t, d.Quorum.Run, dirs.Run))
	t.Cleanup(testkit.Run(t, d.Cluster.Run, d.Replicas.Run))
	d.must(d.Cluster.Register(t.Context(), metadata.Broker{}))
	d.Propose(metadata.CreateTopic{
		ID: uuid.UUID{0x0f}, Name: metadata.OffsetsTopic, Partitions: [][]metadata.BrokerID{{BrokerID}},
	})
	t.Cleanup(testkit.Run(t, d.Groups.Run, d.Fetchers.Run))
	testkit.Eventually(t, "the coordinator to load", func() bool {
		return d.Groups.WithGroup("any", func(*group.Group) {}) == nil
	})
	return d
}

func (d *Destination) build(dirs *storage.Dirs, static map[string]string) {
	subscribe := func() replica.Subscription { return d.Quorum.Subscribe() }
	propose := func(ctx context.Context, c metadata.Command) error { return d.Quorum.Propose(ctx, c) }
	var err error
	d.Cluster, err = cluster.New(cluster.Options{
		Quorum: d.Quorum, BrokerID: BrokerID, Config: d.Config, Static: static, Logger: d.Logger,
	})
	d.must(err)
	d.Replicas = replica.NewSet(replica.Options{
		BrokerID: BrokerID, Dirs: dirs, Static: static, Subscribe: subscribe, Logger: d.Logger,
		Incarnation:  d.Cluster.Incarnation,
		AlterIngests: func(ctx context.Context, c metadata.AlterIngest) error { return propose(ctx, c) },
	})
	d.Groups = coordinator.New(coordinator.Options{
		BrokerID: BrokerID, Set: d.Replicas, Config: d.Config.Groups, Subscribe: subscribe, Logger: d.Logger,
	})
	d.Fetchers = fetcher.New(fetcher.Options{
		Self: BrokerID, Replicas: d.Replicas, Subscribe: subscribe, Propose: propose, Wall: time.Now, Cutoff: CutoffWithoutDowntime,
		Memory: memory.NewPool("mirror", 64<<20), Logger: d.Logger, Failures: d.Failures,
	})
	d.MetaSync = metasync.New(metasync.Options{
		ID: BrokerID, Image: d.Quorum.Image, Propose: propose, Wall: time.Now, Replicas: d.Replicas, Groups: d.Groups,
		EnsureTopic: func() {}, Retention: d.Config.Groups.Retention, Authorization: config.Authorization{Enabled: true},
		HasUser: func(string) bool { return false }, View: d.Cluster.ControllerView,
	})
}

func (d *Destination) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

// Propose applies a command to the metadata.
func (d *Destination) Propose(c metadata.Command) {
	d.t.Helper()
	d.must(d.Quorum.Propose(d.t.Context(), c))
}

// AddMirror creates the mirror with the topics that the source has now, without package control.
// filters are further settings of the mirror, and may be nil.
func (d *Destination) AddMirror(source *Source, filters map[string]string) {
	d.t.Helper()
	m := &metadata.Mirror{Name: MirrorName}
	m.Settings = map[string]string{"bootstrap.servers": source.Address()}
	maps.Copy(m.Settings, filters)
	settings, err := mirror.ParseSettings(m.Settings)
	d.must(err)
	var drawn byte
	poll := mirror.SourceSnapshot{
		View: d.Cluster.ControllerView(), Mirror: m, Settings: settings,
		RandomInputs: func() controller.TopicRandomness {
			drawn++
			return controller.TopicRandomness{ID: uuid.UUID{0xd0, drawn}}
		},
	}
	source.WithState(func(st *State) {
		m.SourceID = st.ClusterID
		for _, name := range slices.Sorted(maps.Keys(st.Topics)) {
			t := st.Topics[name]
			topic := mirror.SourceTopic{
				Name: name, ID: t.ID, Epochs: make([]int32, len(t.Partitions)),
				Settings: map[string]mirror.SourceSetting{},
			}
			for setting, value := range t.Settings {
				topic.Settings[setting] = mirror.SourceSetting{Value: value, Explicit: true}
			}
			poll.Source = append(poll.Source, topic)
		}
	})
	change := poll.DiffTopics().Change
	change.Header = &m.MirrorHeader
	d.Propose(change)
}

// TopicSelection returns the whole mirror as it is now.
func (d *Destination) TopicSelection() mirror.TopicSelection {
	d.t.Helper()
	t, err := mirror.SelectTopics(d.Quorum.Image(), MirrorName, nil)
	d.must(err)
	return t
}

// StoredPartition returns what the metadata holds about one partition of the mirror.
func (d *Destination) StoredPartition(topic string, index int32) metadata.MirrorPartition {
	d.t.Helper()
	t, _ := d.TopicSelection().Mirror.Topic(topic)
	return t.Partition(index)
}

// Progress returns the fetchers' report on a partition; the zero value if they have none.
func (d *Destination) Progress(topic string, index int32) mirror.Progress {
	for _, p := range d.Fetchers.Progress(MirrorName) {
		if p.Topic == topic && p.Partition == index {
			return p
		}
	}
	return mirror.Progress{}
}

// AwaitCopied waits until a mirror partition is verified, has no problem, and ends at the given
// offset.
func (d *Destination) AwaitCopied(topic string, index int32, end int64) {
	d.t.Helper()
	testkit.Eventually(d.t, "the copy of "+topic+" to catch up", func() bool {
		p := d.Progress(topic, index)
		return p.Verified && p.Problem == "" && p.End == end && p.HighWatermark == end
	})
}

// AwaitFailed waits until the metadata has a failure of a partition, and returns it.
func (d *Destination) AwaitFailed(topic string, index int32) metadata.MirrorPartition {
	d.t.Helper()
	testkit.Eventually(d.t, "the copy of "+topic+" to fail", func() bool { return d.StoredPartition(topic, index).Cause != 0 })
	return d.StoredPartition(topic, index)
}

// CommittedOffset returns the offset that a group has committed here in partition 0 of a topic, or
// -1.
func (d *Destination) CommittedOffset(id, topic string) int64 {
	d.t.Helper()
	offset := int64(-1)
	d.must(d.Groups.WithGroup(id, func(g *group.Group) {
		for _, o := range g.Offsets() {
			if o.Topic == topic && o.Partition == 0 {
				offset = o.Offset.Offset
			}
		}
	}))
	return offset
}

// CutoffWithoutDowntime implements the Cutoff option for a cluster that has never been down.
func CutoffWithoutDowntime(term time.Duration) time.Time { return time.Now().Add(-term) }

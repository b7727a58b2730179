package control_test

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/control"
	"github.com/karstlog/karst/internal/mirror/internal/mirrortest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestMain(m *testing.M) {
	mirrortest.SetParallelism()
	goleak.VerifyTestMain(m)
}

type fixture struct {
	*mirrortest.Destination
	t       *testing.T
	source  *mirrortest.Source
	service *control.Service
	stop    func() // ends the service
}

// newFixture returns a fixture without a mirror. Its source has the topic t, with three records in
// one partition.
func newFixture(t *testing.T) *fixture { return newFixtureWith(t, nil) }

// newFixtureWith is newFixture with some broker settings.
func newFixtureWith(t *testing.T, settings map[string]string) *fixture {
	t.Parallel()
	r := &fixture{t: t, source: mirrortest.NewSource(t)}
	r.source.WithState(func(st *mirrortest.State) { st.AddTopic("t", 1).Partitions[0].Write("a", "b", "c") })
	r.Destination = mirrortest.NewDestination(t, settings)
	r.start()
	return r
}

// start runs a service without any in-memory state, as a new controller does.
func (r *fixture) start() {
	r.service = control.New(control.Options{
		Self: mirrortest.BrokerID, Config: r.Config.Mirror, Quorum: r.Quorum, Cluster: r.Cluster, Replicas: r.Replicas,
		MetaSync: r.MetaSync, Progress: r.Fetchers.Progress, Wall: time.Now, Logger: r.Logger, Failures: r.Failures,
		Cutoff: mirrortest.CutoffWithoutDowntime, RefreshEndOffsets: r.Fetchers.RefreshEndOffsets,
	})
	r.stop = testkit.Run(r.t, r.service.Run)
	r.t.Cleanup(r.stop)
}

func (r *fixture) create(dryRun bool) (kctlmsg.MirrorPlan, error) {
	return r.service.Create(r.t.Context(), kctlmsg.CreateMirrorRequest{
		Name: mirrortest.MirrorName, Settings: map[string]string{"bootstrap.servers": r.source.Address()}, DryRun: dryRun,
	})
}

// mirror creates the mirror, and waits until t has been copied.
func (r *fixture) mirror() *fixture {
	r.t.Helper()
	if _, err := r.create(false); err != nil {
		r.t.Fatal(err)
	}
	r.AwaitCopied("t", 0, 3)
	return r
}

func (r *fixture) try(q kctlmsg.ChangeMirrorRequest) (kctlmsg.ChangeMirrorResponse, error) {
	q.Name = mirrortest.MirrorName
	return r.service.ChangeMirror(r.t.Context(), q)
}

func (r *fixture) change(q kctlmsg.ChangeMirrorRequest) kctlmsg.ChangeMirrorResponse {
	r.t.Helper()
	resp, err := r.try(q)
	if err != nil {
		r.t.Fatal(err)
	}
	return resp
}

func (r *fixture) status() kctlmsg.Mirror {
	return r.service.Status(r.t.Context(), kctlmsg.DescribeMirrorsRequest{}).Mirrors[0]
}

func (r *fixture) awaitState(want string) {
	r.t.Helper()
	testkit.Eventually(r.t, "the state "+want, func() bool { return r.status().State == want })
}

func (r *fixture) awaitWaiting(reason string) {
	r.t.Helper()
	testkit.Eventually(r.t, "the cut-over to wait with: "+reason, func() bool {
		s := r.status()
		if s.State == kctlmsg.MirrorStateStopped {
			r.t.Fatalf("the cut-over has ended, and should wait with: %s", reason)
		}
		return mentions(s.Waiting, reason)
	})
}

func (r *fixture) awaitSourceSettings(want map[string]string) {
	r.t.Helper()
	testkit.Eventually(r.t, "the settings of t at the source", func() (equal bool) {
		r.source.WithState(func(st *mirrortest.State) { equal = maps.Equal(st.Topics["t"].Settings, want) })
		return equal
	})
}

func (r *fixture) deny(ops ...kmsg.ACLOperation) {
	r.source.WithState(func(st *mirrortest.State) { st.Topics["t"].Denied = ops })
}

func (r *fixture) wantRejection(err error, text string) {
	r.t.Helper()
	if !errors.As(err, new(*mirror.RejectedError)) || !strings.Contains(err.Error(), text) {
		r.t.Fatalf("got the error %v, want a refusal with %q", err, text)
	}
}

func (r *fixture) wantNothingCreated() {
	r.t.Helper()
	im := r.Quorum.Image()
	if _, exists := im.Topic("t"); exists || metadata.MirrorsOf(im).Len() > 0 {
		r.t.Fatal("the mirror or its topic exists")
	}
}

func (r *fixture) setting(name string) string {
	stored := r.Quorum.Image().Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: "t"})
	return config.ParseStoredValue(stored[name]).Value
}

func mentions(notes []kctlmsg.MirrorNote, text string) bool {
	return slices.ContainsFunc(notes, func(n kctlmsg.MirrorNote) bool { return strings.Contains(n.Text, text) })
}

func TestDryRunCountsAndCreatesNothing(t *testing.T) {
	r := newFixture(t)
	var size int
	r.source.WithState(func(st *mirrortest.State) {
		p := st.Topics["t"].Partitions[0]
		p.Start, size = 1, 3*len(p.Batches[0])
		st.Groups["g"] = &mirrortest.Group{Offsets: map[string]int64{"t": 2}}
	})
	plan, err := r.create(true)
	want := []kctlmsg.MirrorPlanTopic{{Name: "t", Partitions: 1, Records: 2, Bytes: int64(size)}}
	if err != nil || plan.SourceID != "source" || plan.Groups != 1 || !slices.Equal(plan.Topics, want) {
		t.Fatalf("got the plan %+v, %v", plan, err)
	}
	r.wantNothingCreated()
}

func TestCreateReportsMissingPermissions(t *testing.T) {
	r := newFixture(t)
	for text, denied := range map[string][]kmsg.ACLOperation{
		"needs Read on the source topic":                     {kmsg.ACLOperationRead},
		"needs DescribeConfigs on the source topic":          {kmsg.ACLOperationDescribeConfigs},
		"needs Read and DescribeConfigs on the source topic": {kmsg.ACLOperationRead, kmsg.ACLOperationDescribeConfigs},
	} {
		r.deny(denied...)
		plan, err := r.create(false)
		r.wantRejection(err, text)
		if !mentions(plan.MissingPermissions, text) {
			t.Errorf("the plan has %+v, want %q", plan.MissingPermissions, text)
		}
		r.wantNothingCreated()
	}
}

func TestCreateRejectsUnusableSource(t *testing.T) {
	r := newFixture(t)
	for id, text := range map[string]string{
		"": "reports no cluster ID", r.Quorum.Image().ClusterID().String(): "is this same cluster",
	} {
		r.source.WithState(func(st *mirrortest.State) { st.ClusterID = id })
		if _, err := r.create(false); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("got the error %v, want %q", err, text)
		}
	}
	r.source.SetDown(true)
	_, err := r.create(false)
	r.wantRejection(err, "cannot reach the source")
	r.wantNothingCreated()
}

func TestCreateRetriesSettingsOfTopicUnknownToBroker(t *testing.T) {
	r := newFixture(t)
	r.source.WithState(func(st *mirrortest.State) { st.Topics["t"].Settings["retention.ms"] = "123456789" })
	first := true
	mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.DescribeConfigsResponse) {
		if first {
			resp.Resources[0].ErrorCode, first = kerr.UnknownTopicOrPartition.Code, false
		}
	})
	if got := r.mirror().setting("retention.ms"); got != "123456789" {
		t.Errorf("the copy has retention.ms=%s", got)
	}
}

func TestPollsSyncTopicsPartitionsSettingsAndGroups(t *testing.T) {
	r := newFixture(t).mirror()
	r.source.WithState(func(st *mirrortest.State) {
		st.AddTopic("new", 1).Partitions[0].Write("x")
		old := st.Topics["t"]
		old.Partitions = append(old.Partitions, &mirrortest.Partition{})
		old.Partitions[1].Write("y", "z")
		old.Settings["max.message.bytes"] = "5000"
		st.Groups["g"] = &mirrortest.Group{Offsets: map[string]int64{"t": 2}}
	})
	r.AwaitCopied("new", 0, 1)
	r.AwaitCopied("t", 1, 2)
	testkit.Eventually(t, "the setting and the offset", func() bool {
		return r.setting("max.message.bytes") == "5000" && r.CommittedOffset("g", "t") == 2
	})
}

func TestStatusShowsAnOutageOfTheSource(t *testing.T) {
	r := newFixture(t).mirror()
	r.source.SetDown(true)
	testkit.Eventually(t, "an error and an unknown lag", func() bool {
		s := r.status()
		return s.SourceError != "" && s.LagRecords == -1
	})
	r.source.SetDown(false)
	testkit.Eventually(t, "no error and no lag", func() bool {
		s := r.status()
		return s.SourceError == "" && s.LagRecords == 0
	})
}

func TestSourceWithDifferentClusterIDIsRejected(t *testing.T) {
	r := newFixture(t).mirror()
	other := mirrortest.NewSource(t)
	other.WithState(func(st *mirrortest.State) { st.ClusterID = "other" })
	_, err := r.try(kctlmsg.ChangeMirrorRequest{
		Action: kctlmsg.MirrorActionAlter, Settings: map[string]string{"bootstrap.servers": other.Address()},
	})
	r.wantRejection(err, "belongs to cluster other")

	r.source.WithState(func(st *mirrortest.State) { st.ClusterID = "other"; st.AddTopic("foreign", 1) })
	testkit.Eventually(t, "the poll to fail", func() bool {
		return strings.Contains(r.status().SourceError, "belongs to cluster other")
	})
	if _, exists := r.Quorum.Image().Topic("foreign"); exists {
		t.Error("a topic of the other cluster was created")
	}
}

func TestFailoverNeedsNoSource(t *testing.T) {
	r := newFixture(t).mirror()
	r.source.SetDown(true)
	resp := r.change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionFailover})
	if len(resp.Losses) != 1 || resp.Losses[0].LagRecords != 0 {
		t.Errorf("got the losses %+v, want the last known lag of t-0", resp.Losses)
	}
	r.awaitState(kctlmsg.MirrorStateStopped)
}

func TestRecoverDiscardsRecordsLostAtSource(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lose func(*mirrortest.State)
		from int64
		anew bool
	}{
		"unclean election": {from: 2, lose: func(st *mirrortest.State) {
			p := st.Topics["t"].Partitions[0]
			p.Truncate(2)
			p.ElectLeader(1)
			p.Write("x", "y")
		}},
		"topic created again": {anew: true, lose: func(st *mirrortest.State) {
			st.AddTopic("t", 1).Partitions[0].Write("w", "x", "y", "z")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t).mirror()
			r.source.WithState(c.lose)
			r.awaitState(kctlmsg.MirrorStateFailed)
			testkit.Eventually(t, "retention to be suspended", func() bool {
				local, _ := r.Quorum.Image().Topic("t")
				return local.Partitions[0].Ingest.HoldRetention
			})
			_, err := r.try(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionCutover})
			r.wantRejection(err, "t-0 has failed")

			recovery := kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionRecover}
			r.source.SetDown(true)
			_, err = r.try(recovery)
			r.wantRejection(err, "cannot reach the source")
			r.source.SetDown(false)
			losses := r.change(recovery).Losses
			if len(losses) != 1 || losses[0].From != c.from || losses[0].To != 3 || losses[0].FromScratch != c.anew {
				t.Fatalf("got the losses %+v", losses)
			}
			r.AwaitCopied("t", 0, 4)
		})
	}
}

func TestStatusWaitSeesNewlyCreatedSourceTopic(t *testing.T) {
	r := newFixtureWith(t, map[string]string{"mirror.metadata.refresh.interval.ms": "3600000"}).mirror()
	testkit.Eventually(t, "the mirror to catch up", func() bool { return len(mirror.CatchUpBlockers(r.status(), 0)) == 0 })
	r.source.WithState(func(st *mirrortest.State) { st.AddTopic("new", 1).Partitions[0].Write("x") })
	began := time.Now()
	var m kctlmsg.Mirror
	testkit.Eventually(t, "it to catch up again", func() bool {
		q := kctlmsg.DescribeMirrorsRequest{WithinMs: time.Since(began).Milliseconds()}
		m = r.service.Status(t.Context(), q).Mirrors[0]
		return q.WithinMs > 0 && len(mirror.CatchUpBlockers(m, 0)) == 0
	})
	if m.Records != 4 {
		t.Errorf("it has caught up with %+v", m.Topics)
	}
}

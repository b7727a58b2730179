package fetcher_test

import (
	"bytes"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/mirror/internal/mirrortest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
)

func TestMain(m *testing.M) {
	mirrortest.SetParallelism()
	goleak.VerifyTestMain(m)
}

type fixture struct {
	*mirrortest.Destination
	t      *testing.T
	source *mirrortest.Source
}

// newFixture mirrors the topic t, whose one partition has three records, and waits until they are
// copied. prepare may change the source first. Both arguments may be nil.
func newFixture(t *testing.T, settings map[string]string, prepare func(*mirrortest.State)) fixture {
	t.Parallel()
	r := fixture{t: t, source: mirrortest.NewSource(t)}
	r.source.WithState(func(st *mirrortest.State) {
		st.AddTopic("t", 1).Partitions[0].Write("a", "b", "c")
		if prepare != nil {
			prepare(st)
		}
	})
	r.Destination = mirrortest.NewDestination(t, settings)
	r.AddMirror(r.source, nil)
	r.AwaitCopied("t", 0, 3)
	return r
}

// secondTopic adds the empty topic u, which shares the leader and the fetch session of t.
func secondTopic(st *mirrortest.State) { st.AddTopic("u", 1) }

// edit changes the partition t-0 at the source.
func (r fixture) edit(f func(*mirrortest.Partition)) { r.source.WithPartition("t", 0, f) }

// beginOutage takes the source down, and waits until the fetcher has noticed.
func (r fixture) beginOutage() {
	r.t.Helper()
	r.source.SetDown(true)
	testkit.Eventually(r.t, "the outage to be noticed", func() bool { return !r.Progress("t", 0).Verified })
}

func (r fixture) awaitProblem(want string) {
	r.t.Helper()
	testkit.Eventually(r.t, "the problem "+want, func() bool {
		return strings.Contains(r.Progress("t", 0).Problem, want)
	})
}

func (r fixture) wantEnd(want int64) {
	r.t.Helper()
	testkit.Eventually(r.t, "a report on t-0", func() bool {
		p := r.Progress("t", 0)
		if p.Topic != "" && p.End != want {
			r.t.Fatalf("the copy ends at %d, want %d", p.End, want)
		}
		return p.Topic != ""
	})
}

func (r fixture) wantFailure(cause metadata.MirrorFailureCause, at int64, anew bool) {
	r.t.Helper()
	if got := r.AwaitFailed("t", 0); got.Cause != cause || got.At != at || got.FromScratch != anew {
		r.t.Fatalf("got the failure %+v, want cause %d at %d, anew %v", got, cause, at, anew)
	}
	r.wantEnd(3) // a failed partition keeps its records and takes no others
}

func TestBatchesArriveUnchangedFromEachLeader(t *testing.T) {
	r := newFixture(t, nil, func(st *mirrortest.State) { st.AddTopic("wide", 2) })
	for index := range 2 {
		var want []byte
		r.source.WithPartition("wide", index, func(p *mirrortest.Partition) {
			p.Write("x")
			p.ElectLeader(p.Leader)
			p.Write(strings.Repeat("y", 1+index))
			want = p.Batches[1]
		})
		r.AwaitCopied("wide", int32(index), 2)
		local, err := r.Replicas.Get("wide", int32(index))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := replica.AsIngester(local).LastBatch(); err != nil || !bytes.Equal(got, want) {
			t.Errorf("partition %d ends with the batch %x, %v; want %x", index, got, err, want)
		}
	}
}

func TestIdlePartitionsAreOmittedFromFetchesAndStayCaughtUp(t *testing.T) {
	r := newFixture(t, nil, nil)
	mirrortest.AwaitRequests[*kmsg.FetchRequest](r.source, 3)
	before := r.Progress("t", 0).RespondedAt
	for _, req := range mirrortest.AwaitRequests[*kmsg.FetchRequest](r.source, 3) {
		if req.SessionEpoch <= 0 || len(req.Topics) > 0 || req.MaxWaitMillis == 0 {
			t.Fatalf("an idle mirror sent %+v, want an incremental fetch that waits and names nothing", req)
		}
	}
	if after := r.Progress("t", 0).RespondedAt; !after.After(before) {
		t.Errorf("the source's last answer is still that of %v", after)
	}
}

func TestEvictedFetchSessionIsReplaced(t *testing.T) {
	r := newFixture(t, nil, nil)
	r.source.EvictSessions()
	r.source.Write("t", 0, "d")
	r.AwaitCopied("t", 0, 4)
}

func TestSourceWithoutTopicIDsIsFetchedByName(t *testing.T) {
	r := newFixture(t, nil, func(st *mirrortest.State) { st.Topics["t"].ID = uuid.UUID{} })
	if first := mirrortest.ServedRequests[*kmsg.FetchRequest](r.source)[0]; first.Topics[0].Topic != "t" {
		t.Errorf("the first fetch was %+v", first)
	}
}

func TestFetcherFollowsLeaderElectionsAtSource(t *testing.T) {
	r := newFixture(t, nil, nil)
	r.edit(func(p *mirrortest.Partition) { p.ElectLeader(-1) })
	r.awaitProblem("no leader")
	r.edit(func(p *mirrortest.Partition) { p.ElectLeader(1); p.Write("d") })
	r.AwaitCopied("t", 0, 4)
	r.edit(func(p *mirrortest.Partition) { p.Epoch = 5000; p.Write("e") }) // above the local epoch
	r.AwaitCopied("t", 0, 5)
	if local, _ := r.Quorum.Image().Topic("t"); local.Partitions[0].LeaderEpoch <= 5000 {
		t.Errorf("the local leader epoch is %d, below a copied batch's", local.Partitions[0].LeaderEpoch)
	}
}

func TestFetcherLeavesDeposedLeaderThatStillResponds(t *testing.T) {
	r := newFixture(t, nil, nil)
	mirrortest.InterceptResponses(r.source, func(broker int32, resp *kmsg.FetchResponse) {
		if broker == 0 {
			resp.Topics = nil
		}
	})
	r.edit(func(p *mirrortest.Partition) { p.ElectLeader(1); p.Write("d") })
	r.AwaitCopied("t", 0, 4)
}

func TestFailingPartitionDoesNotBlockOthers(t *testing.T) {
	r := newFixture(t, nil, secondTopic)
	r.edit(func(p *mirrortest.Partition) { p.Err = kerr.KafkaStorageError; p.Write("d") })
	r.awaitProblem("KAFKA_STORAGE_ERROR")
	r.source.Write("u", 0, "x")
	r.AwaitCopied("u", 0, 1)
	r.edit(func(p *mirrortest.Partition) { p.Err = nil })
	r.AwaitCopied("t", 0, 4)
}

func TestCorruptBatchIsFetchedAgain(t *testing.T) {
	r := newFixture(t, nil, nil)
	flip := func(p *mirrortest.Partition) { p.Batches[3][len(p.Batches[3])-2] ^= 1 }
	r.edit(func(p *mirrortest.Partition) { p.Write("d"); flip(p) })
	r.awaitProblem("cannot copy the source's records starting at offset 3")
	r.wantEnd(3)
	r.edit(flip)
	r.AwaitCopied("t", 0, 4)
}

func TestUncleanElectionFailsThePartition(t *testing.T) {
	r := newFixture(t, nil, nil)
	r.edit(func(p *mirrortest.Partition) { p.Truncate(2); p.ElectLeader(1); p.Write("x", "y") })
	r.wantFailure(metadata.MirrorFailureDiverged, 2, false)
}

func TestSourceLogShorterThanLocalLogFailsPartition(t *testing.T) {
	r := newFixture(t, nil, nil)
	r.edit(func(p *mirrortest.Partition) { p.Truncate(1) })
	r.wantFailure(metadata.MirrorFailureDiverged, 1, false)
}

func TestRecordsReplacedDuringAnOutageFailThePartition(t *testing.T) {
	r := newFixture(t, nil, nil)
	r.beginOutage()
	r.edit(func(p *mirrortest.Partition) { p.Truncate(2); p.Write("x", "y") }) // in the same epoch
	r.source.SetDown(false)
	r.wantFailure(metadata.MirrorFailureDiverged, 0, true)
}

func TestMirroringResumesAfterSourceOutage(t *testing.T) {
	r := newFixture(t, nil, nil)
	r.source.SetDown(true)
	r.source.Write("t", 0, "d")
	r.awaitProblem("the source")
	r.source.SetDown(false)
	r.AwaitCopied("t", 0, 4)
}

func TestRecordsDeletedBeforeTheyWereCopiedAreCounted(t *testing.T) {
	r := newFixture(t, nil, nil)
	r.edit(func(p *mirrortest.Partition) { p.Write("d", "e", "f"); p.Start = 5 })
	r.AwaitCopied("t", 0, 6)
	testkit.Eventually(t, "two missed records in the metadata", func() bool { return r.StoredPartition("t", 0).Missed == 2 })
}

func TestLogStartWaitsForTheDeleteDelay(t *testing.T) {
	r := newFixture(t, nil, nil)
	r.edit(func(p *mirrortest.Partition) { p.Start = 2 })
	testkit.Eventually(t, "a pending log start", func() bool { return r.StoredPartition("t", 0).PendingStart == 2 })
	if p := r.Progress("t", 0); p.Start != 0 || p.PendingStart != 2 {
		t.Errorf("the log starts at %d with %d pending, want 0 and 2", p.Start, p.PendingStart)
	}
}

func TestLogStartFollowsAfterTheDeleteDelay(t *testing.T) {
	r := newFixture(t, map[string]string{"karst.mirror.delete.delay.ms": "1"}, nil)
	r.edit(func(p *mirrortest.Partition) { p.Start = 2 })
	testkit.Eventually(t, "the log start to move", func() bool { return r.Progress("t", 0).Start == 2 })
}

func TestCompactedTailOfSourceIsCoveredByFiller(t *testing.T) {
	r := newFixture(t, nil, func(st *mirrortest.State) { st.Topics["t"].Settings["cleanup.policy"] = "compact" })
	r.edit(func(p *mirrortest.Partition) { p.End = 7 }) // the offsets from 3 on have no batch
	r.AwaitCopied("t", 0, 7)
}

func TestThrottledResponsesDoNotResetTimeLag(t *testing.T) {
	r := newFixture(t, nil, nil)
	mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.ListOffsetsResponse) { resp.Topics = nil }) // nor do these
	undo := mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.FetchResponse) {
		resp.ThrottleMillis, resp.Topics = 1, nil
	})
	r.source.Write("t", 0, "d")
	mirrortest.AwaitRequests[*kmsg.FetchRequest](r.source, 2)
	before := r.Progress("t", 0).RespondedAt
	mirrortest.AwaitRequests[*kmsg.FetchRequest](r.source, 3)
	if after := r.Progress("t", 0).RespondedAt; !after.Equal(before) {
		t.Errorf("throttled responses moved the time of the last answer by %v", after.Sub(before))
	}
	undo()
	r.AwaitCopied("t", 0, 4)
}

func TestRateLimitBoundsTheSizeOfFetches(t *testing.T) {
	r := newFixture(t, map[string]string{"mirror.replication.throttled.rate": "40000"}, nil)
	for _, req := range mirrortest.ServedRequests[*kmsg.FetchRequest](r.source) {
		if req.MaxBytes != 10000 {
			t.Fatalf("a fetch asks for %d bytes, want a quarter of the rate", req.MaxBytes)
		}
	}
}

func TestMissingPermissionIsShownUntilItIsGranted(t *testing.T) {
	t.Parallel()
	for _, op := range []kmsg.ACLOperation{kmsg.ACLOperationRead, kmsg.ACLOperationDescribe} {
		t.Run(op.String(), func(t *testing.T) {
			r := newFixture(t, nil, nil)
			r.source.WithState(func(st *mirrortest.State) { st.Topics["t"].Denied = []kmsg.ACLOperation{op} })
			r.source.Write("t", 0, "d")
			r.awaitProblem("TOPIC_AUTHORIZATION_FAILED")
			r.source.WithState(func(st *mirrortest.State) { st.Topics["t"].Denied = nil })
			r.AwaitCopied("t", 0, 4)
		})
	}
}

func TestNothingIsCopiedFromAnotherCluster(t *testing.T) {
	r := newFixture(t, nil, nil)
	r.beginOutage()
	r.source.WithState(func(st *mirrortest.State) { st.ClusterID = "other" })
	r.source.Write("t", 0, "d")
	r.source.SetDown(false)
	r.awaitProblem("belongs to cluster other")
	r.wantEnd(3)
}

func TestRecreatedSourceTopicFailsPartition(t *testing.T) {
	r := newFixture(t, nil, nil)
	r.source.WithState(func(st *mirrortest.State) { st.AddTopic("t", 1).Partitions[0].Write("w", "x", "y", "z") })
	r.wantFailure(metadata.MirrorFailureTopicGone, 0, true)
}

func TestStaleMetadataWithoutTopicDoesNotFailPartition(t *testing.T) {
	r := newFixture(t, nil, nil)
	stale := 2 // the first takes the partition from its session, the second begins the grace period
	mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.MetadataResponse) {
		if len(resp.Topics) == 1 && stale > 0 {
			stale--
			resp.Topics[0].ErrorCode, resp.Topics[0].Partitions = kerr.UnknownTopicOrPartition.Code, nil
		}
	})
	mirrortest.AwaitRequests[*kmsg.MetadataRequest](r.source, 3)
	r.source.Write("t", 0, "d")
	r.AwaitCopied("t", 0, 4)
}

func TestPausedTopicLeavesTheFetchSession(t *testing.T) {
	r := newFixture(t, nil, secondTopic)
	r.AwaitCopied("u", 0, 0)
	target := r.TopicSelection()
	target.Topics, target.WholeMirror = target.Topics[:1], false
	pause, err := target.Pause()
	if err != nil {
		t.Fatal(err)
	}
	r.Propose(pause.Change)
	testkit.Eventually(t, "a fetch that drops t", func() bool {
		return slices.ContainsFunc(mirrortest.ServedRequests[*kmsg.FetchRequest](r.source), func(req *kmsg.FetchRequest) bool {
			return len(req.ForgottenTopics) > 0 && req.ForgottenTopics[0].TopicID == target.Topics[0].SourceID
		})
	})
	r.source.Write("t", 0, "d")
	r.source.Write("u", 0, "x")
	r.AwaitCopied("u", 0, 1)
	r.wantEnd(3)
	resume, err := r.TopicSelection().Resume()
	if err != nil {
		t.Fatal(err)
	}
	r.Propose(resume.Change)
	r.AwaitCopied("t", 0, 4)
}

// wantLag checks the very next report, because `kctl mirror status --wait` believes the first one.
func (r fixture) wantLag(topic string, want int64) {
	r.t.Helper()
	if p := r.Progress(topic, 0); p.LagRecords != want {
		r.t.Errorf("%s has a lag of %d records, want %d", topic, p.LagRecords, want)
	}
}

func TestLagStaysAccurateUnderRateLimit(t *testing.T) {
	r := newFixture(t, map[string]string{"mirror.replication.throttled.rate": "1000"}, secondTopic)
	r.AwaitCopied("u", 0, 0)
	r.source.Write("t", 0, strings.Repeat("x", 900_000)) // uses up the rate of 15 minutes
	r.AwaitCopied("t", 0, 4)
	if before := r.Progress("u", 0); !r.Progress("u", 0).RespondedAt.After(before.RespondedAt) || before.Lag != 0 {
		t.Errorf("the source seems silent: %+v", before)
	}
	r.source.Write("t", 0, "d", "e")
	r.source.Write("u", 0, "x")
	r.wantLag("t", 2)
	r.wantLag("u", 1)

	// A failover needs the lag of a source that was lost while nobody asked for the status.
	r.source.Write("u", 0, "y")
	mirrortest.AwaitRequests[*kmsg.ListOffsetsRequest](r.source, 2)
	r.source.SetDown(true)
	r.wantLag("u", 2)
}

func TestLagStaysAccurateUnderSourceQuota(t *testing.T) {
	r := newFixture(t, nil, nil)
	var throttled atomic.Bool
	mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.FetchResponse) {
		resp.ThrottleMillis, resp.Topics = 600_000, nil
		throttled.Store(true)
	})
	testkit.Eventually(t, "a throttled fetch", throttled.Load)

	// While that response is in transit, the fetcher expects it to report new records, and does
	// not ask for the end offsets. One ListOffsets request may have begun before the fetch, but a
	// second one shows that the response has arrived.
	listings := func() int { return len(mirrortest.ServedRequests[*kmsg.ListOffsetsRequest](r.source)) }
	before := listings()
	testkit.Eventually(t, "the fetcher to notice the quota", func() bool {
		r.Progress("t", 0)
		return listings() >= before+2
	})
	r.source.Write("t", 0, "d")
	r.wantLag("t", 1)
	r.source.Write("t", 0, "e")
	r.wantLag("t", 2)
}

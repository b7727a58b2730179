package fetcher_test

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/internal/mirrortest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/batch"
)

// compact removes the records at some offsets.
func compact(p *mirrortest.Partition, offsets ...int64) {
	p.Batches = slices.DeleteFunc(p.Batches, func(b batch.Batch) bool { return slices.Contains(offsets, b.BaseOffset()) })
}

// stallComparison gives t-0 a stale key risk, and makes its key comparison fail until undo is
// called.
func (r fixture) stallComparison() (undo func()) {
	undo = mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.FetchResponse) {
		if resp.SessionID == 0 { // only the comparison fetches without a session
			resp.Topics[0].Partitions[0].ErrorCode = kerr.KafkaStorageError.Code
		}
	})
	r.edit(func(p *mirrortest.Partition) { p.Write("a", "a"); compact(p, 0, 3) })
	r.awaitProblem("failed to compare keys")
	return undo
}

func TestKeyComparisonFindsBrokerAtNewAddress(t *testing.T) {
	r := newFixture(t, nil, func(st *mirrortest.State) { st.Topics["t"].Partitions[0].Leader = 1 })
	undo := r.stallComparison()
	testkit.Eventually(t, "a suspicion", func() bool { return mirror.StaleKeyRiskOf(r.StoredPartition("t", 0)).Unchecked })
	r.source.ChangeAddress(1)
	undo()
	testkit.Eventually(t, "the suspicion to end", func() bool { return r.StoredPartition("t", 0) == metadata.MirrorPartition{} })
}

func TestStaleKeyRiskSurvivesPauseAndIsClearedByComparison(t *testing.T) {
	r := newFixture(t, nil, nil)
	undo := r.stallComparison()
	for _, change := range []func(mirror.TopicSelection) (mirror.Action, error){mirror.TopicSelection.Pause, mirror.TopicSelection.Resume} {
		a, err := change(r.TopicSelection())
		if err != nil {
			t.Fatal(err)
		}
		r.Propose(a.Change)
		testkit.Eventually(t, "a new follower", func() bool { return r.Progress("t", 0).BytesCopied == 0 })
	}
	r.awaitProblem("failed to compare keys")
	if p, stored := r.Progress("t", 0), r.StoredPartition("t", 0); !p.KeysUnchecked || !mirror.StaleKeyRiskOf(stored).Unchecked {
		t.Fatalf("the leader reports %+v, and the metadata has %+v", p, stored)
	}
	undo()
	testkit.Eventually(t, "the suspicion to end", func() bool { return r.StoredPartition("t", 0) == metadata.MirrorPartition{} })
	r.AwaitCopied("t", 0, 5)
}

func TestTrimPastUncopiedRecordsOfATopicThatOnlyTheSourceCompacts(t *testing.T) {
	r := newFixture(t, nil, nil)
	r.beginOutage()
	r.source.WithState(func(st *mirrortest.State) { st.Topics["t"].Settings["cleanup.policy"] = "compact,delete" })
	r.edit(func(p *mirrortest.Partition) { p.Write("d", "c"); p.Start = 4 })
	r.source.SetDown(false)
	testkit.Eventually(t, "a suspicion of the keys a and b", func() bool {
		return mirror.StaleKeyRiskOf(r.StoredPartition("t", 0)) == mirror.StaleKeyRisk{At: 2}
	})
}

func TestRecordsHeldBackBySourceAreNotTreatedAsGap(t *testing.T) {
	r := newFixture(t, nil, func(st *mirrortest.State) { st.Topics["t"].Settings["cleanup.policy"] = "compact" })
	probes := 0
	mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.FetchResponse) {
		if resp.SessionID == 0 {
			probes++
		}
		if probes < 2 && len(resp.Topics) > 0 {
			resp.Topics[0].Partitions[0].RecordBatches = nil
		}
	})
	r.source.Write("t", 0, "d")
	r.AwaitCopied("t", 0, 4)
	local, err := r.Replicas.Get("t", 0)
	if err != nil {
		t.Fatal(err)
	}
	if last, err := replica.AsIngester(local).LastBatch(); err != nil || last.RecordCount() != 1 {
		t.Errorf("the copy ends with the batch %x, %v", last, err)
	}
}

func TestSlowTieredReadAtSourceIsNotTreatedAsGap(t *testing.T) {
	r := newFixture(t, nil, func(st *mirrortest.State) { st.Topics["t"].Settings["cleanup.policy"] = "compact" })
	mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.FetchResponse) {
		for _, topic := range resp.Topics {
			topic.Partitions[0].RecordBatches = nil
		}
	})
	mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.ListOffsetsResponse) {
		resp.Topics[0].Partitions[0].Offset = 4 // the first offset on the source's disk
	})
	asked := func() (n int) { // a report on the progress may ask for other offsets
		for _, req := range mirrortest.ServedRequests[*kmsg.ListOffsetsRequest](r.source) {
			if req.Topics[0].Partitions[0].Timestamp == -4 {
				n++
			}
		}
		return n
	}
	before := asked()
	r.source.Write("t", 0, "d")
	testkit.Eventually(t, "two probes", func() bool { return asked() >= before+2 || r.Progress("t", 0).End > 3 })
	r.wantEnd(3)
}

func TestEmptyResponsesOfOverloadedSourceAreNotTreatedAsGap(t *testing.T) {
	r := newFixture(t, nil, func(st *mirrortest.State) { st.Topics["t"].Settings["cleanup.policy"] = "compact" })
	undo := mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.FetchResponse) {
		for _, topic := range resp.Topics {
			topic.Partitions[0].RecordBatches = nil
		}
	})
	r.source.Write("t", 0, "d")
	testkit.Eventually(t, "a verdict on the empty answers", func() bool {
		p := r.Progress("t", 0)
		return p.End > 3 || p.Problem != ""
	})
	r.wantEnd(3)
	r.awaitProblem("returns empty fetch responses")
	undo()
	r.AwaitCopied("t", 0, 4)
}

func TestRecordThatAppearsAtAFilledOffsetFailsThePartition(t *testing.T) {
	r := newFixture(t, nil, func(st *mirrortest.State) { st.Topics["t"].Settings["cleanup.policy"] = "compact" })
	var all []batch.Batch
	r.edit(func(p *mirrortest.Partition) {
		p.Write("d")
		all = slices.Clone(p.Batches)
		compact(p, 3)
	})
	r.AwaitCopied("t", 0, 4)
	r.edit(func(p *mirrortest.Partition) { p.Batches = all })
	testkit.Eventually(t, "the failure", func() bool { return r.StoredPartition("t", 0).Cause == metadata.MirrorFailureDiverged })
}

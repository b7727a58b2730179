package clusterview

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// threeBrokers returns metadata with one partition that broker 1 leads, and one that broker 2
// leads.
func threeBrokers(t *testing.T) *metadata.Image {
	im := viewOf(t, 0).Image
	for _, c := range []metadata.Command{
		metadata.RegisterBroker{Broker: metadata.Broker{ID: 3, Incarnation: uuid.UUID{3}}},
		metadata.CreateTopic{ID: uuid.UUID{4}, Name: "t", Partitions: [][]metadata.BrokerID{{1, 2, 3}, {2, 3, 1}}},
	} {
		var err error
		if im, _, err = im.Apply(im.Index()+1, c); err != nil {
			t.Fatal(err)
		}
	}
	return im
}

// A leader whose leadership has expired, or that cannot reach its ISR, fails `cluster health`.
func TestImpairedLinksReportCauseAndBlockedPartitions(t *testing.T) {
	got := ImpairmentsToMessage(impairment.State{
		Brokers: []impairment.Broker{{ID: 1, Cause: impairment.CauseSlowDisk}, {ID: 3, Cause: impairment.CauseUnreachable}},
		Links: []impairment.Link{
			{A: 1, B: 2, Cause: impairment.CauseUnreachable},
			{A: 1, B: 3, Cause: impairment.CauseUnreachable},
			{A: 2, B: 3, Cause: impairment.CauseUnreachable, Recovering: true},
			{A: 2, B: 4, Cause: impairment.CauseUnreachable},
		},
	}, threeBrokers(t), time.Time{})
	const want = "[{1 2 unreachable false -1 2} {1 3 unreachable false 3 1} {2 3 unreachable true 3 0}]"
	if fmt.Sprint(got.Links) != want {
		t.Error(got.Links)
	}
}

func TestEmptyImpairmentsSurviveGobEncoding(t *testing.T) {
	r, err := decode[*report](encode(&report{Node: kctlmsg.Node{Impairments: &kctlmsg.Impairments{}}}, nil))
	if err != nil || r.Node.Impairments == nil {
		t.Fatal(r, err)
	}
}

func gaugesOf(s impairment.State, im *metadata.Image, of *prometheus.Desc) map[string]float64 {
	series := map[string]float64{}
	impairmentGauges(s, im, func(d *prometheus.Desc, value float64, labels ...string) {
		if d == of {
			series[strings.Join(labels, " ")] = value
		}
	})
	return series
}

func TestEachImpairmentCauseHasMetricAndOneAlert(t *testing.T) {
	rules, err := os.ReadFile("../../cmd/kctl/internal/metricscmd/rules.yaml")
	selector := regexp.MustCompile(`karst_cluster_broker_impaired\{cause!~"(.*)"\}`).FindSubmatch(rules)
	if selector == nil {
		t.Fatal("no alert reads the metric", err)
	}
	excluded := regexp.MustCompile("^(" + string(selector[1]) + ")$")
	for cause, isDisk := range map[impairment.Cause]bool{
		impairment.CauseUnreachable: false, impairment.CauseMetadataBehind: false,
		impairment.CausePacketLoss: false, impairment.CauseSlowDisk: false,
		impairment.CauseSlowNetwork: false, impairment.CauseCPUStarved: false,
		impairment.CauseMetadataUnwritable: true, impairment.CauseLogDirUnwritable: true,
	} {
		s := impairment.State{Brokers: []impairment.Broker{{ID: 2, Cause: cause}}}
		got := gaugesOf(s, threeBrokers(t), impairedDesc)
		if got["2 "+string(cause)] != 1 || got["1 "+string(cause)] != 0 {
			t.Errorf("%s: %v", cause, got)
		}
		if excluded.MatchString(string(cause)) != isDisk {
			t.Errorf("%s has no alert, or two", cause)
		}
	}
	got := gaugesOf(impairment.State{
		Brokers: []impairment.Broker{{ID: 3, Cause: impairment.CausePacketLoss}},
		Links:   []impairment.Link{{A: 1, B: 2, Cause: impairment.CausePacketLoss}, {A: 1, B: 3, Cause: impairment.CausePacketLoss}},
	}, threeBrokers(t), linksDesc)
	if got["1 packet-loss"] != 1 || got["2 packet-loss"] != 1 || got["3 packet-loss"] != 0 {
		t.Errorf("links: %v", got)
	}
}

package mirrormetrics

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

var unknownLag = kctlmsg.MirrorLag{LagRecords: -1, LagMs: -1, LeftMs: -1}

var mirrors = []kctlmsg.Mirror{
	{
		Name: "down", State: kctlmsg.MirrorStateFailed, SourceError: "refused", MirrorLag: unknownLag,
		Skipped: []kctlmsg.MirrorNote{{Kind: kctlmsg.MirrorNoteTopicNotMirrored}, {}},
		Topics: []kctlmsg.MirrorTopic{{
			Name: "a", State: kctlmsg.MirrorStateFailed, MirrorLag: unknownLag,
			Partitions: []kctlmsg.MirrorPartition{{State: kctlmsg.MirrorStateFailed}, {State: kctlmsg.MirrorStateMirroring, Missed: 4}},
			Pending:    []kctlmsg.MirrorPendingDeletion{{Setting: "retention.ms"}, {Start: 7, Unexpired: 6}, {Start: 9}},
		}},
	},
	{
		Name: "live", State: kctlmsg.MirrorStateMirroring,
		LagRecords: 9, BytesPerSecond: 100, LeftMs: 500,
		MissingPermissions: make([]kctlmsg.MirrorNote, 2),
		Topics: []kctlmsg.MirrorTopic{
			{Name: "b", State: kctlmsg.MirrorStateMirroring, LagRecords: 9, LagMs: 1500},
		},
	},
	{Name: "moved", State: kctlmsg.MirrorStateStopped, SourceError: "switched off", Topics: []kctlmsg.MirrorTopic{
		{Name: "c", State: kctlmsg.MirrorStateStopped, LateRecords: 3},
	}},
}

func scrape(t *testing.T) (series map[string]string) {
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(Collector(func(context.Context) []kctlmsg.Mirror { return mirrors }))
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	series = map[string]string{}
	for _, f := range families {
		var values []string
		for _, m := range f.Metric {
			var labels []string
			for _, l := range m.Label {
				labels = append(labels, l.GetValue())
			}
			values = append(values, fmt.Sprint(strings.Join(labels, "/"), "=", m.Gauge.GetValue()))
		}
		series[f.GetName()] = strings.Join(values, " ")
	}
	return series
}

func TestUnknownValuesHaveNoSeries(t *testing.T) {
	if diff := cmp.Diff(map[string]string{
		"karst_mirror_state":                "down/FAILED=1 live/MIRRORING=1 moved/STOPPED=1",
		"karst_mirror_caught_up":            "down=0 live=0",
		"karst_mirror_source_up":            "down=0 live=1",
		"karst_mirror_bytes_per_second":     "down=0 live=100",
		"karst_mirror_left_seconds":         "live=0.5",
		"karst_mirror_lag_unknown_topics":   "down=1 live=0 moved=0",
		"karst_mirror_missing_rights":       "down=0 live=2",
		"karst_mirror_uncopied_topics":      "down=1 live=0",
		"karst_mirror_lag_records":          "live/b=9",
		"karst_mirror_lag_seconds":          "live/b=1.5",
		"karst_mirror_failed_partitions":    "down/a=1 live/b=0",
		"karst_mirror_missed_records":       "down/a=4 live/b=0",
		"karst_mirror_pending_settings":     "down/a=1 live/b=0",
		"karst_mirror_pending_trim_records": "down/a=6 live/b=0",
		"karst_mirror_late_records":         "moved/c=3",
	}, scrape(t)); diff != "" {
		t.Error(diff)
	}
}

func TestAlertRulesUseOnlyExistingMetrics(t *testing.T) {
	rules, err := os.ReadFile("../../../cmd/kctl/internal/metricscmd/rules.yaml")
	if err != nil {
		t.Fatal(err)
	}
	series := scrape(t)
	used := regexp.MustCompile(`karst_mirror_\w+`).FindAllString(string(rules), -1)
	if len(used) == 0 {
		t.Error("no alert is about mirrors")
	}
	for _, name := range used {
		if series[name] == "" {
			t.Errorf("an alert uses %s, which does not exist", name)
		}
	}
}

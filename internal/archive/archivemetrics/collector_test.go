package archivemetrics

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func controller() kctlmsg.ArchiveStatus {
	return kctlmsg.ArchiveStatus{
		Store: "s3://b/p",
		Topics: []kctlmsg.ArchivedTopic{
			{Name: "a", ArchivedBytes: 9, LedPartitions: 1, LocalBytes: 5, LagBytes: 2, LagMs: 1500},
			{Name: "elsewhere", ArchivedBytes: 8},
			{Name: "unknown", LedPartitions: 1, LocalBytes: -1, LagBytes: -1, LagMs: -1, Error: "403"},
		},
		Backups: &kctlmsg.BackupStatus{CheckedMs: 1, LostPartitions: 4, Enabled: true, IntervalMs: 2000, LastGoodMs: 7000},
		Restore: &kctlmsg.RestoreStatus{State: kctlmsg.RestoreRunning, LeftBytes: 3},
	}
}

func scrape(t *testing.T, a kctlmsg.ArchiveStatus) map[string]string {
	registry := prometheus.NewRegistry()
	registry.MustRegister(Collector(func() kctlmsg.ArchiveStatus { return a }))
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	series := map[string]string{}
	for _, f := range families {
		var values []string
		for _, m := range f.Metric {
			for _, l := range m.Label {
				values = append(values, l.GetValue())
			}
			values = append(values, fmt.Sprint(m.Gauge.GetValue()))
		}
		series[f.GetName()] = strings.Join(values, " ")
	}
	return series
}

func TestUnknownValuesHaveNoSeries(t *testing.T) {
	a := controller()
	if diff := cmp.Diff(map[string]string{
		"karst_archive_halted":                     "0",
		"karst_archive_bytes":                      "a 9 elsewhere 8 unknown 0",
		"karst_archive_local_bytes":                "a 5",
		"karst_archive_lag_bytes":                  "a 2",
		"karst_archive_lag_seconds":                "a 1.5",
		"karst_archive_failing":                    "a 0 unknown 1",
		"karst_archive_check_failing":              "0",
		"karst_archive_lost_partitions":            "4",
		"karst_backup_damaged":                     "0",
		"karst_backup_failing":                     "0",
		"karst_backup_sweep_failing":               "0",
		"karst_backup_interval_seconds":            "2",
		"karst_backup_last_good_timestamp_seconds": "7",
		"karst_restore_failed":                     "0",
		"karst_restore_left_bytes":                 "3",
	}, scrape(t, a)); diff != "" {
		t.Error(diff)
	}
	a.Backups.LastGoodMs = -1
	if value, ok := scrape(t, a)["karst_backup_last_good_timestamp_seconds"]; ok {
		t.Errorf("an unknown time is %s", value)
	}
	a.Backups.CheckedMs = 0
	if value, ok := scrape(t, a)["karst_archive_lost_partitions"]; ok {
		t.Errorf("an unknown count is %s", value)
	}
	a.Backups = nil
	if value, ok := scrape(t, a)["karst_archive_bytes"]; ok {
		t.Errorf("a sum over the brokers would count %s again", value)
	}
	if series := scrape(t, kctlmsg.ArchiveStatus{}); len(series) > 0 {
		t.Errorf("without a store: %v", series)
	}
}

func TestAlertRulesUseOnlyExportedMetrics(t *testing.T) {
	rules, err := os.ReadFile("../../../cmd/kctl/internal/metricscmd/rules.yaml")
	if err != nil {
		t.Fatal(err)
	}
	series := scrape(t, controller())
	used := regexp.MustCompile(`karst_(archive|backup|restore)_\w+`).FindAllString(string(rules), -1)
	if len(used) == 0 {
		t.Error("no alert is about the store")
	}
	for _, name := range used {
		if series[name] == "" && !strings.HasSuffix(name, "_total") { // counters are not this package's
			t.Errorf("an alert uses %s, which does not exist", name)
		}
	}
}

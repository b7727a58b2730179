package karsttest_test

import (
	"context"
	"flag"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/archive/archivemetrics"
	"github.com/karstlog/karst/internal/mirror/mirrormetrics"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

var update = flag.Bool("update", false, "write docs/metrics.md")

const docsFile = "../docs/metrics.md"

const docsIntro = `# Metrics

<!-- Made from the metrics' help texts and from karsttest/docs_test.go: go test ./karsttest -run Docs -update -->

This page lists the metrics that a broker exposes. [Monitoring](monitoring.md) explains how to
scrape them, and provides alerting rules and dashboards.

If a broker cannot determine a value, it omits the series. The metrics
` + "`karst_archive_*`, `karst_backup_*` and `karst_store_*`" + ` exist only if the cluster has an
[object store](glossary.md#object-store). Only the controller reports the gauges for backups,
restores, mirrors and [findings](glossary.md#finding). Brokers also expose the standard
` + "`go_*` and `process_*`" + ` metrics.

| name | type | labels | meaning |
|---|---|---|---|
`

// docs/metrics.md is generated from the metrics of a running cluster. Even with -update, the test
// fails if a metric is removed from the page or changes its type, because users' dashboards depend
// on both.
func TestDocsListEveryMetric(t *testing.T) {
	want := docs(allMetrics(t, append(runningCluster(t), rareStates(t))))
	got := string(certstest.Must(os.ReadFile(docsFile)))
	for _, row := range regexp.MustCompile("(?m)^\\| `karst_\\w+` \\| \\w+ \\|").FindAllString(got, -1) {
		if !strings.Contains(want, row) {
			t.Errorf("a metric must keep its name and type, but this one is gone: %s", row)
		}
	}
	checkHelpTextsAreIn(t, want)
	if *update && !t.Failed() {
		if err := os.WriteFile(docsFile, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if d := cmp.Diff(want, got); d != "" {
		t.Errorf("run: go test ./karsttest -run Docs -update (-code +file)\n%s", d)
	}
}

type metric struct {
	kind, help string
	labels     []string
}

func docs(metrics map[string]metric) string {
	var b strings.Builder
	b.WriteString(docsIntro)
	for _, name := range slices.Sorted(maps.Keys(metrics)) {
		if !strings.HasPrefix(name, "karst_") {
			continue
		}
		m := metrics[name]
		var labels []string
		for _, label := range slices.Sorted(slices.Values(m.labels)) {
			labels = append(labels, "`"+label+"`")
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", name, m.kind, strings.Join(labels, ", "), m.help)
	}
	return b.String()
}

// runningCluster returns the registries of two brokers with an object store and a group. Either of
// them may be the controller or the group's coordinator.
func runningCluster(t *testing.T) (registries []*prometheus.Registry) {
	c := karsttest.StartCluster(t, 2, karsttest.OnDisk(t.TempDir()), karsttest.Topic("t", 2),
		karsttest.Setting("karst.store", "file://"+t.TempDir()),
		karsttest.Setting("offsets.topic.num.partitions", "1"))
	cl := client(t, c.Broker(1))
	defer cl.Close()
	var offsets, beyond kadm.Offsets
	beyond.AddOffset("t", 0, 5, -1) // causes a finding
	offsets.AddOffset("t", 0, 0, -1)
	testkit.Eventually(t, "a group commits an offset", func() bool {
		return kadm.NewClient(cl).CommitAllOffsets(t.Context(), "g", offsets) == nil &&
			kadm.NewClient(cl).CommitAllOffsets(t.Context(), "h", beyond) == nil
	})
	for id := 1; id <= 2; id++ {
		registries = append(registries, c.Broker(id).Broker().Metrics().(*prometheus.Registry))
	}
	return registries
}

// rareStates returns a registry with the gauges that have series only with TLS, during a restore,
// after a mirror's cut-over and so on. A cluster would take long to reach all those states.
func rareStates(t *testing.T) *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(archivemetrics.Collector(func() kctlmsg.ArchiveStatus {
		return kctlmsg.ArchiveStatus{
			Store:   "s3://bucket",
			Topics:  []kctlmsg.ArchivedTopic{{Name: "t", LedPartitions: 1}},
			Backups: &kctlmsg.BackupStatus{CheckedMs: 1, Enabled: true},
			Restore: &kctlmsg.RestoreStatus{State: kctlmsg.RestoreRunning},
		}
	}), mirrormetrics.Collector(func(context.Context) []kctlmsg.Mirror {
		return []kctlmsg.Mirror{{Name: "m", State: kctlmsg.MirrorStateMirroring, Topics: []kctlmsg.MirrorTopic{
			{Name: "copying", State: kctlmsg.MirrorStateMirroring}, {Name: "moved", State: kctlmsg.MirrorStateStopped},
		}}}
	}))
	pair := certstest.NewCA("ca").Issue("broker")
	watcher := certs.NewWatcher(slog.New(slog.DiscardHandler), r)
	if _, err := watcher.Open("SSL", certs.Config{KeyPEM: pair.KeyPEM + pair.CertPEM}); err != nil {
		t.Fatal(err)
	}
	return r
}

// allMetrics returns the metrics by name. A prometheus.Desc does not include the type, so each
// metric must also have a series. Counters are exempt: their names end in _total, and they may
// count rare failures.
func allMetrics(t *testing.T, registries []*prometheus.Registry) map[string]metric {
	all := map[string]metric{}
	for _, r := range registries {
		maps.Copy(all, described(t, r))
	}
	testkit.AwaitCostly(t, func() error {
		for _, r := range registries {
			families, err := r.Gather()
			if err != nil {
				return err
			}
			for _, f := range families {
				m := metric{kind: strings.ToLower(f.GetType().String()), help: f.GetHelp()}
				for _, label := range f.Metric[0].Label {
					m.labels = append(m.labels, label.GetName())
				}
				all[f.GetName()] = m
			}
		}
		for name, m := range all {
			if m.kind == "" && strings.HasPrefix(name, "karst_") {
				return fmt.Errorf("the type of %s is unknown: make this test give it a series", name)
			}
		}
		return nil
	})
	return all
}

// A prometheus.Desc shows its fields only as text.
var descText = regexp.MustCompile(`^Desc\{fqName: "(\w+)", help: (".*"), unit: .*, variableLabels: \{(.*)\}\}$`)

// described returns the metrics that are registered in r, whether or not they have series.
func described(t *testing.T, r *prometheus.Registry) map[string]metric {
	descs := make(chan *prometheus.Desc)
	go func() {
		defer close(descs)
		r.Describe(descs)
	}()
	all := map[string]metric{}
	for d := range descs {
		fields := descText.FindStringSubmatch(d.String())
		if fields == nil {
			t.Errorf("cannot read %s", d)
			continue
		}
		m := metric{help: certstest.Must(strconv.Unquote(fields[2]))}
		m.labels = strings.FieldsFunc(fields[3], func(r rune) bool { return r == ',' })
		if strings.HasSuffix(fields[1], "_total") {
			m.kind = "counter"
		}
		all[fields[1]] = m
	}
	return all
}

// checkHelpTextsAreIn finds metrics that this test does not reach, such as those of a feature that
// is off. In a file that declares metrics, a string that ends a sentence is taken for a help text.
func checkHelpTextsAreIn(t *testing.T, page string) {
	declares := regexp.MustCompile(`prometheus\.(NewDesc\(|\w+Opts\{)`)
	sentence := regexp.MustCompile(`"([^"\n]* [^"\n]*\.)"[,)}\n]`)
	skipped := []string{".git", "build", "test", "internal/clusterview/exporter"} // the last has the exporters' names
	tree := os.DirFS("..")
	err := fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains(skipped, name):
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		if declares.Match(text) {
			for _, help := range sentence.FindAllSubmatch(text, -1) {
				if !strings.Contains(page, string(help[1])+" |\n") {
					t.Errorf("%s: make this test reach the metric with the help text %q", name, help[1])
				}
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

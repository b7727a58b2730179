package upgrade

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// Scripts and dashboards written for the previous release depend on its names.
func TestReleasedNamesStillExist(t *testing.T) {
	testkit.SlowParallel(t)
	old, current := namesOf(t, proc.PreviousReleaseBinary(t)), namesOf(t, proc.Binary(t))
	page, err := os.ReadFile("../../../docs/findings.md") // generated from the current checks
	e2ekit.NoError(t, err)
	for _, m := range findingRow.FindAllStringSubmatch(string(page), -1) {
		current["finding "+m[1]] = true
	}
	for _, sample := range []string{
		"command topic create", "flag topic create --partitions", "flag topic create -p", "key cluster status uptime_ms",
		"setting topic retention.ms", "metric karst_quorum_leader gauge", "finding slow-sync",
	} {
		if !old[sample] {
			t.Errorf("the test does not find %q in the released binary", sample)
		}
	}
	delete(old, "setting broker karst.journal.min.partitions") // these removals are in the changelog
	delete(old, "metric karst_request_bytes counter")
	delete(old, "metric karst_internal_request_bytes counter")
	for name := range old {
		if !current[name] {
			t.Errorf("gone since the release: %s", name)
		}
	}
	t.Logf("%d names", len(old))
}

var (
	commandList = regexp.MustCompile(`(?s)\nCommands:\n(.*?)(\n\n|$)`)
	listedName  = regexp.MustCompile(`(?m)^  ([a-z][\w-]*)`)
	flagNames   = regexp.MustCompile(`(?m)^  (--?\w[\w.-]*(?:, --?\w[\w.-]*)*)`)
	firstWord   = regexp.MustCompile(`(?m)^(\w+)`)
	findingName = regexp.MustCompile(`(?m)^  ([a-z-]+): `)
	findingRow  = regexp.MustCompile("(?m)^\\| `([a-z-]+)` ")
	metricType  = regexp.MustCompile(`(?m)^# TYPE (karst_.*)`)
	wholeLine   = regexp.MustCompile(`(.+)`)
)

// namesOf collects a binary's commands, flags, JSON keys, settings, findings and metrics.
func namesOf(t *testing.T, binary string) map[string]bool {
	c := proc.NewClusterOf(t, 1, func(int) proc.Options {
		return proc.Options{Binary: binary, Settings: []string{"offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0"}}
	})
	b := c.Broker(1)
	b.SetFlags("--bootstrap")
	b.Start()
	defer b.Kill()
	home := t.TempDir()
	output := func(args ...string) string {
		cmd := exec.CommandContext(e2ekit.Within(t), binary, args...)
		cmd.Dir, cmd.Env = home, []string{"HOME=" + home, "COLUMNS=1000", "KCTL_BOOTSTRAP_SERVER=" + b.Addr}
		out, _ := cmd.Output() // a failure shows as missing names
		return string(out)
	}
	names := map[string]bool{}
	add := func(kind string, pattern *regexp.Regexp, text string) {
		for _, m := range pattern.FindAllStringSubmatch(text, -1) {
			for name := range strings.SplitSeq(m[1], ", ") {
				names[kind+" "+name] = true
			}
		}
	}
	var walk func(path ...string)
	walk = func(path ...string) {
		command, help := strings.Join(path, " "), output(append([]string{"help"}, path...)...)
		names["command "+command] = true
		add("flag "+command, flagNames, help)
		if strings.Contains(help, "or schema for") {
			add("key "+command, firstWord, output(append(slices.Clip(path), "-o", "schema")...))
		}
		list := commandList.FindString(help)
		if len(path) == 0 && list == "" { // it has headings, and lists Kafka's tools in a separate command
			list, _, _ = strings.Cut(help, "\nKafka's tools:")
			list += "\n  kafka-tools\n" + wholeLine.ReplaceAllString(output("kafka-tools"), "  $1")
		}
		for _, m := range listedName.FindAllStringSubmatch(list, -1) {
			walk(append(slices.Clip(path), m[1])...)
		}
	}
	walk()
	add("finding", findingName, output("help", "doctor")) // only up to 0.8.0; later releases have docs/findings.md
	add("setting", wholeLine, output("config", "explain", "-o", "go={{.scope}} {{.name}}"))
	add("metric", metricType, metricsAfterUse(t, c))
	return names
}

// metricsAfterUse is /metrics once topics, transactions and groups have series.
func metricsAfterUse(t *testing.T, c *proc.Cluster) string {
	b := c.Broker(1)
	c.MustKctl("topic", "create", "txn")
	e2ekit.AbortOneCommitOne(t, b.Addr, 0)
	c.MustKctl("consume", "txn", "-g", "g", "-s", "start", "-n", "1")
	var text string
	b.Await("measure the group", func() bool { // a scrape may get a measurement from before it
		text = metricsText(t, b)
		return strings.Contains(text, "karst_group_time_lag_seconds")
	})
	return text
}

func metricsText(t *testing.T, b *proc.Broker) string {
	r, err := http.Get("http://" + b.HTTP + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

package soak

import (
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// Alarms are doctor's warnings and critical findings, ERROR log lines, and the shipped Prometheus
// alerts. During a fault any alarm may be correct, so the checker has only three rules: a finding
// identifies each long fault (long_faults_test.go), no alarm remains after the faults have ended,
// and no alarm reports lost records.

const lossFinding = "records-lost"

// lossCounters are the metrics on which the alert KarstRecordsMayBeLost is based.
var lossCounters = []string{"karst_cluster_unclean_elections_total", "karst_replica_committed_truncations_total"}

// maxRuleWindow is the longest `for` duration or range of a shortened alerting rule.
const maxRuleWindow = 12 * time.Second

type interval struct{ from, to time.Time }

// monitor has the state for checking invariants 4 and 6 to 8.
type monitor struct {
	lossAlarmWindows  []interval // in which the main site may report lost records
	unfixableFindings []string   // already reported as violations, because they never resolve
	lastError         time.Time
	errorLine         string

	countersReadAt time.Time          // when the counters were last read
	counters       map[string]float64 // by process and metric
	backups        map[string]bool    // those in the store after the last round
	baseline       map[string]float64 // the brokers' largest metric values after the setup

	canary          *app
	canaryWrites    [probePartitions]time.Time // its last writes; guarded by the model's lock
	stallClockStart time.Time                  // when the last exemption for a stall ended

	redeployedApp      *app
	unsettledStep      string // the last step, until its round has settled
	rejectionsBegan    time.Time
	stopRejectedClient func() // nil unless the guest's writes are being rejected
}

// checkLossAlarm checks whether an alarm about lost records was allowed in the interval in which it
// was raised.
func (w *world) checkLossAlarm(s *site, raised interval, alarm string) {
	overlaps := func(i interval) bool { return raised.to.After(i.from) && raised.from.Before(i.to) }
	if s != w.main || !slices.ContainsFunc(w.lossAlarmWindows, overlaps) {
		w.reportViolations(invAlarms, s.name, "an alarm tells of lost records: "+alarm)
	}
}

// checkBrokerLogs checks the new lines of the brokers' logs for panics, errors and loss alarms.
func (w *world) checkBrokerLogs() {
	for _, b := range w.brokers() {
		text := b.Log()
		text = text[:strings.LastIndexByte(text, '\n')+1]
		for line := range strings.Lines(text[b.logRead:]) {
			var entry struct {
				Time  time.Time
				Level string
			}
			if strings.HasPrefix(line, "panic:") || strings.HasPrefix(line, "fatal error:") {
				w.reportViolations(invRecovery, b.String(), line)
			}
			if json.Unmarshal([]byte(line), &entry) != nil || entry.Level != "ERROR" {
				continue
			}
			if entry.Time.After(w.lastError) {
				w.lastError, w.errorLine = entry.Time, fmt.Sprint(b, ": ", line)
			}
			if testkit.IsDataLossLogLine(line) {
				w.checkLossAlarm(b.site, interval{entry.Time, entry.Time}, line)
			}
		}
		b.logRead = len(text)
	}
}

// awaitNoAlarms waits until no alarm of any kind remains, while both sites and all applications are
// running.
func (w *world) awaitNoAlarms() {
	const silence = 10 * time.Second // without an ERROR line
	if !w.mirrored {
		w.recreateMirror()
		w.settle()
	}
	firing := w.startPrometheus()
	err := w.retryFor(2*recoveryTimeout, func() error {
		w.checkBrokerLogs()
		remains := errorUnless(time.Since(w.lastError) > silence, "errors are still logged: %s", w.errorLine)
		for _, alert := range firing() {
			if !w.expectsAlert(alert) {
				remains = fmt.Errorf("an alert keeps firing: %v", alert)
			}
		}
		if remains != nil {
			w.logDetail(remains.Error())
			w.makeHealthy(w.other) // a mirror may only now detect that it has missed a tombstone
			w.sleepFor(time.Second)
		}
		return remains
	})
	if err != nil {
		w.reportTimeout(invAlarms, "after healing", err)
	}
}

// ruleTimes finds the durations of alerting rules: how long they wait, and how far they look back.
var ruleTimes = regexp.MustCompile(`(for: |\[|:)(\d+[smhd])\b`)

// shortenAlertRules scales each minute in the rules down to two seconds.
func shortenAlertRules(rules string) string {
	rules = strings.ReplaceAll(rules, "* 3600", "* 120")
	return ruleTimes.ReplaceAllStringFunc(rules, func(found string) string {
		m := ruleTimes.FindStringSubmatch(found)
		d, _ := time.ParseDuration(strings.Replace(m[2], "1d", "24h", 1))
		least := 6 * time.Second
		if m[1] == ":" { // a subquery's step, of which its range needs several
			least = time.Second
		}
		return fmt.Sprintf("%s%.0fs", m[1], min(max(least, d/30), maxRuleWindow).Seconds())
	})
}

// startPrometheus evaluates the shipped alerts, if the variable PROMETHEUS or the PATH has the
// program. It waits until the rules' windows are full, and returns a function that lists the labels
// of the firing and pending alerts.
func (w *world) startPrometheus() (firing func() []map[string]string) {
	program := os.Getenv("PROMETHEUS")
	if program == "" {
		program, _ = exec.LookPath("prometheus")
	}
	if program == "" {
		w.skip("without Prometheus", "alerts")
		return func() []map[string]string { return nil }
	}
	in := func(name string) string { return filepath.Join(w.dir, name) }
	w.must(os.WriteFile(in("rules.yml"), []byte(shortenAlertRules(w.runKctl(nil, "metrics", "rules").out)), 0o600))
	config := "global: {scrape_interval: 3s, evaluation_interval: 3s}\nrule_files: [rules.yml]\nscrape_configs:\n"
	for _, s := range []*site{w.main, w.standby} {
		var targets []string
		for _, b := range s.brokers {
			targets = append(targets, strconv.Quote(strings.TrimPrefix(b.HTTP, "https://")))
		}
		config += fmt.Sprintf("- {job_name: %s, scheme: https, tls_config: {ca_file: %q},"+
			" static_configs: [{targets: [%s]}]}\n", s.name, w.certs(s)+"/ca.pem", strings.Join(targets, ", "))
	}
	w.must(os.WriteFile(in("prometheus.yml"), []byte(config), 0o600))
	address := proc.FreeAddrs(w.t)[0]
	cmd := exec.Command(program, "--config.file", in("prometheus.yml"), "--storage.tsdb.path", in("prometheus"),
		"--web.listen-address", address)
	cmd.Env = w.environment()
	w.must(cmd.Start())
	w.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	ask := func(query string) (series []map[string]string) {
		var resp struct {
			Data struct {
				Result []struct{ Metric map[string]string }
			}
		}
		w.must(w.retryFor(recoveryTimeout, func() error {
			return w.httpCall(w.t.Context(), "http://"+address+"/api/v1/query?query="+url.QueryEscape(query), nil, &resp)
		}))
		for _, r := range resp.Data.Result {
			series = append(series, r.Metric)
		}
		return series
	}
	w.retryUntil(invAlarms, func() error {
		w.sleepFor(time.Second)
		return errorUnless(len(ask("karst_ready")) == len(w.brokers()), "Prometheus cannot scrape all brokers")
	})
	w.sleepFor(maxRuleWindow)
	return func() (alerts []map[string]string) { return ask("ALERTS") }
}

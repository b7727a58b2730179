package main

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

func withConsole(opts ...karsttest.Option) []karsttest.Option {
	return withFastGroups(append(opts,
		karsttest.Setting("karst.http.addr", "127.0.0.1:0"), karsttest.Setting("karst.console", "true"))...)
}

// table returns the rows of a table of the console, or nothing if the page shows an error.
func (w harness) table(b *karsttest.Broker, path, name string) json.RawMessage {
	var page map[string]json.RawMessage
	_ = json.Unmarshal([]byte(w.get(b, path+"?format=json")), &page)
	return page[name]
}

// findingCounts counts findings, keyed by their series in the karst_findings metric.
type findingCounts map[string]float64

// hostDependentFindings matches the findings that depend on where and when the test runs.
var hostDependentFindings = regexp.MustCompile("listener-loopback|clock-skew|disk-filling")

func findingsInJSON(text []byte) findingCounts {
	var rows []struct{ ID, Severity string }
	_ = json.Unmarshal(text, &rows) // on error there are no rows, which fails the caller
	counts := findingCounts{}
	for _, f := range rows {
		if !hostDependentFindings.MatchString(f.ID) {
			counts[fmt.Sprintf("karst_findings{id=%q,severity=%q}", f.ID, f.Severity)]++
		}
	}
	return counts
}

func findingsInScrape(text string) findingCounts {
	counts := findingCounts{}
	all := regexp.MustCompile(`(?m)^karst_findings\{.*\}`).FindAllString(text, -1)
	for _, series := range slices.DeleteFunc(all, hostDependentFindings.MatchString) {
		counts[series] += sample(text, series)
	}
	return counts
}

func (c findingCounts) has(id string) bool { return strings.Contains(fmt.Sprint(c), `"`+id+`"`) }

func (w harness) doctorFindings() findingCounts {
	out, _, _ := execute(w.T, "", w.argv("doctor -o json")...)
	return findingsInJSON([]byte(out))
}

// awaitSameFindings waits until kctl doctor, the console and the combined metrics of all brokers
// report the same findings, one of which has the given id.
func (w harness) awaitSameFindings(id string, brokers ...*karsttest.Broker) {
	w.Helper()
	testkit.AwaitCostly(w.T, func() error {
		var scrapes string
		for _, b := range brokers {
			scrapes += w.get(b, "/metrics")
		}
		doctor, metrics := w.doctorFindings(), findingsInScrape(scrapes)
		console := findingsInJSON(w.table(brokers[0], "/doctor", "findings"))
		if overview := findingsInJSON(w.table(brokers[0], "/", "findings")); !maps.Equal(doctor, overview) {
			return fmt.Errorf("doctor: %v\noverview: %v", doctor, overview)
		}
		return testkit.ErrorUnless(doctor.has(id) && maps.Equal(doctor, console) && maps.Equal(doctor, metrics),
			"doctor: %v\nconsole: %v\nmetrics: %v", doctor, console, metrics)
	})
}

func TestFindingsInTheMetricsOfASecuredCluster(t *testing.T) {
	testkit.SlowParallel(t)
	set := karsttest.Setting
	c := karsttest.StartCluster(t, 3, withConsole(
		set("authorizer.class.name", "karst"), set("super.users", "User:root;User:ANONYMOUS"),
		set("mirror.metadata.refresh.interval.ms", "200"))...)
	root := harness{T: t, addr: c.Bootstrap()[0]}
	for _, user := range []string{"root", "scraper"} {
		root.expect("user create "+user+" --password-file "+root.file("pw"), 0)
	}
	root.expect("acl create --allow scraper --op describe --cluster", 0)
	root.expect("topic create single -r 1", 0)
	source := startSingleBroker(t, karsttest.Topic("t", 1), set("authorizer.class.name", "karst"),
		set("super.users", "User:ANONYMOUS"))
	source.expect("acl create --allow ann --op read --topic *", 0)
	root.awaitStatus("mirror create old --from "+source.addr, 0, "old")
	root.awaitOutput("acl list", "ann")
	root.expect("mirror alter old --topics t", 0)
	root.expect("acl create --deny Group:staff --op read --topic single", 0)
	ids := []string{"single-replica", "mirror-wide-acls", "group-acls-ignored"}
	missingID := func(found findingCounts) bool {
		return slices.ContainsFunc(ids, func(id string) bool { return !found.has(id) })
	}
	scrape := func(user string) findingCounts {
		var all strings.Builder
		for id := 1; id <= 3; id++ {
			resp, err := http.Get("http://" + user + c.Broker(id).Broker().HTTPAddr() + "/metrics")
			root.check(err)
			_, err = io.Copy(&all, resp.Body)
			root.check(err)
			root.check(resp.Body.Close())
		}
		return findingsInScrape(all.String())
	}
	testkit.AwaitCostly(t, func() error {
		doctor := root.doctorFindings()
		if missingID(doctor) {
			return fmt.Errorf("doctor finds only %v", doctor)
		}
		if metrics := scrape("root:pw@"); !maps.Equal(doctor, metrics) {
			return fmt.Errorf("doctor: %v\nmetrics: %v", doctor, metrics)
		}
		for user, sees := range map[string]int{"": 1, "root:wrong@": 1, "scraper:pw@": 2} {
			found := scrape(user)
			if slices.ContainsFunc(ids[sees:], found.has) {
				t.Fatalf("%q sees %v", user, found)
			} else if !found.has(ids[sees-1]) {
				return fmt.Errorf("%q sees only %v", user, found)
			}
		}
		return nil
	})
}

package login

import (
	"github.com/prometheus/client_golang/prometheus"
)

// FailureCount counts the failed logins since the start.
type FailureCount struct {
	Listener, Mechanism string
	Total               int64
}

// CountHTTPFailure counts a failed login on the HTTP port.
func (ls *Listeners) CountHTTPFailure(mechanism string) {
	ls.attempts.WithLabelValues("http", mechanism, "failed").Inc()
}

// FailureCounts reads the metric of logins.
func (ls *Listeners) FailureCounts() (all []FailureCount) {
	only := prometheus.NewRegistry()
	only.MustRegister(ls.attempts)
	families, _ := only.Gather() // one vector cannot be inconsistent
	for _, family := range families {
		for _, m := range family.GetMetric() {
			labels := map[string]string{}
			for _, l := range m.GetLabel() {
				labels[l.GetName()] = l.GetValue()
			}
			if labels["result"] == "failed" {
				all = append(all, FailureCount{labels["listener"], labels["mechanism"], int64(m.GetCounter().GetValue())})
			}
		}
	}
	return all
}

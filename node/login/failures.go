package login

import (
	"github.com/prometheus/client_golang/prometheus"
)

// Failures counts the failed logins since the start.
type Failures struct {
	Listener, Mechanism string
	Total               int64
}

// CountHTTPFailure counts a failed login on the HTTP port.
func (ls *Listeners) CountHTTPFailure(mechanism string) {
	ls.logins.WithLabelValues("http", mechanism, "failed").Inc()
}

// Failures reads the metric of logins.
func (ls *Listeners) Failures() (all []Failures) {
	only := prometheus.NewRegistry()
	only.MustRegister(ls.logins)
	families, _ := only.Gather() // one vector cannot be inconsistent
	for _, family := range families {
		for _, m := range family.GetMetric() {
			labels := map[string]string{}
			for _, l := range m.GetLabel() {
				labels[l.GetName()] = l.GetValue()
			}
			if labels["result"] == "failed" {
				all = append(all, Failures{labels["listener"], labels["mechanism"], int64(m.GetCounter().GetValue())})
			}
		}
	}
	return all
}

package readmodel

import (
	"cmp"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/readmodel/telemetry"
)

// maxClientText bounds the names that a client chooses.
const maxClientText = 256

func keyOf(c telemetry.Client) ClientKey {
	clip := func(s string) string { return s[:min(len(s), maxClientText)] }
	return ClientKey{clip(c.ID), clip(c.Software), clip(c.Version), c.Principal, c.Addr.Addr().String(), c.Listener}
}

type clients map[ClientKey]*Client

func (all clients) add(c Client) {
	sum := all[c.ClientKey]
	if sum == nil {
		sum = &Client{ClientKey: c.ClientKey, Connections: map[int32]int{}, APIs: map[string]int16{}}
		all[c.ClientKey] = sum
	}
	sum.Requests += c.Requests
	sum.ThrottledMs += c.ThrottledMs
	sum.Telemetry = append(sum.Telemetry, c.Telemetry...)
	for broker, n := range c.Connections {
		sum.Connections[broker] += n
	}
	for api, version := range c.APIs {
		if lowest, ok := sum.APIs[api]; !ok || version < lowest {
			sum.APIs[api] = version
		}
	}
}

func (all clients) sorted() []Client {
	list := make([]Client, 0, len(all))
	for _, c := range all {
		c.Telemetry = telemetry.Combine(c.Telemetry)
		list = append(list, *c)
	}
	slices.SortFunc(list, func(a, b Client) int {
		return cmp.Or(cmp.Compare(a.ClientID, b.ClientID), cmp.Compare(a.Host, b.Host), cmp.Compare(a.Principal, b.Principal),
			cmp.Compare(a.Software, b.Software), cmp.Compare(a.Version, b.Version), cmp.Compare(a.Listener, b.Listener))
	})
	return list
}

// joinClients merges the clients of all brokers' reports. A client instance may have pushed metrics
// to several brokers; only its newest push counts.
func joinClients(reports map[metadata.BrokerID]*report) []Client {
	all, newest := clients{}, map[uuid.UUID]telemetry.Push{}
	for _, r := range reports {
		for _, c := range r.Clients {
			all.add(c)
		}
		for _, p := range r.Telemetry {
			if p.At.After(newest[p.Instance].At) {
				newest[p.Instance] = p
			}
		}
	}
	for _, p := range newest {
		all.add(Client{ClientKey: keyOf(p.Client), Telemetry: p.Metrics})
	}
	return all.sorted()
}

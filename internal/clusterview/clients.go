package clusterview

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/clusterview/telemetry"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
)

const (
	// maxClientText limits the length of the strings that a client chooses, such as its client id.
	maxClientText = 256
	// clientListTTL is how long a list of clients stays in memory after it was built. It exceeds
	// maxRecent, so that a page which refreshes automatically does not wait for a new list.
	clientListTTL = 30 * time.Second
)

// ClientList lists the clients of all brokers. It is shared: do not modify it.
type ClientList struct {
	At         time.Time
	Clients    []Client // sorted by client id
	Unreported []int32  // the brokers whose clients are missing
}

// Clients returns a list that is a few seconds old at most. If a refresh is slow, it returns the
// previous list.
func (m *Service) Clients(ctx context.Context) (*ClientList, error) {
	return m.allClients.recentOrNext(ctx, largePageWait)
}

func (m *Service) listClients(ctx context.Context, since time.Time) (*ClientList, time.Time) {
	list := &ClientList{At: time.Now()}
	age := min(list.At.Sub(since), maxReportAge)
	reports, failed := m.fetchParts(ctx, m.o.Set.Image(), partQuery{clients: true, maxAge: age})
	list.Clients = joinClients(reports)
	for _, id := range slices.Sorted(maps.Keys(failed)) {
		list.Unreported = append(list.Unreported, int32(id))
	}
	return list, list.At.Add(-age)
}

// reportClients builds the part of this broker's report that has the clients.
func (m *Service) reportClients(context.Context, time.Time) (*report, time.Time) {
	now, all := time.Now(), clients{}
	m.o.Server().EachConn(func(u protocol.ConnUsage) {
		key := keyOf(telemetry.Client{
			ID: u.ClientID, Software: u.ClientName, Version: u.ClientVersion, Principal: u.Principal, Addr: u.Remote,
			Listener: u.Listener,
		})
		if all[key] == nil && len(all) >= maxClients {
			key = ClientKey{ClientID: "(other clients)", Listener: u.Listener}
		}
		all.add(Client{
			ClientKey: key, Connections: map[int32]int{int32(m.o.ID): 1}, Requests: u.Requests,
			ThrottledMs: u.Throttled.Milliseconds(), APIs: u.Versions,
		})
	})
	return &report{Clients: all.sorted(), Telemetry: m.o.Telemetry.LatestPushes(now)}, now
}

// ClientSoftware is the client library of the connections to a listener.
type ClientSoftware struct{ Listener, Name, Version string }

// ConnectionsBySoftware counts this broker's client connections. Clients choose the names, so any
// software beyond the first maxClients is counted without a name and version.
func (m *Service) ConnectionsBySoftware() map[ClientSoftware]Count {
	counts := map[ClientSoftware]Count{}
	for _, c := range m.o.Server().Conns() {
		key := ClientSoftware{c.Listener, c.ClientName, c.ClientVersion}
		if counts[key] == 0 && len(counts) >= maxClients {
			key = ClientSoftware{Listener: c.Listener}
		}
		counts[key]++
	}
	return counts
}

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
		c.Telemetry = telemetry.MergeByName(c.Telemetry)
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
	all, newest := clients{}, map[uuid.UUID]telemetry.PushedMetrics{}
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

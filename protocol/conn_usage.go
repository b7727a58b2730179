package protocol

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// usage records how a client uses its connection.
type usage struct {
	requests, throttled atomic.Int64
	produced, consumed  atomic.Int64 // record bytes since the last conn.flushUserBytes

	// The reading goroutine is the only writer, so it locks only to change something.
	mu       sync.Mutex
	clientID string
	versions [128]int8 // by API key: the last version plus one
}

func (u *usage) recordRequest(key, version int16, clientID string) {
	u.requests.Add(1)
	if int(key) < len(u.versions) && (u.versions[key] != int8(version+1) || u.clientID != clientID) {
		u.mu.Lock()
		u.versions[key], u.clientID = int8(version+1), clientID
		u.mu.Unlock()
	}
}

// ConnUsage describes an open connection.
type ConnUsage struct {
	*ConnInfo
	Principal, ClientID string
	Requests            int64
	Throttled           time.Duration
	Versions            map[string]int16 // by API name
}

// Conns lists the open connections. It is much cheaper than EachConn.
func (s *Server) Conns() []*ConnInfo {
	conns := s.connections()
	all := make([]*ConnInfo, len(conns))
	for i, c := range conns {
		all[i] = c.info.Load()
	}
	return all
}

// EachConn describes the open connections.
func (s *Server) EachConn(visit func(ConnUsage)) {
	for _, c := range s.connections() {
		c.usage.mu.Lock()
		clientID, versions := c.usage.clientID, c.usage.versions
		c.usage.mu.Unlock()
		u := ConnUsage{
			ConnInfo: c.info.Load(), Principal: c.identity.Load().Principal, ClientID: clientID, Versions: map[string]int16{},
			Requests: c.usage.requests.Load(), Throttled: time.Duration(c.usage.throttled.Load()),
		}
		for _, e := range s.table.sorted {
			if int(e.Key) < len(versions) && versions[e.Key] > 0 {
				u.Versions[e.name] = int16(versions[e.Key] - 1)
			}
		}
		visit(u)
	}
}

// Latencies returns the histograms of the APIs that have been used, in seconds, by API name.
func (s *Server) Latencies() map[string]*dto.Histogram {
	all := map[string]*dto.Histogram{}
	for _, e := range s.table.sorted {
		var m dto.Metric
		if e.metrics.seconds.(prometheus.Metric).Write(&m) == nil && m.GetHistogram().GetSampleCount() > 0 {
			all[e.name] = m.GetHistogram()
		}
	}
	return all
}

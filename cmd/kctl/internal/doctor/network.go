package doctor

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
)

func checkReachable(x *machine) (out []health.Finding) {
	for _, b := range x.brokers {
		addr := net.JoinHostPort(b.Host, fmt.Sprint(b.Port))
		d := net.Dialer{Timeout: 2 * time.Second}
		conn, err := d.DialContext(x.ctx, "tcp", addr)
		if err == nil {
			conn.Close()
			continue
		}
		out = append(out, health.Finding{
			Severity: health.Critical, Subject: health.BrokerSubject(b.Broker), Evidence: err.Error(),
			Fix: "if the broker runs, set its advertised.listeners to an address that clients can reach, and open the port",
		})
	}
	return out
}

func checkLoopback(x *machine) (out []health.Finding) {
	for _, b := range x.brokers {
		addrs, _ := net.DefaultResolver.LookupIPAddr(x.ctx, b.Host)
		local := len(addrs) > 0
		for _, a := range addrs {
			local = local && a.IP.IsLoopback()
		}
		if !local {
			continue
		}
		f := health.Finding{
			Severity: health.Info, Subject: health.BrokerSubject(b.Broker), Evidence: b.Host + " is reachable only from this machine",
			Fix: "clients on other machines need advertised.listeners with a name or address of the host",
		}
		if len(x.brokers) > 1 &&
			slices.ContainsFunc(x.brokers, func(o health.Listener) bool { return o.Host != b.Host && !isLoopbackName(o.Host) }) {
			f.Severity = health.Critical
		}
		out = append(out, f)
	}
	return out
}

func isLoopbackName(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// maxSkew is how far clocks may be apart.
const maxSkew = 500 * time.Millisecond

// checkSkew compares the local clock with the metadata leader's. A leader reports its current time as its last caught-up time.
func checkSkew(x *machine) (out []health.Finding) {
	if f, ok := unsynchronised(); ok && x.dir != "" {
		out = append(out, f)
	}
	req := kmsg.NewPtrDescribeQuorumRequest()
	t := kmsg.NewDescribeQuorumRequestTopic()
	t.Topic = metadata.QuorumTopic
	t.Partitions = append(t.Partitions, kmsg.NewDescribeQuorumRequestTopicPartition())
	req.Topics = append(req.Topics, t)
	before := x.l.Session.Now()
	ctx, cancel := context.WithTimeout(x.ctx, ops.ResponseTimeout)
	defer cancel()
	resp, err := req.RequestWith(ctx, x.l.Kafka)
	after := x.l.Session.Now()
	if err != nil {
		return out
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			for _, v := range p.CurrentVoters {
				if v.ReplicaID != p.LeaderID || v.LastCaughtUpTimestamp <= 0 {
					continue
				}
				at := time.UnixMilli(v.LastCaughtUpTimestamp)
				skew := max(before.Sub(at), at.Sub(after)) // how far it lies outside of the request's time
				if skew > maxSkew {
					out = append(out, health.Finding{
						Severity: health.Warning, Subject: health.BrokerSubject(v.ReplicaID),
						Evidence: fmt.Sprintf("its clock differs by %s from this machine's", skew.Round(time.Millisecond)),
						Fix:      "run chrony or ntpd on all machines: retention and timestamps go by the wall clock",
					})
				}
			}
		}
	}
	return out
}

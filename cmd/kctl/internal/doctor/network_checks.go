package doctor

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
)

func checkReachable(x *localEnv) (out []health.Finding) {
	for _, b := range x.brokers {
		addr := net.JoinHostPort(b.Host, fmt.Sprint(b.Port))
		d := net.Dialer{Timeout: 2 * time.Second}
		conn, err := d.DialContext(x.ctx, "tcp", addr)
		if err == nil {
			conn.Close()
			continue
		}
		out = append(out, health.Finding{
			Severity: health.Critical, Subject: health.FindingSubjectForBroker(b.Broker), Evidence: operr.Text(err),
			Fix: "if the broker is running, set its advertised.listeners to an address that clients can reach, and " +
				"open the port in the firewall",
		})
	}
	return out
}

// checkLoopback finds brokers that are reachable only from this machine, based on the address that
// each broker has bound. It is not enough that a name resolves to a loopback address here: Debian
// writes "127.0.1.1 NAME" into /etc/hosts, and other machines resolve the same name differently.
func checkLoopback(x *localEnv) (out []health.Finding) {
	reachable := false // some broker is reachable from other machines
	var certain []int  // indexes into out of the confirmed findings
	for _, b := range x.brokers {
		bound, err := netip.ParseAddrPort(x.nodes[b.Broker].Bound) // Apache Kafka does not report this
		open := err == nil && !bound.Addr().IsLoopback()
		if !isLoopbackName(b.Host) && (open || !x.resolvesToLoopback(b.Host)) {
			reachable = true
			continue
		}
		f := health.Finding{
			Severity: health.Info, Subject: health.FindingSubjectForBroker(b.Broker),
			Evidence: b.Host + " is reachable only from this machine",
			Fix: fmt.Sprintf("to allow clients on other machines, set listeners to 0.0.0.0:%d, and set "+
				"advertised.listeners to the host's name or address", b.Port),
		}
		if open {
			f.Fix = "to allow clients on other machines, set advertised.listeners to the host's name or address"
		}
		if err == nil || isLoopbackName(b.Host) {
			certain = append(certain, len(out))
		} else {
			f.Evidence = b.Host + " may be unreachable from other machines: the name resolves to a loopback address " +
				"on this machine, and the broker does not report which address it listens on"
		}
		out = append(out, f)
	}
	for _, i := range certain {
		if reachable {
			out[i].Severity = health.Critical
		}
	}
	return out
}

func (x *localEnv) resolvesToLoopback(host string) bool {
	addrs, _ := x.lookup(x.ctx, "ip", host) // checkReachable reports a name that does not resolve
	return len(addrs) > 0 && !slices.ContainsFunc(addrs, func(a netip.Addr) bool { return !a.IsLoopback() })
}

func isLoopbackName(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// maxSkew is how far clocks may be apart.
const maxSkew = 500 * time.Millisecond

// checkClockSkew compares the local clock with that of the metadata log's leader. In
// DescribeQuorum, the leader reports its current time as its own last caught-up time.
func checkClockSkew(x *localEnv) (out []health.Finding) {
	if f, ok := unsynchronisedClockFinding(); ok && x.dir != "" {
		out = append(out, f)
	}
	if x.outage {
		return out
	}
	req := kmsg.NewPtrDescribeQuorumRequest()
	t := kmsg.NewDescribeQuorumRequestTopic()
	t.Topic = metadata.QuorumTopic
	t.Partitions = append(t.Partitions, kmsg.NewDescribeQuorumRequestTopicPartition())
	req.Topics = append(req.Topics, t)
	before := x.l.Session.Now()
	ctx, cancel := context.WithTimeout(x.ctx, ops.ResponseTimeout)
	defer cancel()
	resp, err := req.RequestWith(ctx, x.controller)
	after := x.l.Session.Now()
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return append(out, notChecked("the clocks", err)...)
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return append(out, notChecked("the clocks", err)...)
			}
			for _, v := range p.CurrentVoters {
				if v.ReplicaID != p.LeaderID || v.LastCaughtUpTimestamp <= 0 {
					continue
				}
				at := time.UnixMilli(v.LastCaughtUpTimestamp)
				skew := max(before.Sub(at), at.Sub(after)) // distance from the request's time span
				if skew > maxSkew {
					out = append(out, health.Finding{
						Severity: health.Warning, Subject: health.FindingSubjectForBroker(v.ReplicaID),
						Evidence: fmt.Sprintf("the broker's clock differs by %s from this machine's clock",
							skew.Round(time.Millisecond)),
						Fix: "run chrony or ntpd on all machines, because retention and record timestamps " +
							"depend on the system clock",
					})
				}
			}
		}
	}
	return out
}

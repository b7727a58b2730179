// Package doctor implements `kctl doctor`.
package doctor

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/clustercmd"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/protocol/private"
)

// finding is a current or imminent problem.
type finding struct {
	id       string
	severity string // critical, warning, info
	subject  string
	evidence string
	fix      string
}

func findingColumns() []output.Column[finding] {
	return []output.Column[finding]{
		{
			Key: "severity", Doc: "critical: data or service is at risk now; warning: it will be; info: worth knowing",
			Value: func(f finding) any { return f.severity },
		},
		{Key: "id", Head: "FINDING", Doc: "what kind of finding, the same in every release", Value: func(f finding) any { return f.id }},
		{Key: "subject", Doc: "what it is about", Value: func(f finding) any { return f.subject }},
		{Key: "evidence", Doc: "what was seen", Value: func(f finding) any { return f.evidence }},
		{Key: "fix", Doc: "what to do", Value: func(f finding) any { return f.fix }},
	}
}

// check is one diagnostic. Host checks must run on the broker's machine.
type check struct {
	id, doc string
	host    bool
	run     func(*examination) []finding
}

// checks returns all checks in the order in which they run.
func checks() []check {
	return []check{
		{"no-controller", "the metadata log has no leader", false, checkController},
		{"broker-down", "brokers that are dead, fenced or silent", false, checkBrokersDown},
		{"broker-draining", "brokers that are kept from leading and out of the ISR", false, checkDraining},
		{"dir-offline", "log directories that are not used after an I/O error", false, checkDirs(private.DirOffline)},
		{"dir-stalled", "log directories whose disk does not answer", false, checkDirs(private.DirStalled)},
		{"dir-full", "log directories that refuse writes for lack of space", false, checkDirs(private.DirFull)},
		{"metadata-stalled", "brokers that cannot write their metadata log", false, checkMetadataWrites},
		{"metadata-lag", "brokers that stay behind in the metadata log", false, checkMetadataLag},
		{"foreign-cluster", "a broker of another cluster answers at a join address", false, checkStrangers},
		{"cluster-level", "brokers that hold the cluster level back", false, checkLevel},
		{"listener-unusable", "an advertised host is empty, a wildcard or no host name", false, checkUsable},
		{"listener-unreachable", "an advertised address cannot be reached from here", false, checkReachable},
		{"listener-loopback", "an advertised address is this machine only", false, checkLoopback},
		{"clock-skew", "the clocks of brokers and of this machine differ by more than 500 ms", false, checkSkew},
		{"disk-filling", "a log directory is nearly full, and when it will be", false, checkDiskSpace},
		{"disk-size-unknown", "a file system does not report its size", false, checkDiskSize},
		{"log-damaged", "replicas whose bytes are not those that were written", false, checkDamaged},
		{"log-unopened", "replicas whose logs cannot be opened", false, checkUnopened},
		{"replicas-differ", "replicas with other records than their leader", false, checkDiffers},
		{"replica-ahead", "in-sync replicas with committed records that their leader lacks", false, checkAhead},
		{"retention-held", "logs that are not deleted or compacted although they should be, and why", false, checkHeld},
		{"leaderless", "partitions without a leader", false, checkLeaderless},
		{"under-min-isr", "partitions that refuse acks=all", false, checkMinISR},
		{"under-replicated", "replicas that stay out of sync", false, checkUnderReplicated},
		{"single-replica", "topics that one broken disk destroys", false, checkSingleReplica},
		{"too-few-brokers", "topics with more replicas than there are brokers", false, checkTooFewBrokers},
		{"no-slack", "topics where losing one broker stops writers", false, checkNoSlack},
		{"unclean-elections", "topics that may lose acknowledged records", false, checkUnclean},
		{"descriptor-limit", "few open files allowed", true, checkDescriptors},
		{"map-count", "few mappings allowed", true, checkMapCount},
		{"swap", "memory that may be swapped out", true, checkSwap},
		{"file-system", "a log directory on tmpfs, NFS, or with access times", true, checkFileSystem},
		{"slow-sync", "syncs that take long", true, checkSync},
	}
}

// examination caches the cluster state that all checks share.
type examination struct {
	ctx     context.Context
	l       *admin.Client
	dir     string // a data directory on this machine; "": none was named
	brokers []kmsg.MetadataResponseBroker
	topics  []kmsg.MetadataResponseTopic
	configs map[string]map[string]string // by topic
	cluster clustercmd.Snapshot          // empty for Apache Kafka
	second  *examination                 // see recheck

	asked     bool // for the logs
	logIssues []private.Logs
}

func Command(s *ui.Session) *cli.Command {
	var list []string
	for _, c := range checks() {
		list = append(list, "  "+c.id+": "+c.doc)
	}
	return &cli.Command{
		Name:  "doctor",
		Usage: "find out what is wrong with a cluster or a host, and what to do",
		Description: cmdline.Describe("Exits with 10 when something is critical or a warning. With --data it also looks at this machine, as "+
			"the host of a broker.\n\nIt looks for:\n"+strings.Join(list, "\n"),
			"kctl doctor",
			"kctl doctor --data /var/lib/karst -o json",
			"kctl doctor --only leaderless,under-min-isr"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringFlag{Name: "data", Usage: "also check this machine, with the data directory `DIR`"},
			&cli.StringSliceFlag{Name: "only", Usage: "just these `FINDINGS`, separated by commas"},
		}, output.Flags(), admin.Flags()),
		Action: func(c *cli.Context) error {
			if p, err := output.NewPrinter(s, c); err != nil || p.Format != "table" || clustercmd.ReportWidth(s) == clustercmd.UnlimitedWidth {
				return output.Listing(s, findingColumns(), runDoctor)(c)
			}
			found, err := runDoctor(s, c)
			for _, f := range found {
				fmt.Fprintln(s.Out, f.paragraph(clustercmd.ReportWidth(s)))
			}
			return err
		},
	}
}

// paragraph formats a finding for a terminal.
func (f finding) paragraph(width int) string {
	return ui.Wrap(fmt.Sprintf("%-10s", f.severity), f.id+"  "+f.subject+"\n"+f.evidence, width) + "\n" +
		ui.Wrap("     FIX  ", f.fix, width) + "\n"
}

func runDoctor(s *ui.Session, c *cli.Context) ([]finding, error) {
	only := strings.FieldsFunc(strings.Join(c.StringSlice("only"), ","), func(r rune) bool { return r == ',' })
	slices.Sort(only)
	only = slices.Compact(only)
	chosen := slices.DeleteFunc(checks(), func(k check) bool {
		return len(only) > 0 && !slices.Contains(only, k.id) || k.host && c.String("data") == ""
	})
	if len(only) > 0 && len(chosen) < len(only) {
		return nil, exit.Usagef("--only: %s: no such finding, or one of the host without --data", strings.Join(only, ","))
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	x, err := examine(ctx, l, c.String("data"))
	if err != nil {
		return nil, err
	}
	var found []finding
	bad := 0
	for _, k := range chosen {
		for _, f := range k.run(x) {
			f.id = k.id
			if f.severity != "info" {
				bad++
			}
			found = append(found, f)
		}
	}
	order := []string{"critical", "warning", "info"}
	slices.SortStableFunc(found, func(a, b finding) int {
		return cmp.Compare(slices.Index(order, a.severity), slices.Index(order, b.severity))
	})
	if bad == 0 && ctx.Err() != nil {
		return found, &exit.Error{
			Status: exit.Timeout, Text: "not all checks could be completed", Err: ctx.Err(), Advice: "give a longer --timeout",
		}
	}
	if bad == 0 {
		s.Say("%d checks, nothing to do", len(chosen))
		return found, nil
	}
	return found, &exit.Error{Status: exit.Unhealthy, Text: fmt.Sprintf("%d checks, %d findings", len(chosen), bad), Advice: "see FIX of each"}
}

func examine(ctx context.Context, l *admin.Client, dir string) (*examination, error) {
	x := &examination{ctx: ctx, l: l, dir: dir, configs: map[string]map[string]string{}}
	if sn, err := clustercmd.TakeSnapshot(ctx, l); err == nil { // only Karst answers
		x.cluster = sn
	} else if exit.IsDenied(err) {
		return nil, err // otherwise most checks would pass without having looked
	}
	resp, err := l.Metadata(ctx, nil)
	if err != nil {
		return nil, err
	}
	x.brokers, x.topics = resp.Brokers, resp.Topics
	slices.SortFunc(x.brokers, func(a, b kmsg.MetadataResponseBroker) int { return cmp.Compare(a.NodeID, b.NodeID) })
	slices.SortFunc(x.topics, func(a, b kmsg.MetadataResponseTopic) int {
		return strings.Compare(output.OrEmpty(a.Topic), output.OrEmpty(b.Topic))
	})
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, t := range x.topics {
		req.Resources = append(req.Resources,
			admin.Resource{Kind: kmsg.ConfigResourceTypeTopic, Name: *t.Topic}.Describe([]string{
				"min.insync.replicas", "unclean.leader.election.enable", "cleanup.policy",
			}).Resources...)
	}
	if len(req.Resources) == 0 {
		return x, nil
	}
	described, err := req.RequestWith(ctx, l.Kafka)
	if err != nil {
		return x, nil // without the right to see settings, checks of settings find nothing
	}
	for _, r := range described.Resources {
		x.configs[r.ResourceName] = map[string]string{}
		for _, c := range r.Configs {
			x.configs[r.ResourceName][c.Name] = output.OrEmpty(c.Value)
		}
	}
	return x, nil
}

// minISR is the configured value and not metadata.MinISR: a topic with fewer replicas than it asks for is a finding too.
func (x *examination) minISR(topic string) int {
	n, _ := strconv.Atoi(x.configs[topic]["min.insync.replicas"])
	return n
}

var hostName = regexp.MustCompile(`^[\pL\pN_.-]+$`)

// usableHost is false also for what Go would dial as this machine, so that kctl works while other clients fail.
func usableHost(host string) bool {
	if ip, err := netip.ParseAddr(host); err == nil {
		return !ip.IsUnspecified()
	}
	return hostName.MatchString(host)
}

func checkUsable(x *examination) (out []finding) {
	for _, b := range x.brokers {
		if !usableHost(b.Host) {
			out = append(out, finding{
				severity: "critical", subject: brokerSubject(b.NodeID),
				evidence: fmt.Sprintf("it advertises the host %q, to which clients cannot connect", b.Host),
				fix: fmt.Sprintf("restart it with --advertise HOST:%d (advertised.listeners), where HOST is a name or address that clients can reach",
					b.Port),
			})
		}
	}
	return out
}

func checkReachable(x *examination) (out []finding) {
	for _, b := range x.brokers {
		addr := net.JoinHostPort(b.Host, fmt.Sprint(b.Port))
		d := net.Dialer{Timeout: 2 * time.Second}
		conn, err := d.DialContext(x.ctx, "tcp", addr)
		if err == nil {
			conn.Close()
			continue
		}
		out = append(out, finding{
			severity: "critical", subject: brokerSubject(b.NodeID), evidence: err.Error(),
			fix: "set advertised.listeners of the broker to an address that its clients can reach, and open the port",
		})
	}
	return out
}

func checkLoopback(x *examination) (out []finding) {
	for _, b := range x.brokers {
		addrs, _ := net.DefaultResolver.LookupIPAddr(x.ctx, b.Host)
		local := len(addrs) > 0
		for _, a := range addrs {
			local = local && a.IP.IsLoopback()
		}
		if !local {
			continue
		}
		f := finding{
			severity: "info", subject: brokerSubject(b.NodeID), evidence: b.Host + " is reachable only from this machine",
			fix: "clients on other machines need advertised.listeners with a name or address of the host",
		}
		if len(x.brokers) > 1 &&
			slices.ContainsFunc(x.brokers, func(o kmsg.MetadataResponseBroker) bool { return o.Host != b.Host && !isLoopbackName(o.Host) }) {
			f.severity = "critical"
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
func checkSkew(x *examination) (out []finding) {
	if f, ok := unsynchronised(); ok && x.dir != "" {
		out = append(out, f)
	}
	req := kmsg.NewPtrDescribeQuorumRequest()
	t := kmsg.NewDescribeQuorumRequestTopic()
	t.Topic = metadata.QuorumTopic
	t.Partitions = append(t.Partitions, kmsg.NewDescribeQuorumRequestTopicPartition())
	req.Topics = append(req.Topics, t)
	before := x.l.Session.Now()
	ctx, cancel := context.WithTimeout(x.ctx, clustercmd.ResponseTimeout)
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
					out = append(out, finding{
						severity: "warning", subject: brokerSubject(v.ReplicaID),
						evidence: fmt.Sprintf("its clock differs by %s from this machine's", skew.Round(time.Millisecond)),
						fix:      "run chrony or ntpd on all machines: retention and timestamps go by the wall clock",
					})
				}
			}
		}
	}
	return out
}

// diskWarn and diskCritical are how full a directory may be.
const (
	diskWarn     = 0.85
	diskCritical = 0.95
)

func checkDiskSpace(x *examination) (out []finding) {
	first := x.dirSpaces()
	if !slices.ContainsFunc(first, func(d dirSpace) bool { return d.used() > diskWarn/2 }) {
		return nil
	}
	began := time.Now()
	if !tick.Sleep(x.ctx.Done(), time.Second) {
		return nil
	}
	second := x.dirSpaces()
	return judgeDisks(first, second, time.Since(began))
}

// judgeDisks compares two samples of log directory usage.
func judgeDisks(first, second []dirSpace, between time.Duration) (out []finding) {
	for _, d := range second {
		i := slices.IndexFunc(first, func(o dirSpace) bool { return o.broker == d.broker && o.dir == d.dir })
		if i < 0 {
			continue
		}
		evidence := fmt.Sprintf("%.0f%% of %s used", 100*d.used(), units.FormatSize(d.total))
		perSecond := float64(first[i].usable-d.usable) / between.Seconds()
		eta := time.Duration(0)
		if perSecond > 0 {
			eta = time.Duration(float64(d.usable) / perSecond * float64(time.Second))
			evidence += fmt.Sprintf(", full in %s at the rate of the last second", units.ShortDuration(eta))
		}
		f := finding{severity: "warning", subject: fmt.Sprintf("broker %d %s", d.broker, d.dir), evidence: evidence, fix: clustercmd.FreeSpaceFix}
		switch {
		case d.used() > diskCritical:
			f.severity = "critical"
		case d.used() > diskWarn, eta > 0 && eta < 12*time.Hour && d.used() > diskWarn/2:
		default:
			continue
		}
		out = append(out, f)
	}
	return out
}

// dirSpace is the space of a log directory.
type dirSpace struct {
	broker        int32
	dir           string
	total, usable int64
}

func (d dirSpace) used() float64 {
	if d.total <= 0 {
		return 0
	}
	return 1 - float64(d.usable)/float64(d.total)
}

// dirSpaces leaves out brokers that do not answer, so that one of them cannot hide the disks of the others.
func (x *examination) dirSpaces() (out []dirSpace) {
	for _, id := range x.responsive() {
		req := kmsg.NewPtrDescribeLogDirsRequest()
		req.Topics = []kmsg.DescribeLogDirsRequestTopic{}
		resp, err := x.l.Kafka.Broker(int(id)).RetriableRequest(x.ctx, req)
		if err != nil {
			continue
		}
		for _, d := range resp.(*kmsg.DescribeLogDirsResponse).Dirs {
			out = append(out, dirSpace{id, d.Dir, d.TotalBytes, d.UsableBytes})
		}
	}
	return out
}

package ops

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// GatherHealthSnapshot builds the snapshot that the given health checks need, starting from the
// result of SurveyCluster. The parameter cluster is empty for Apache Kafka.
func (c Client) GatherHealthSnapshot(ctx context.Context, cluster health.Cluster, checks []health.Check) (*health.Snapshot, error) {
	if cluster.Source != "" && cluster.CountBrokersInState("no answer") > 0 { // the client might wait for that broker
		near, err := c.Derive(kgo.SeedBrokers(cluster.Source))
		if err != nil {
			return nil, err
		}
		defer near.Close()
		c.Kafka = near
	}
	var needs health.SnapshotParts
	for _, k := range checks {
		needs |= k.Needs
	}
	s := &health.Snapshot{Cluster: cluster, Taken: time.Now(), Growth: needs&health.SnapshotDisks != 0}
	if needs&^(health.SnapshotMirrors|health.SnapshotArchive|health.SnapshotBalance|health.SnapshotGroups) != 0 {
		if err := c.gatherTopics(ctx, s); err != nil {
			return nil, err
		}
	}
	marked := 0
	gather := func(part health.SnapshotParts, wanted bool, steps ...func(context.Context, *health.Snapshot)) {
		if needs&part == 0 {
			return
		}
		s.Gathered |= part
		for _, step := range steps {
			if wanted {
				step(ctx, s)
			}
		}
		for ; marked < len(s.Gaps); marked++ {
			s.Gaps[marked].Of = part
		}
	}
	isKarst := len(s.Nodes) > 0
	if needs&health.SnapshotTransactions != 0 { // leaders report them with their logs
		needs |= health.SnapshotLogs
	}
	if !isKarst {
		needs &^= health.SnapshotLogs | health.SnapshotGroups
	} else if s.Controller < 0 {
		needs &^= health.SnapshotGroups
	}
	gather(health.SnapshotTopics, true, c.gatherSettings, c.gatherReassignments)
	gather(health.SnapshotDisks, !isKarst, c.gatherDisks)
	gather(health.SnapshotLogs, true, c.gatherLogs)
	gather(health.SnapshotTransactions, true, c.gatherHanging)
	gather(health.SnapshotMirrors, cluster.Mirrors > 0, c.gatherMirrors)
	gather(health.SnapshotGroups, true, func(ctx context.Context, s *health.Snapshot) { gatherGroups(ctx, c, s) })
	gather(health.SnapshotArchive, true, c.gatherArchive)
	gather(health.SnapshotBalance, true, c.gatherBalance)
	gatherLargest(ctx, c, s, checks)
	return s, nil
}

func (c Client) gatherArchive(ctx context.Context, s *health.Snapshot) {
	reports, gaps := c.QueryClusterArchive(ctx, s.Cluster)
	s.Archive, s.Gaps = reports, append(s.Gaps, gaps...)
}

func (c Client) gatherBalance(ctx context.Context, s *health.Snapshot) {
	balance, gaps := ClusterBalanceStatus(ctx, c, s.Cluster)
	s.Balance, s.Gaps = balance, append(s.Gaps, gaps...)
}

// RunHealthChecks runs all of health.Checks, starting from the result of SurveyCluster.
func (c Client) RunHealthChecks(ctx context.Context, cluster health.Cluster) (health.Result, error) {
	checks := health.Checks()
	s, err := c.GatherHealthSnapshot(ctx, cluster, checks)
	if err != nil {
		return health.Result{}, err
	}
	c.GatherRecheckSnapshot(ctx, s, checks)
	return health.RunAllChecks(s), nil
}

// DataGapFromError describes what could not be gathered because a request failed.
func DataGapFromError(what string, err error) health.MissingInput {
	return health.MissingInput{
		What: what, Why: strings.ReplaceAll(operr.Text(err), "\n", "; "),
		Excused: operr.IsDenied(err) || operr.IsUnsupported(err),
	}
}

// topicFailures collects the errors of single topics, so that a thousand topics with the same error
// are reported as one health.MissingInput.
type topicFailures map[int16][]string // by error code

func (f topicFailures) gaps(what string) (gaps []health.MissingInput) {
	for _, code := range slices.Sorted(maps.Keys(f)) {
		gap := DataGapFromError(what+" of "+humanize.Count(len(f[code]), "topic"), operr.Wrap(f[code][0], kerr.ErrorForCode(code)))
		gap.Names = []health.Resource{{Type: acl.Topic, Name: f[code][0]}}
		gaps = append(gaps, gap)
	}
	return gaps
}

// add records a topic's error code. It ignores success, and a topic that has been deleted
// meanwhile.
func (f topicFailures) add(topic string, code int16) {
	if code != 0 && code != kerr.UnknownTopicOrPartition.Code {
		f[code] = append(f[code], topic)
	}
}

// GatherRecheckSnapshot gathers a second snapshot into s.Recheck if a check needs one to rule out a
// transient problem. That takes up to two seconds and another SurveyCluster. If it fails, the
// checks use the first snapshot, which gets a health.MissingInput.
func (c Client) GatherRecheckSnapshot(ctx context.Context, s *health.Snapshot, checks []health.Check) {
	delay := s.RecheckDelay(checks)
	if delay == 0 {
		return
	}
	var cluster health.Cluster
	var err error
	if !timeutil.Sleep(ctx.Done(), delay) {
		err = ctx.Err()
	} else if len(s.Nodes) > 0 {
		cluster, err = c.SurveyCluster(ctx)
	}
	if err == nil {
		s.Recheck, err = c.GatherHealthSnapshot(ctx, cluster, health.WithoutGroupChecks(checks))
	}
	if err != nil {
		s.Gaps = append(s.Gaps, DataGapFromError("what only a second look shows", err))
	}
}

// preferController returns a requestor for requests that any broker can handle. It prefers the
// controller if that has responded to the survey, and otherwise the broker with the newest cluster
// description. That broker's metadata matches the survey, and it is known not to hang.
func (c Client) preferController(s *health.Snapshot) kmsg.Requestor {
	for _, id := range []int32{s.Controller, s.RespondingBroker} {
		if _, ok := s.Nodes[id]; ok {
			return fallback{c.Kafka.Broker(int(id)), c.Kafka}
		}
	}
	return c.Kafka
}

type fallback struct{ first, second kmsg.Requestor }

// Request implements kmsg.Requestor.
func (f fallback) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if resp, err := f.first.Request(ctx, req); err == nil {
		return resp, nil
	}
	return f.second.Request(ctx, req)
}

func (c Client) gatherTopics(ctx context.Context, s *health.Snapshot) error {
	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, c.preferController(s))
	if err != nil {
		return err
	}
	for _, b := range resp.Brokers {
		s.Live = append(s.Live, health.Listener{Broker: b.NodeID, Host: b.Host, Port: b.Port})
	}
	failed := topicFailures{}
	for _, t := range resp.Topics {
		if t.Topic == nil {
			continue
		}
		if len(t.Partitions) == 0 { // otherwise the partitions show the problem
			failed.add(*t.Topic, t.ErrorCode)
		}
		topic := health.Topic{Name: *t.Topic, Internal: t.IsInternal}
		topic.Partitions = slices.Grow(topic.Partitions, len(t.Partitions))
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions,
				health.Partition{Index: p.Partition, Leader: p.Leader, Replicas: p.Replicas, ISR: p.ISR})
		}
		slices.SortFunc(topic.Partitions, func(a, b health.Partition) int { return cmp.Compare(a.Index, b.Index) })
		s.Topics = append(s.Topics, topic)
	}
	s.Gaps = append(s.Gaps, failed.gaps("partitions")...)
	slices.SortFunc(s.Live, func(a, b health.Listener) int { return cmp.Compare(a.Broker, b.Broker) })
	slices.SortFunc(s.Topics, func(a, b health.Topic) int { return cmp.Compare(a.Name, b.Name) })
	return nil
}

// topicIn returns the named topic of a snapshot, or nil.
func topicIn(s *health.Snapshot, name string) *health.Topic {
	byName := func(t health.Topic, name string) int { return cmp.Compare(t.Name, name) }
	i, ok := slices.BinarySearchFunc(s.Topics, name, byName)
	if !ok {
		return nil
	}
	return &s.Topics[i]
}

func (c Client) gatherSettings(ctx context.Context, s *health.Snapshot) {
	const minISR, unclean, policy = "min.insync.replicas", "unclean.leader.election.enable", "cleanup.policy"
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, t := range s.Topics {
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: t.Name, ConfigNames: []string{minISR, unclean, policy},
		})
	}
	if len(req.Resources) == 0 {
		return
	}
	resp, err := req.RequestWith(ctx, ChunkingRequestor(c.RequestorFor(c.preferController(s))))
	if err != nil {
		s.Gaps = append(s.Gaps, DataGapFromError("settings of topics", err))
		return
	}
	failed := topicFailures{}
	for _, r := range resp.Resources {
		failed.add(r.ResourceName, r.ErrorCode)
		t := topicIn(s, r.ResourceName)
		for _, setting := range r.Configs {
			switch {
			case t == nil || setting.Value == nil:
			case setting.Name == minISR:
				t.MinISR, _ = strconv.Atoi(*setting.Value)
				t.MinISRIsDefault = setting.Source == kmsg.ConfigSourceDefaultConfig
			case setting.Name == unclean:
				t.Unclean, _ = strconv.ParseBool(*setting.Value)
			case setting.Name == policy:
				t.CleanupPolicy = *setting.Value
			}
		}
	}
	s.Gaps = append(s.Gaps, failed.gaps("settings")...)
}

// gatherReassignments marks the replicas that reassignments are adding or removing. If the request fails, no
// replica is marked, so added replicas count as out of sync.
func (c Client) gatherReassignments(ctx context.Context, s *health.Snapshot) {
	if len(s.Nodes) > 0 && s.Partitions.Reassigning == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, ResponseTimeout)
	defer cancel()
	resp, err := kmsg.NewPtrListPartitionReassignmentsRequest().RequestWith(ctx, c.preferController(s))
	if err == nil {
		err = operr.FromCode(resp.ErrorCode, resp.ErrorMessage)
	}
	if err != nil {
		s.Gaps = append(s.Gaps, DataGapFromError("running moves", err))
		return
	}
	for _, moved := range resp.Topics {
		t := topicIn(s, moved.Topic)
		for _, p := range moved.Partitions {
			if t != nil && p.Partition >= 0 && int(p.Partition) < len(t.Partitions) {
				moving := &t.Partitions[p.Partition]
				moving.Adding, moving.Removing = p.AddingReplicas, p.RemovingReplicas
			}
		}
	}
}

// queryEach queries brokers concurrently, so that one which does not respond cannot hide the
// responses of the others.
func queryEach[B, A any](ctx context.Context, ids []B, ask func(context.Context, B) (A, error)) ([]A, []error) {
	ctx, cancel := context.WithTimeout(ctx, ResponseTimeout)
	defer cancel()
	responses, errs := make([]A, len(ids)), make([]error, len(ids))
	var wg sync.WaitGroup
	for i, id := range ids {
		wg.Go(func() { responses[i], errs[i] = ask(ctx, id) })
	}
	wg.Wait()
	return responses, errs
}

// responsiveBrokers returns the live brokers, except for those that did not respond to the survey.
func responsiveBrokers(s *health.Snapshot) (ids []int32) {
	for _, l := range s.Live {
		if _, responded := s.Nodes[l.Broker]; responded || len(s.Nodes) == 0 {
			ids = append(ids, l.Broker)
		}
	}
	return ids
}

func (c Client) gatherDisks(ctx context.Context, s *health.Snapshot) {
	ids := responsiveBrokers(s)
	responses, errs := queryEach(ctx, ids, func(ctx context.Context, id int32) (*kmsg.DescribeLogDirsResponse, error) {
		req := kmsg.NewPtrDescribeLogDirsRequest()
		req.Topics = []kmsg.DescribeLogDirsRequestTopic{}
		resp, err := req.RequestWith(ctx, c.Kafka.Broker(int(id)))
		if err != nil {
			return nil, err
		}
		return resp, kerr.ErrorForCode(resp.ErrorCode)
	})
	for i, id := range ids {
		if errs[i] != nil {
			s.Gaps = append(s.Gaps, DataGapFromError("disks of "+health.FindingSubjectForBroker(id), errs[i]))
			continue
		}
		for _, d := range responses[i].Dirs {
			if err := kerr.ErrorForCode(d.ErrorCode); err != nil {
				s.Gaps = append(s.Gaps, DataGapFromError(d.Dir+" of "+health.FindingSubjectForBroker(id), err))
				continue
			}
			s.Disks = append(s.Disks, health.Disk{Broker: id, Path: d.Dir, Total: d.TotalBytes, Usable: d.UsableBytes})
		}
	}
}

func (c Client) gatherLogs(ctx context.Context, s *health.Snapshot) {
	ids := responsiveBrokers(s)
	responses, errs := queryEach(ctx, ids, func(ctx context.Context, id int32) (kctlmsg.DescribeLogsResponse, error) {
		logs, err := kctlmsg.DescribeLogs.Call(ctx, c.Kafka.Broker(int(id)), kctlmsg.EmptyRequest{})
		return logs, cmp.Or(err, logs.Err())
	})
	s.LogErrors = map[int32]string{}
	for i, id := range ids {
		if errs[i] != nil {
			s.LogErrors[id] = operr.Text(errs[i])
			continue
		}
		s.Logs = append(s.Logs, responses[i])
		if more := responses[i].More; more > 0 {
			s.Gaps = append(s.Gaps, health.MissingInput{
				What: "logs of " + health.FindingSubjectForBroker(id), Why: "the broker's report is truncated, and omits " +
					humanize.Count(more, "more problem"),
			})
		}
	}
}

func (c Client) gatherMirrors(ctx context.Context, s *health.Snapshot) {
	ctx, cancel := context.WithTimeout(ctx, 2*ResponseTimeout) // the broker waits for others
	defer cancel()
	status, err := kctlmsg.DescribeMirrors.Call(ctx, c.preferController(s), kctlmsg.DescribeMirrorsRequest{})
	if err = cmp.Or(err, status.Err()); err != nil {
		s.Gaps = append(s.Gaps, DataGapFromError("mirrors", err))
	}
	for _, id := range status.Unreachable {
		if _, alive := s.Nodes[id]; alive { // the others are reported as down
			s.Gaps = append(s.Gaps, health.MissingInput{What: "mirrors on " + health.FindingSubjectForBroker(id), Why: "the broker has " +
				"not reported its mirror status"})
		}
	}
	s.MirrorStatus = status.Mirrors
}

func gatherGroups(ctx context.Context, c Client, s *health.Snapshot) {
	ctx, cancel := context.WithTimeout(ctx, 2*ResponseTimeout) // the broker waits for others
	defer cancel()
	q := kctlmsg.GroupLagsRequest{Progress: true, ProblemsOnly: true}
	lags, err := kctlmsg.GroupLags.Call(ctx, c.preferController(s), q)
	if lags.Partial && timeutil.Sleep(ctx.Done(), health.LagGracePeriod) { // a briefly loading coordinator is not a finding
		lags, err = kctlmsg.GroupLags.Call(ctx, c.preferController(s), q)
	}
	s.Groups, s.UnsureGroups = lags.Progress, lags.Unsure
	s.GroupsLeftOut, s.LiveGroupsLeftOut = lags.LeftOut, lags.LiveLeftOut
	switch {
	case err != nil:
		s.Gaps = append(s.Gaps, DataGapFromError("groups", err))
	case lags.Partial:
		s.Gaps = append(s.Gaps, health.MissingInput{
			What: "some groups", Why: "their group coordinator is loading or did not respond",
		})
	}
}

package kafkatools

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cluster/placement"
	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/partitionops"
)

func reassignTool(*ui.Session) Tool {
	return Tool{
		name: "kafka-reassign-partitions", usage: "reassign partitions between brokers (Kafka-compatible)", errorPrefix: "Error",
		options: commonOptions(
			toolOption{"generate", switchOption, "propose a reassignment"},
			toolOption{"execute", switchOption, "start a reassignment"},
			toolOption{"verify", switchOption, "show the status of a reassignment"},
			toolOption{"cancel", switchOption, "cancel a reassignment"},
			toolOption{"list", switchOption, "list active reassignments"},
			toolOption{"reassignment-json-file", valueOption, "JSON `FILE` that describes the reassignment"},
			toolOption{"topics-to-move-json-file", valueOption, "`FILE`: {\"topics\":[{\"topic\":\"t\"}],\"version\":1}"},
			toolOption{"broker-list", valueOption, "target brokers as `ID,ID`"},
			toolOption{"additional", switchOption, "start the reassignment even if others are in progress"},
			toolOption{"preserve-throttles", switchOption, "do not remove the throttles set by --throttle"},
			toolOption{"disable-rack-aware", switchOption, "disable rack-aware replica assignment"},
			toolOption{"throttle", valueOption, "limit replication to `BYTES` per second per broker, until --verify " +
				"or --cancel removes the throttle"},
			toolOption{
				"replica-alter-log-dirs-throttle", valueOption,
				"limit moves between a broker's log directories to `BYTES` per second, until --verify or --cancel " +
					"removes the throttle",
			},
			toolOption{"disallow-replication-factor-change", switchOption, "reject changes to the replication factor"},
			toolOption{"timeout", valueOption, "timeout in `MILLISECONDS` for --execute to start moves between log " +
				"directories (default: 10000)"},
		),
		examples: []string{
			"kctl kafka-reassign-partitions --bootstrap-server localhost:9092 --reassignment-json-file move.json --execute",
			"kctl kafka-reassign-partitions --bootstrap-server localhost:9092 --list",
		},
		run: runReassign,
	}
}

func runReassign(a *toolCall) error {
	for _, option := range []string{"throttle", "replica-alter-log-dirs-throttle", "timeout"} { // before anything changes
		if _, err := a.int(option, 0); err != nil {
			return err
		}
	}
	brokers := a.value("broker-list")
	delete(a.values, "broker-list")
	l, ctx, closeClient, err := a.open()
	if err != nil {
		return err
	}
	defer closeClient()
	switch a.action {
	case "list":
		return listReassignments(ctx, a, l)
	case "generate":
		return generateReassignment(ctx, a, l, brokers)
	}
	var file partitionops.ReassignmentFile
	if err := ui.ReadJSONFile(a.s, a.value("reassignment-json-file"), &file); err != nil {
		return err
	}
	wanted := file.ToSpec()
	var rows []partitionops.PartitionRow
	if a.action == "execute" || len(wanted.Errors) > 0 { // --verify and --cancel accept topics and brokers that are gone
		if rows, err = partitionops.ValidateReassignmentSpec(ctx, l.OpsClient(), wanted); err != nil {
			return &exit.Error{Status: exit.Failed, Err: err}
		}
	}
	switch a.action {
	case "execute":
		return executeReassignment(ctx, a, l, wanted, rows)
	case "verify":
		return verifyReassignment(ctx, a, l, wanted)
	}
	return cancelReassignment(ctx, a, l, wanted)
}

func listReassignments(ctx context.Context, a *toolCall, l *admin.Client) error {
	running, err := partitionops.ListReassignments(ctx, l.OpsClient())
	if err != nil {
		return err
	}
	if len(running) == 0 {
		a.print("No partition reassignments found.")
		return nil
	}
	a.print("Current partition reassignments:")
	for _, tp := range ops.SortedPartitions(running) {
		r := running[tp]
		text := fmt.Sprintf("%s-%d: replicas: %s.", tp.Topic, tp.Partition, output.JoinInts(r.Replicas))
		if len(r.AddingReplicas) > 0 {
			text += fmt.Sprintf(" adding: %s.", output.JoinInts(r.AddingReplicas))
		}
		if len(r.RemovingReplicas) > 0 {
			text += fmt.Sprintf(" removing: %s.", output.JoinInts(r.RemovingReplicas))
		}
		a.print("%s", text)
	}
	return nil
}

func generateReassignment(ctx context.Context, a *toolCall, l *admin.Client, list string) error {
	ids, err := admin.ParsePartitions(list)
	if err != nil || len(ids) == 0 {
		return exit.Usagef("Missing required option --broker-list")
	}
	var file struct {
		Version int `json:"version"`
		Topics  []struct {
			Topic string `json:"topic" required:"true"`
		} `json:"topics" required:"true"`
	}
	if err := ui.ReadJSONFile(a.s, a.value("topics-to-move-json-file"), &file); err != nil {
		return err
	}
	if len(file.Topics) == 0 {
		return exit.Usagef("--topics-to-move-json-file contains no topics")
	}
	only := map[string][]int32{}
	for _, t := range file.Topics {
		only[t.Topic] = nil
	}
	rows, err := partitionops.PartitionRows(ctx, l.OpsClient(), slices.Sorted(maps.Keys(only)), true)
	if err != nil {
		return err
	}
	brokers, err := partitionops.LiveBrokers(ctx, l.OpsClient())
	if err != nil {
		return err
	}
	for _, id := range ids {
		if !slices.ContainsFunc(brokers, func(p placement.Broker) bool { return p.ID == id }) {
			return toolError("Unknown broker id %d", id)
		}
	}
	brokers = slices.DeleteFunc(brokers, func(p placement.Broker) bool { return !slices.Contains(ids, p.ID) })
	if a.has("disable-rack-aware") {
		for i := range brokers {
			brokers[i].Rack = ""
		}
	}
	current := describeReplicas(rows, partitionops.ReplicaDirs(ctx, l.OpsClient()))
	anew := placement.PlanRequest{Brokers: brokers, Goal: placement.GoalSpreadTopics} // like Kafka's tool, ignore the current placement
	for _, r := range rows {
		anew.Partitions = append(anew.Partitions,
			placement.Partition{Topic: r.Topic, Index: r.Partition, ReplicationFactor: len(r.TargetReplicas())})
	}
	plan, err := placement.NewPlan(anew)
	if e, ok := errors.AsType[*placement.TooFewBrokersError](err); ok {
		return fmt.Errorf("InvalidReplicationFactorException: Replication factor: %d larger than available brokers: %d",
			e.Replicas, len(brokers))
	}
	for i, m := range plan.Reassignments {
		rows[i] = partitionops.PartitionRow{TopicPartition: rows[i].TopicPartition, Replicas: m.To}
	}
	a.print("Current partition replica assignment")
	a.print("%s\n", current)
	a.print("Proposed partition reassignment configuration")
	a.print("%s", describeReplicas(rows, nil))
	return nil
}

// describeReplicas returns the partitions' replicas in the JSON format of Kafka's reassignment
// files. A replica that is not in dirs gets the log directory "any".
func describeReplicas(rows []partitionops.PartitionRow, dirs map[partitionops.PartitionReplica]partitionops.ReplicaDir,
) string {
	f := partitionops.ReassignmentFile{Version: 1, Partitions: []partitionops.ReassignmentFileEntry{}}
	for _, r := range rows {
		p := partitionops.ReassignmentFileEntry{Topic: r.Topic, Partition: r.Partition, Replicas: output.EmptyIfNil(r.OriginalReplicas())}
		for _, b := range p.Replicas {
			p.LogDirs = append(p.LogDirs,
				cmp.Or(dirs[partitionops.PartitionReplica{TopicPartition: r.TopicPartition, Broker: b}].Now, "any"))
		}
		f.Partitions = append(f.Partitions, p)
	}
	b, _ := json.Marshal(f) // cannot fail for strings and numbers
	return string(b)
}

func executeReassignment(ctx context.Context, a *toolCall, l *admin.Client, wanted partitionops.ReassignmentSpec,
	rows []partitionops.PartitionRow,
) error {
	running, err := partitionops.ListReassignments(ctx, l.OpsClient())
	if err != nil {
		return err
	}
	if len(running) > 0 && !a.has("additional") {
		return toolError("Cannot execute because there is an existing partition assignment.  Use --additional to override this and create a " +
			"new partition assignment in addition to the existing one.")
	}
	var reassignments []partitionops.PartitionReassignment
	var names []string
	for _, r := range rows {
		to := wanted.Replicas[r.TopicPartition]
		if a.has("disallow-replication-factor-change") && len(to) != len(r.TargetReplicas()) {
			return fmt.Errorf("the replication factor of %s-%d would change, but "+
				"--disallow-replication-factor-change is specified", r.Topic, r.Partition)
		}
		reassignments = append(reassignments, partitionops.PartitionReassignment{TopicPartition: r.TopicPartition, From: r.Replicas, To: to})
		names = append(names, fmt.Sprintf("%s-%d", r.Topic, r.Partition))
	}
	a.print("Current partition replica assignment\n\n%s\n\nSave this to use as the --reassignment-json-file option during rollback",
		describeReplicas(rows, partitionops.ReplicaDirs(ctx, l.OpsClient())))
	copies := partitionops.ReplicaTransfers{}
	for tp, r := range running {
		copies[tp] = partitionops.ReplicaTransfer{From: partitionops.ExcludeBrokers(r.Replicas, r.AddingReplicas), To: r.AddingReplicas}
	}
	copies.Add(reassignments...)
	if err := setThrottles(ctx, a, l, copies, wanted.Dirs); err != nil {
		return err
	}
	if err := partitionops.StartReassignments(ctx, l.OpsClient(), reassignments); err != nil {
		return err
	}
	a.print("Successfully started partition reassignment%s for %s", pluralSuffix(len(names)), strings.Join(names, ","))
	return startDirMoves(ctx, a, l, wanted.Dirs)
}

func verifyReassignment(ctx context.Context, a *toolCall, l *admin.Client, wanted partitionops.ReassignmentSpec) error {
	running, err := partitionops.ListReassignments(ctx, l.OpsClient())
	if err != nil {
		return err
	}
	rows, err := partitionops.PartitionRows(ctx, l.OpsClient(), nil, true)
	if err != nil {
		return err
	}
	have := map[ops.TopicPartition][]int32{}
	for _, r := range rows {
		have[r.TopicPartition] = r.Replicas
	}
	a.print("Status of partition reassignment:")
	for _, tp := range ops.SortedPartitions(wanted.Replicas) {
		_, moving := running[tp]
		switch {
		case moving:
			a.print("Reassignment of partition %s-%d is still in progress.", tp.Topic, tp.Partition)
		case have[tp] == nil:
			a.print("Reassignment of partition %s-%d is completed, but the partition does not exist.", tp.Topic, tp.Partition)
		case slices.Equal(have[tp], wanted.Replicas[tp]):
			a.print("Reassignment of partition %s-%d is completed.", tp.Topic, tp.Partition)
		default:
			a.print("There is no active reassignment of partition %s-%d, but replica set is %s rather than %s.", tp.Topic, tp.Partition,
				output.JoinInts(have[tp]), output.JoinInts(wanted.Replicas[tp]))
		}
	}
	if verifyDirMoves(ctx, a, l, wanted.Dirs) && len(running) == 0 { // other reassignments share the brokers' throttles
		a.print("")
		return clearThrottles(ctx, a, l, wanted.Replicas)
	}
	return nil
}

func pluralSuffix(n int) string {
	if n == 1 {
		return ""
	}
	return "s"
}

func cancelReassignment(ctx context.Context, a *toolCall, l *admin.Client, wanted partitionops.ReassignmentSpec) error {
	running, err := partitionops.ListReassignments(ctx, l.OpsClient())
	if err != nil {
		return err
	}
	var reassignments []partitionops.PartitionReassignment
	var names []string
	for _, tp := range ops.SortedPartitions(wanted.Replicas) {
		if r, ok := running[tp]; ok {
			reassignments = append(reassignments, partitionops.PartitionReassignment{
				TopicPartition: tp, From: partitionops.ExcludeBrokers(r.Replicas, r.AddingReplicas),
			})
			names = append(names, fmt.Sprintf("%s-%d", tp.Topic, tp.Partition))
		}
	}
	if len(reassignments) == 0 {
		a.print("None of the specified partition reassignments are active.")
	} else {
		if err := partitionops.CancelReassignments(ctx, l.OpsClient(), reassignments); err != nil {
			return err
		}
		a.print("Successfully cancelled partition reassignment%s for: %s", pluralSuffix(len(names)), strings.Join(names, ","))
	}
	if err := cancelDirs(ctx, a, l, wanted.Dirs); err != nil {
		return err
	}
	return clearThrottles(ctx, a, l, wanted.Replicas)
}

func leaderElectionTool(*ui.Session) Tool {
	return Tool{
		name: "kafka-leader-election", usage: "elect preferred or unclean leaders (Kafka-compatible)", errorPrefix: "Error",
		options: commonOptions(
			toolOption{"admin.config", valueOption, "client properties `FILE`"},
			toolOption{"election-type", valueOption, "`TYPE`: preferred or unclean"},
			toolOption{"topic", valueOption, "`TOPIC` of the partition"},
			toolOption{"partition", valueOption, "partition number `N`"},
			toolOption{"all-topic-partitions", switchOption, "all partitions"},
			toolOption{"path-to-json-file", valueOption, "`FILE`: {\"partitions\":[{\"topic\":\"t\",\"partition\":0}]}"},
		),
		examples: []string{
			"kctl kafka-leader-election --bootstrap-server localhost:9092 --election-type preferred --all-topic-partitions",
			"kctl kafka-leader-election --bootstrap-server localhost:9092 --election-type preferred --topic orders --partition 0",
		},
		run: runLeaderElection,
	}
}

func runLeaderElection(a *toolCall) error {
	how := kadm.ElectPreferredReplica
	kind := strings.ToUpper(a.value("election-type"))
	switch kind {
	case "PREFERRED":
	case "UNCLEAN":
		how = kadm.ElectLiveReplica
	default:
		return exit.Usagef("Missing required option(s): election-type, which is preferred or unclean")
	}
	set, err := a.partitionsToElect()
	if err != nil {
		return err
	}
	l, ctx, closeClient, err := a.open()
	if err != nil {
		return err
	}
	defer closeClient()
	results, err := partitionops.ElectLeaders(ctx, l.OpsClient(), how, set)
	if err != nil {
		return err
	}
	var done, needless []string
	failed := map[ops.TopicPartition]error{}
	for tp, err := range results {
		switch {
		case err == nil:
			done = append(done, tp.String())
		case errors.Is(err, kerr.ElectionNotNeeded):
			needless = append(needless, tp.String())
		default:
			failed[tp] = err
		}
	}
	slices.Sort(done)
	slices.Sort(needless)
	if len(done) > 0 {
		a.print("Successfully completed leader election (%s) for partitions %s", kind, strings.Join(done, ", "))
	}
	if len(needless) > 0 {
		a.print("Valid replica already elected for partitions %s", strings.Join(needless, ", "))
	}
	for _, tp := range ops.SortedPartitions(failed) {
		a.print("Error completing leader election (%s) for partition: %s-%d: %s", kind, tp.Topic, tp.Partition, kafkaText(failed[tp]))
	}
	if len(failed) > 0 {
		return fmt.Errorf("%d replica(s) could not be elected", len(failed))
	}
	return nil
}

// partitionsToElect returns the partitions whose leaders are to be elected. nil means all
// partitions.
func (a *toolCall) partitionsToElect() (kadm.TopicsSet, error) {
	set := kadm.TopicsSet{}
	_, err := a.exactlyOneOf("topic", "all-topic-partitions", "path-to-json-file")
	switch {
	case err != nil:
	case a.has("all-topic-partitions"):
		return nil, nil
	case a.has("path-to-json-file"):
		var file struct {
			Version    int `json:"version"`
			Partitions []struct {
				Topic     string `json:"topic" required:"true"`
				Partition int32  `json:"partition" required:"true"`
			} `json:"partitions" required:"true"`
		}
		if err := ui.ReadJSONFile(a.s, a.value("path-to-json-file"), &file); err != nil {
			return nil, err
		}
		if len(file.Partitions) == 0 { // an empty set would mean all partitions
			return nil, exit.Usagef("--path-to-json-file contains no partitions")
		}
		for _, p := range file.Partitions {
			set.Add(p.Topic, p.Partition)
		}
		return set, nil
	case a.value("topic") != "" && a.value("partition") != "":
		p, err := requiredNumber[int32](a, "partition")
		set.Add(a.value("topic"), p)
		return set, err
	}
	return nil, exit.Usagef("One and only one of the following options is required: topic, all-topic-partitions, path-to-json-file")
}

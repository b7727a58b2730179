package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

func reassignAlias(*session) alias {
	return alias{
		name: "kafka-reassign-partitions", usage: "as Kafka's tool: move partitions between brokers", failed: "Error",
		options: commonOptions(
			aliasOption{"generate", switchOption, "propose a reassignment"},
			aliasOption{"execute", switchOption, "start a reassignment"},
			aliasOption{"verify", switchOption, "say how far a reassignment is"},
			aliasOption{"cancel", switchOption, "stop a reassignment"},
			aliasOption{"list", switchOption, "list the reassignments that run"},
			aliasOption{"reassignment-json-file", valueOption, "`FILE` of the reassignment"},
			aliasOption{"topics-to-move-json-file", valueOption, "`FILE`: {\"topics\":[{\"topic\":\"t\"}],\"version\":1}"},
			aliasOption{"broker-list", valueOption, "`ID,ID` of brokers to move to"},
			aliasOption{"additional", switchOption, "while others run"},
			aliasOption{"preserve-throttles", switchOption, "leave --throttle's limits in force"},
			aliasOption{"disable-rack-aware", switchOption, "do not look at racks"},
			aliasOption{"throttle", valueOption, "`BYTES` a second that a broker copies at most, until --verify or --cancel takes the limit back"},
			aliasOption{"replica-alter-log-dirs-throttle", valueOption, "`BYTES` a second that a broker copies at most between its directories, until --verify or --cancel takes the limit back"},
			aliasOption{"disallow-replication-factor-change", switchOption, "refuse another number of replicas"},
			aliasOption{"timeout", valueOption, "`MILLISECONDS` that --execute tries to start moves between directories, default 10000"},
		),
		examples: []string{
			"kctl kafka-reassign-partitions --bootstrap-server localhost:9092 --reassignment-json-file move.json --execute",
			"kctl kafka-reassign-partitions --bootstrap-server localhost:9092 --list",
		},
		run: runReassign,
	}
}

func runReassign(a *aliasCall) error {
	action, err := a.only("generate", "execute", "verify", "cancel", "list")
	if err != nil {
		return err
	}
	for _, option := range []string{"throttle", "replica-alter-log-dirs-throttle", "timeout"} { // before anything changes
		if _, err := a.int(option, 0); err != nil {
			return err
		}
	}
	brokers := a.value("broker-list")
	delete(a.values, "broker-list")
	l, ctx, hangUp, err := a.open()
	if err != nil {
		return err
	}
	defer hangUp()
	switch action {
	case "list":
		return a.listReassignments(ctx, l)
	case "generate":
		return a.generateReassignment(ctx, l, brokers)
	}
	var file reassignmentFile
	if err := readJSONOption(a, "reassignment-json-file", &file); err != nil {
		return err
	}
	wanted := file.plan()
	var rows []partitionRow
	if action == "execute" || len(wanted.mistakes) > 0 { // --verify and --cancel accept topics and brokers that are gone
		if rows, err = l.checkPlan(ctx, wanted); err != nil {
			return &failure{status: exitFailed, err: err}
		}
	}
	switch action {
	case "execute":
		return a.executeReassignment(ctx, l, wanted, rows)
	case "verify":
		return a.verifyReassignment(ctx, l, wanted)
	}
	return a.cancelReassignment(ctx, l, wanted)
}

func (a *aliasCall) listReassignments(ctx context.Context, l *link) error {
	running, err := l.reassignments(ctx)
	if err != nil {
		return err
	}
	if len(running) == 0 {
		a.print("No partition reassignments found.")
		return nil
	}
	a.print("Current partition reassignments:")
	for _, tp := range sortedPlaces(running) {
		r := running[tp]
		text := fmt.Sprintf("%s-%d: replicas: %s.", tp.topic, tp.partition, joinInts(r.Replicas))
		if len(r.AddingReplicas) > 0 {
			text += fmt.Sprintf(" adding: %s.", joinInts(r.AddingReplicas))
		}
		if len(r.RemovingReplicas) > 0 {
			text += fmt.Sprintf(" removing: %s.", joinInts(r.RemovingReplicas))
		}
		a.print("%s", text)
	}
	return nil
}

func sortedPlaces[V any](m map[topicPartition]V) []topicPartition {
	var out []topicPartition
	for tp := range m {
		out = append(out, tp)
	}
	slices.SortFunc(out, topicPartition.compare)
	return out
}

func (a *aliasCall) generateReassignment(ctx context.Context, l *link, list string) error {
	ids, err := parsePartitions(list)
	if err != nil || len(ids) == 0 {
		return usage("Missing required option --broker-list")
	}
	var file struct {
		Version int `json:"version"`
		Topics  []struct {
			Topic string `json:"topic" required:"true"`
		} `json:"topics" required:"true"`
	}
	if err := readJSONOption(a, "topics-to-move-json-file", &file); err != nil {
		return err
	}
	if len(file.Topics) == 0 {
		return usage("--topics-to-move-json-file names no topic")
	}
	only := map[string][]int32{}
	for _, t := range file.Topics {
		only[t.Topic] = nil
	}
	rows, err := l.partitionRows(ctx, sortedKeys(only), true)
	if err != nil {
		return err
	}
	brokers, err := l.brokerPlaces(ctx)
	if err != nil {
		return err
	}
	for _, id := range ids {
		if !slices.ContainsFunc(brokers, func(p brokerPlace) bool { return p.id == id }) {
			return says("Unknown broker id %d", id)
		}
	}
	brokers = slices.DeleteFunc(brokers, func(p brokerPlace) bool { return !slices.Contains(ids, p.id) })
	if a.has("disable-rack-aware") {
		for i := range brokers {
			brokers[i].rack = ""
		}
	}
	current := describeReplicas(rows, l.replicaDirs(ctx))
	rows = afterMoves(rows)
	p := newPlanner(brokers, nil)
	for i := range rows {
		to := p.place(partitionRow{replicas: nil}, func(int32) bool { return true }, len(rows[i].replicas))
		if len(to) < len(rows[i].replicas) {
			return fmt.Errorf("InvalidReplicationFactorException: Replication factor: %d larger than available brokers: %d", len(rows[i].replicas), len(brokers))
		}
		rows[i].replicas = to
	}
	a.print("Current partition replica assignment")
	a.print("%s\n", current)
	a.print("Proposed partition reassignment configuration")
	a.print("%s", describeReplicas(rows, nil))
	return nil
}

// describeReplicas is a reassignment in Kafka's json; a directory that is not in dirs is any.
func describeReplicas(rows []partitionRow, dirs map[replicaPlace]replicaDir) string {
	f := reassignmentFile{Version: 1, Partitions: []reassignmentPartition{}}
	for _, r := range rows {
		p := reassignmentPartition{Topic: r.topic, Partition: r.partition, Replicas: notNull(r.origin())}
		for _, b := range p.Replicas {
			p.LogDirs = append(p.LogDirs, cmp.Or(dirs[replicaPlace{r.topicPartition, b}].now, "any"))
		}
		f.Partitions = append(f.Partitions, p)
	}
	b, _ := json.Marshal(f) // strings and numbers
	return string(b)
}

func (a *aliasCall) executeReassignment(ctx context.Context, l *link, wanted reassignment, rows []partitionRow) error {
	running, err := l.reassignments(ctx)
	if err != nil {
		return err
	}
	if len(running) > 0 && !a.has("additional") {
		return says("Cannot execute because there is an existing partition assignment.  Use --additional to override this and create a new partition assignment in addition to the existing one.")
	}
	var moves []replicaMove
	var names []string
	for _, r := range rows {
		to := wanted.replicas[r.topicPartition]
		if a.has("disallow-replication-factor-change") && len(to) != len(r.target()) {
			return fmt.Errorf("%s-%d would get another replication factor", r.topic, r.partition)
		}
		moves = append(moves, replicaMove{topicPartition: r.topicPartition, from: r.replicas, to: to})
		names = append(names, fmt.Sprintf("%s-%d", r.topic, r.partition))
	}
	a.print("Current partition replica assignment\n\n%s\n\nSave this to use as the --reassignment-json-file option during rollback", describeReplicas(rows, l.replicaDirs(ctx)))
	if err := a.setThrottles(ctx, l, copies(running, moves), wanted.dirs); err != nil {
		return err
	}
	if err := l.startMoves(ctx, moves); err != nil {
		return err
	}
	a.print("Successfully started partition reassignment%s for %s", plural(len(names)), strings.Join(names, ","))
	return a.moveDirs(ctx, l, wanted.dirs)
}

func (a *aliasCall) verifyReassignment(ctx context.Context, l *link, wanted reassignment) error {
	running, err := l.reassignments(ctx)
	if err != nil {
		return err
	}
	rows, err := l.partitionRows(ctx, nil, true)
	if err != nil {
		return err
	}
	have := map[topicPartition][]int32{}
	for _, r := range rows {
		have[r.topicPartition] = r.replicas
	}
	a.print("Status of partition reassignment:")
	for _, tp := range sortedPlaces(wanted.replicas) {
		_, moving := running[tp]
		switch {
		case moving:
			a.print("Reassignment of partition %s-%d is still in progress.", tp.topic, tp.partition)
		case have[tp] == nil:
			a.print("Reassignment of partition %s-%d is completed, but the partition does not exist.", tp.topic, tp.partition)
		case slices.Equal(have[tp], wanted.replicas[tp]):
			a.print("Reassignment of partition %s-%d is completed.", tp.topic, tp.partition)
		default:
			a.print("There is no active reassignment of partition %s-%d, but replica set is %s rather than %s.", tp.topic, tp.partition, joinInts(have[tp]), joinInts(wanted.replicas[tp]))
		}
	}
	if a.verifyDirs(ctx, l, wanted.dirs) && len(running) == 0 { // other plans' moves share the brokers' throttles
		a.print("")
		return a.clearThrottles(ctx, l, wanted.replicas)
	}
	return nil
}

func plural(n int) string {
	if n == 1 {
		return ""
	}
	return "s"
}

func (a *aliasCall) cancelReassignment(ctx context.Context, l *link, wanted reassignment) error {
	running, err := l.reassignments(ctx)
	if err != nil {
		return err
	}
	var moves []replicaMove
	var names []string
	for _, tp := range sortedPlaces(wanted.replicas) {
		if r, ok := running[tp]; ok {
			moves = append(moves, replicaMove{topicPartition: tp, from: without(r.Replicas, r.AddingReplicas)})
			names = append(names, fmt.Sprintf("%s-%d", tp.topic, tp.partition))
		}
	}
	if len(moves) == 0 {
		a.print("None of the specified partition reassignments are active.")
	} else {
		if err := l.cancelMoves(ctx, moves); err != nil {
			return err
		}
		a.print("Successfully cancelled partition reassignment%s for: %s", plural(len(names)), strings.Join(names, ","))
	}
	if err := a.cancelDirs(ctx, l, wanted.dirs); err != nil {
		return err
	}
	return a.clearThrottles(ctx, l, wanted.replicas)
}

func leaderElectionAlias(*session) alias {
	return alias{
		name: "kafka-leader-election", usage: "as Kafka's tool: elect preferred or unclean leaders", failed: "Error",
		options: commonOptions(
			aliasOption{"admin.config", valueOption, "`FILE` of client properties"},
			aliasOption{"election-type", valueOption, "`TYPE`: preferred or unclean"},
			aliasOption{"topic", valueOption, "`TOPIC` of the partition"},
			aliasOption{"partition", valueOption, "`N`: the partition"},
			aliasOption{"all-topic-partitions", switchOption, "all partitions"},
			aliasOption{"path-to-json-file", valueOption, "`FILE`: {\"partitions\":[{\"topic\":\"t\",\"partition\":0}]}"},
		),
		examples: []string{
			"kctl kafka-leader-election --bootstrap-server localhost:9092 --election-type preferred --all-topic-partitions",
			"kctl kafka-leader-election --bootstrap-server localhost:9092 --election-type preferred --topic orders --partition 0",
		},
		run: runLeaderElection,
	}
}

func runLeaderElection(a *aliasCall) error {
	how := kadm.ElectPreferredReplica
	kind := strings.ToUpper(a.value("election-type"))
	switch kind {
	case "PREFERRED":
	case "UNCLEAN":
		how = kadm.ElectLiveReplica
	default:
		return usage("Missing required option(s): election-type, which is preferred or unclean")
	}
	set, err := a.electionSet()
	if err != nil {
		return err
	}
	l, ctx, hangUp, err := a.open()
	if err != nil {
		return err
	}
	defer hangUp()
	results, err := l.electLeaders(ctx, how, set)
	if err != nil {
		return err
	}
	var done, needless []string
	failed := map[topicPartition]error{}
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
	for _, tp := range sortedPlaces(failed) {
		a.print("Error completing leader election (%s) for partition: %s-%d: %s", kind, tp.topic, tp.partition, kafkaText(failed[tp]))
	}
	if len(failed) > 0 {
		return fmt.Errorf("%d replica(s) could not be elected", len(failed))
	}
	return nil
}

// electionSet is the partitions to elect leaders of; nil is all.
func (a *aliasCall) electionSet() (kadm.TopicsSet, error) {
	set := kadm.TopicsSet{}
	_, err := a.only("topic", "all-topic-partitions", "path-to-json-file")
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
		if err := readJSONOption(a, "path-to-json-file", &file); err != nil {
			return nil, err
		}
		if len(file.Partitions) == 0 { // an empty set would mean all partitions
			return nil, usage("--path-to-json-file names no partition")
		}
		for _, p := range file.Partitions {
			set.Add(p.Topic, p.Partition)
		}
		return set, nil
	case a.value("topic") != "" && a.value("partition") != "":
		p, err := a.int("partition", -1)
		set.Add(a.value("topic"), int32(p))
		return set, err
	}
	return nil, usage("One and only one of the following options is required: topic, all-topic-partitions, path-to-json-file")
}

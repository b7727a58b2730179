package interop

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
)

// This file has the expectations of the mirror test. The check methods fail on the first
// difference; only the await methods wait.

func (m *mirrorMigration) logs(bootstrap string, committed bool, topics ...string) (logs partitionLogs) {
	m.t.Helper()
	retryUntilDone(m.t, "reading "+bootstrap, func(context.Context) (err error) {
		logs, err = readLogs(m.within(), bootstrap, committed, topics...)
		return err
	})
	return logs
}

// awaitMirrored waits until Karst has all records that Kafka has now.
func (m *mirrorMigration) awaitMirrored() {
	m.t.Helper()
	var want kadm.ListedOffsets
	retryUntilDone(m.t, "Kafka's ends", func(ctx context.Context) (err error) {
		want, err = m.source.ListEndOffsets(ctx)
		return errors.Join(err, want.Error())
	})
	karst := m.admin(m.karst)
	defer m.statusOnFailure()
	retryUntilDone(m.t, "the copy catches up", func(ctx context.Context) error {
		ends, err := karst.ListEndOffsets(ctx)
		want.Each(func(o kadm.ListedOffset) {
			if end, ok := ends.Lookup(o.Topic, o.Partition); err == nil && (!ok || end.Offset < o.Offset) {
				err = fmt.Errorf("%s/%d ends at %d of %d", o.Topic, o.Partition, end.Offset, o.Offset)
			}
		})
		return err
	})
}

// awaitMarkers waits until no transaction is open. The response to a commit precedes its markers.
func (m *mirrorMigration) awaitMarkers() {
	admin := m.admin(m.serving)
	retryUntilDone(m.t, "the last transactions end", func(ctx context.Context) error {
		ends, endErr := admin.ListEndOffsets(ctx)
		stable, stableErr := admin.ListCommittedOffsets(ctx)
		err := errors.Join(endErr, stableErr, ends.Error(), stable.Error())
		ends.Each(func(end kadm.ListedOffset) {
			if o, _ := stable.Lookup(end.Topic, end.Partition); err == nil && o.Offset < end.Offset {
				err = fmt.Errorf("one is open in %s/%d", end.Topic, end.Partition)
			}
		})
		return err
	})
}

func (m *mirrorMigration) statusOnFailure() {
	if m.t.Failed() {
		_, _ = m.mirror("status") // it is logged
	}
}

// awaitReaders waits until the members and the Streams application have seen all records so far.
func (m *mirrorMigration) awaitReaders() {
	m.t.Helper()
	written := m.writers.committed()
	retryUntilDone(m.t, "the readers catch up", func(context.Context) error {
		for _, group := range readingGroups {
			read, topics := readByMember(filepath.Join(m.dir, group)), m.writers.topicsOf(group)
			for id, values := range written {
				last := values[len(values)-1]
				if slices.Contains(topics, id.topic) && !slices.Contains(read[id.String()], last) {
					return fmt.Errorf("%s has not read %s of %s", group, last, id)
				}
			}
		}
		missing, results := 0, m.logs(m.serving, true, "counts")
		for number := range int32(2) { // each record has a result from both stores
			missing += 2 * len(written[partitionID{"shop.txn-0", number}])
			missing -= len(results[partitionID{"counts", number}].records)
		}
		if missing > 0 {
			return fmt.Errorf("%d counts are missing", missing)
		}
		return nil
	})
}

// countsIn returns the Streams application's results, by store and key.
func countsIn(logs partitionLogs) map[string][]string {
	counts := map[string][]string{}
	for number := range int32(2) {
		for _, r := range logs[partitionID{"counts", number}].records {
			key := strings.Trim(r.key, `"`)
			counts[key] = append(counts[key], strings.Trim(r.value, `"`))
		}
	}
	return counts
}

// checkMirrored compares both clusters record by record, with read_uncommitted and with
// read_committed. Each cluster compacts independently.
func (m *mirrorMigration) checkMirrored() {
	for _, committed := range []bool{false, true} {
		kafka, karst := m.logs(m.plain, committed), m.logs(m.karst, committed)
		if len(karst) != len(kafka) {
			m.t.Errorf("Karst has %d partitions and Kafka %d", len(karst), len(kafka))
		}
		for id, want := range kafka {
			got := karst[id]
			var err error
			switch {
			case got.start != want.start || got.end != want.end:
				err = fmt.Errorf("from %d to %d, want from %d to %d", got.start, got.end, want.start, want.end)
			case !compacted(id.topic):
				err = firstDifference(got.records, want.records)
			case committed:
				err = firstDifference(got.lastOfEachKey().records, want.lastOfEachKey().records)
			default:
				err = firstDifference(got.sharedWith(want).records, want.sharedWith(got).records)
			}
			if err != nil {
				m.t.Errorf("%s (only committed records: %t): %v", id, committed, err)
			}
		}
	}
}

func (m *mirrorMigration) checkGroupOffsets() {
	offsets := func(admin *kadm.Client, group string) (list []kadm.Offset) {
		retryUntilDone(m.t, "offsets of "+group, func(ctx context.Context) error {
			fetched, err := admin.FetchOffsets(ctx, group)
			list = fetched.Offsets().Sorted()
			for i := range list {
				list[i].TopicID = kadm.TopicID{} // older releases do not return it
			}
			return errors.Join(err, fetched.Error())
		})
		return list
	}
	karst := m.admin(m.karst)
	for _, group := range allGroups {
		want := offsets(m.source, group)
		if err := firstDifference(offsets(karst, group), want); err != nil || len(want) == 0 {
			m.t.Errorf("the %d offsets of %s: %v", len(want), group, err)
		}
		highEpoch := slices.ContainsFunc(want, func(o kadm.Offset) bool { return o.LeaderEpoch > 700 })
		if m.zooKeeper != "" && group != "counter" && !highEpoch {
			m.t.Errorf("%s has committed no high leader epoch", group)
		}
	}
	if m.release == kafka4 {
		retryUntilDone(m.t, "the share group", func(ctx context.Context) error { return checkShareGroup(ctx, karst) })
	}
}

// checkTopics compares the ids, and the settings that decide which records stay.
func (m *mirrorMigration) checkTopics() {
	describe := func(admin *kadm.Client) (list []string) {
		topics, err := admin.ListTopics(m.within())
		m.must(err)
		configs, err := admin.DescribeTopicConfigs(m.within(), topics.Names()...)
		m.must(err)
		for _, topic := range configs {
			list = append(list, topic.Name+" "+topics[topic.Name].ID.String())
			for _, c := range topic.Configs {
				switch c.Key {
				case "cleanup.policy", "retention.ms", "retention.bytes", "message.timestamp.type":
					list = append(list, topic.Name+" "+c.Key+"="+c.MaybeValue())
				case "max.message.bytes":
					if frozen := c.MaybeValue() == "78"; frozen != (admin == m.source) {
						m.t.Errorf("%s has max.message.bytes=%s", topic.Name, c.MaybeValue())
					}
				}
			}
		}
		return slices.Sorted(slices.Values(list))
	}
	if err := firstDifference(describe(m.admin(m.karst)), describe(m.source)); err != nil {
		m.t.Errorf("topics: %v", err)
	}
}

// awaitACLsAndQuotas waits until Karst has the same ACLs and quotas as Kafka. The user present must
// have both, and the user absent neither.
func (m *mirrorMigration) awaitACLsAndQuotas(present, absent string) {
	karst := m.admin(m.karst)
	retryUntilDone(m.t, "ACLs and quotas", func(ctx context.Context) error {
		want, kafkaErr := listACLsAndQuotas(ctx, m.source)
		got, karstErr := listACLsAndQuotas(ctx, karst)
		if text := fmt.Sprint(want); strings.Count(text, present) != 2 || strings.Contains(text, absent) {
			return errors.Join(fmt.Errorf("the source has %s", text), kafkaErr)
		}
		return errors.Join(kafkaErr, karstErr, firstDifference(got, want))
	})
}

func listACLsAndQuotas(ctx context.Context, admin *kadm.Client) (list []string, err error) {
	acls, err := admin.DescribeACLs(ctx, kadm.NewACLs().AnyResource().ResourcePatternType(kadm.ACLPatternAny).
		Allow().AllowHosts().Deny().DenyHosts().Operations())
	for _, result := range acls {
		err = errors.Join(err, result.Err)
		for _, acl := range result.Described {
			list = append(list, fmt.Sprint(acl))
		}
	}
	quotas, quotaErr := admin.DescribeClientQuotas(ctx, false, nil)
	for _, q := range quotas {
		slices.SortFunc(q.Entity, func(a, b kadm.ClientQuotaEntityComponent) int {
			return strings.Compare(a.Type, b.Type)
		})
		for _, v := range q.Values {
			list = append(list, fmt.Sprint(q.Entity, v))
		}
	}
	return slices.Sorted(slices.Values(list)), errors.Join(err, quotaErr)
}

// checkApplications compares the logs with what was acknowledged, and what the consumers received
// with the logs. Each must be a prefix, without gaps or duplicates. If finished is set, each must
// be complete.
func (m *mirrorMigration) checkApplications(finished bool) {
	logs, written := m.logs(m.serving, true), m.writers.committed()
	read := map[string]map[string][]string{}
	for _, group := range readingGroups {
		read[group] = readByMember(filepath.Join(m.dir, group))
	}
	written[partitionID{"shop.trimmed", 0}] = written[partitionID{"shop.trimmed", 0}][2:]
	for id, log := range logs {
		if !strings.HasPrefix(id.topic, "shop.") {
			continue
		}
		var values []string
		for _, r := range log.records {
			values = append(values, r.value)
		}
		if err := firstDifference(withoutRetries(id, values), written[id]); err != nil {
			m.t.Errorf("the values of %s: %v", id, err)
		}
		for _, group := range readingGroups {
			if !slices.Contains(m.writers.topicsOf(group), id.topic) {
				continue
			}
			got, want := read[group][id.String()], values
			if !finished {
				want = values[:min(len(got), len(values))]
			}
			if err := firstDifference(got, want); err != nil {
				m.t.Errorf("what %s has read of %s: %v", group, id, err)
			}
		}
	}
	m.checkCounts(logs, finished)
}

// withoutRetries drops the values that a non-idempotent producer has sent twice.
func withoutRetries(id partitionID, values []string) []string {
	if !strings.Contains(id.topic, "format") && id.topic != "shop.upgraded" {
		return values
	}
	seen := map[string]bool{}
	return slices.DeleteFunc(slices.Clone(values), func(v string) bool {
		again := seen[v]
		seen[v] = true
		return again
	})
}

// checkCounts expects 1, 2, 3 and so on for each key, up to the number of its records.
func (m *mirrorMigration) checkCounts(logs partitionLogs, finished bool) {
	want := map[string][]string{}
	for number := range int32(2) {
		for _, r := range logs[partitionID{"shop.txn-0", number}].records {
			for _, store := range []string{"disk", "memory"} {
				key := store + " " + strings.Trim(r.key, `"`)
				want[key] = append(want[key], strconv.Itoa(len(want[key])+1))
			}
		}
	}
	got := countsIn(logs)
	if !finished {
		for key, counts := range want {
			want[key] = counts[:min(len(counts), len(got[key]))]
		}
		maps.DeleteFunc(want, func(_ string, counts []string) bool { return len(counts) == 0 })
	}
	if !maps.EqualFunc(got, want, slices.Equal) {
		m.t.Errorf("the counts are\n%v\nwant\n%v", got, want)
	}
}

// checkRollback compares what an application reads from both clusters. Offsets may differ only
// where markers or compaction have left gaps.
func (m *mirrorMigration) checkRollback() {
	kafka, karst := m.logs(m.plain, true), m.logs(m.karst, true)
	for id, want := range karst {
		got := kafka[id]
		switch {
		case strings.HasSuffix(id.topic, "-repartition"):
			continue // Streams has deleted what it has read; the counts verify the rest
		case compacted(id.topic):
			got, want = got.lastOfEachKey(), want.lastOfEachKey()
		case !strings.Contains(id.topic, "txn") && id.topic != "counts" && got.end != want.end:
			m.t.Errorf("%s ends at %d in Kafka and at %d in Karst", id, got.end, want.end)
		}
		timed := !strings.Contains(id.topic, "append-time") // there Kafka sets the timestamps itself
		if err := firstDifference(got.contents(timed), want.contents(timed)); err != nil {
			m.t.Errorf("%s in Kafka: %v", id, err)
		}
	}
}

package admin

import (
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
)

// ParseConfigResource parses a leading "topic orders", "broker 1" or "broker default", and returns
// the remaining arguments.
func ParseConfigResource(args []string) (ops.ConfigResource, []string, error) {
	if len(args) < 2 {
		return ops.ConfigResource{}, nil, exit.Usagef("missing resource; expected %s", ConfigResourceUsage)
	}
	var words []string
	for _, k := range ops.ResourceKinds {
		words = append(words, k.Word)
		if args[0] != k.Word && args[0] != k.Word+"s" {
			continue
		}
		r := ops.ConfigResource{Kind: k.Kind, Name: args[1]}
		if k.Kind == kmsg.ConfigResourceTypeBroker {
			if r.Name == "default" {
				r.Name = ""
			} else if _, err := strconv.ParseInt(r.Name, 10, 32); err != nil {
				return r, nil, exit.Usagef("%q is not a broker id; use \"broker default\" for cluster-wide settings", r.Name)
			}
		}
		return r, args[2:], nil
	}
	return ops.ConfigResource{}, nil, exit.Usagef("unknown resource type %q; expected %s%s",
		args[0], ConfigResourceUsage, exit.DidYouMean(args[0], words))
}

const ConfigResourceUsage = "topic NAME | broker ID | broker default | group NAME | client-metrics NAME"

// ParsePartitions parses a list such as "0,2-4" into sorted partition numbers. An empty string
// selects all partitions.
func ParsePartitions(s string) ([]int32, error) {
	var out []int32
	for part := range strings.SplitSeq(s, ",") {
		if part = strings.TrimSpace(part); part == "" {
			continue
		}
		from, to, ranged := strings.Cut(part, "-")
		a, err := strconv.ParseInt(from, 10, 32)
		b := a
		if err == nil && ranged {
			b, err = strconv.ParseInt(to, 10, 32)
		}
		if err != nil || a < 0 || b < a || b-a > 1<<20 {
			return nil, exit.Usagef("invalid partition list %q: expected a list such as 0,2-4", s)
		}
		for i := a; i <= b; i++ {
			out = append(out, int32(i))
		}
	}
	slices.Sort(out)
	return slices.Compact(out), nil
}

// ParseTopicPartitions parses arguments such as "orders" and "orders:0,2-4". An empty partition
// list in the result selects all partitions.
func ParseTopicPartitions(given []string) (map[string][]int32, error) {
	out := map[string][]int32{}
	for _, g := range given {
		topic, list, some := strings.Cut(g, ":")
		partitions, err := ParsePartitions(list)
		if err != nil || topic == "" || some && len(partitions) == 0 {
			return nil, exit.Usagef("invalid partition selection %q: expected TOPIC or TOPIC:P,P", g)
		}
		if have, twice := out[topic]; twice && (len(have) == 0 || !some) {
			partitions = nil
		} else {
			partitions = append(have, partitions...)
		}
		out[topic] = partitions
	}
	return out, nil
}

func NewTopicFromFlags(c *cli.Context) (kmsg.CreateTopicsRequestTopic, error) {
	t := kmsg.NewCreateTopicsRequestTopic()
	t.NumPartitions, t.ReplicationFactor = -1, -1
	for _, f := range []struct {
		name string
		set  func(int)
		most int
	}{
		{"partitions", func(n int) { t.NumPartitions = int32(n) }, 1 << 24},
		{"replication-factor", func(n int) { t.ReplicationFactor = int16(n) }, 1<<15 - 1},
	} {
		n := c.Int(f.name)
		if c.IsSet(f.name) {
			if n < 1 || n > f.most {
				return t, exit.Usagef("--%s must be at least 1", f.name)
			}
			f.set(n)
		}
	}
	var err error
	if t.ReplicaAssignment, err = parseAssignments(c.StringSlice("assignments")); err != nil {
		return t, err
	}
	if len(t.ReplicaAssignment) > 0 && (t.NumPartitions != -1 || t.ReplicationFactor != -1) {
		return t, exit.Usagef("--assignments sets the partition count and the replication factor; omit -p and -r")
	}
	pairs, err := cmdline.ParseConfigPairs(c.StringSlice("config"))
	for _, m := range pairs {
		cfg := kmsg.NewCreateTopicsRequestTopicConfig()
		v := ops.ToKafkaConfigValue(config.ScopeTopic, m.Key, m.Value.(string))
		cfg.Name, cfg.Value = m.Key, &v
		t.Configs = append(t.Configs, cfg)
	}
	return t, err
}

// parseAssignments parses replica assignments such as "0:1,2;1:2,3": a partition before each colon,
// and its brokers after it.
func parseAssignments(given []string) ([]kmsg.CreateTopicsRequestTopicReplicaAssignment, error) {
	var out []kmsg.CreateTopicsRequestTopicReplicaAssignment
	for part := range strings.SplitSeq(strings.Join(given, ";"), ";") {
		if part = strings.TrimSpace(part); part == "" {
			continue
		}
		number, brokers, ok := strings.Cut(part, ":")
		p, err := strconv.ParseInt(number, 10, 32)
		if !ok || err != nil || p < 0 {
			return nil, exit.Usagef("--assignments %s: expected PARTITION:BROKER,BROKER", part)
		}
		a := kmsg.NewCreateTopicsRequestTopicReplicaAssignment()
		a.Partition = int32(p)
		for b := range strings.SplitSeq(brokers, ",") {
			id, err := strconv.ParseInt(strings.TrimSpace(b), 10, 32)
			if err != nil || id < 0 {
				return nil, exit.Usagef("--assignments %s: %q is not a broker id", part, b)
			}
			a.Replicas = append(a.Replicas, int32(id))
		}
		out = append(out, a)
	}
	return out, nil
}

package health

import (
	"fmt"
	"slices"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const rebalanceFix = "run `kctl partition rebalance` to preview a rebalance"

// DescribeBalanceStatus describes what automatic balancing (karst.balance=auto) is doing, or that a
// rebalance would help. It returns "" if neither applies.
func DescribeBalanceStatus(b kctlmsg.BalanceStatus) string {
	switch {
	case b.Paused != "":
		return pausedText(b)
	case b.Running+b.Waiting > 0:
		return fmt.Sprintf("balancing: %s running, %d waiting", humanize.Count(b.Running, "move"), b.Waiting) + causeSuffix(b)
	case underloadedBrokerText(b.Plan) != "":
		return underloadedBrokerText(b.Plan) + ": " + rebalanceFix
	}
	return ""
}

func causeSuffix(b kctlmsg.BalanceStatus) string {
	if b.Cause == "" {
		return ""
	}
	return " (" + b.Cause + ")"
}

func pausedText(b kctlmsg.BalanceStatus) string {
	text := "balancing is paused: " + b.Paused
	if b.Cause != "" {
		text += ". Balancing is needed because " + b.Cause
	}
	return text
}

// underloadedBrokerText describes the broker that gains most by a plan, if it gains enough to
// matter: an eighth of its bytes and a MiB, or a quarter of its replicas and more than two.
func underloadedBrokerText(p *kctlmsg.RebalancePlan) (text string) {
	if p == nil || p.Estimated > 0 {
		return ""
	}
	most := 0.0
	for _, b := range p.Brokers {
		bytes, replicas := b.After.Bytes-b.Before.Bytes, b.After.Replicas-b.Before.Replicas
		if bytes <= max(1<<20, b.After.Bytes/8) && replicas <= max(2, b.After.Replicas/4) {
			continue
		}
		gain := max(float64(bytes)/float64(max(b.After.Bytes, 1)), float64(replicas)/float64(b.After.Replicas))
		if gain > most {
			most, text = gain, fmt.Sprintf("broker %d has %s in %s, but would have %s in %s if the cluster "+
				"were balanced", b.Broker,
				humanize.Size(b.Before.Bytes), humanize.Count(b.Before.Replicas, "replica"),
				humanize.Size(b.After.Bytes), humanize.Count(b.After.Replicas, "replica"))
		}
	}
	return text
}

func unbalanced(s *Snapshot) []Finding {
	b := s.Balance
	if text := underloadedBrokerText(b.Plan); text != "" && b.Cause == "" && b.Running+b.Waiting == 0 {
		fix := rebalanceFix + ", and `kctl partition rebalance --yes` to apply it"
		return []Finding{{Severity: Info, Subject: theCluster, Evidence: text, Fix: fix}}
	}
	return nil
}

func balancePaused(s *Snapshot) []Finding {
	if s.Balance.Paused == "" {
		return nil
	}
	return []Finding{{
		Severity: Info, Subject: theCluster, Evidence: pausedText(s.Balance),
		Fix: "balancing resumes automatically once the cause is resolved", ownFix: true,
		brokers: slices.DeleteFunc(s.causesForCount(0), func(id int32) bool { return !s.isImpaired(id) }),
	}}
}

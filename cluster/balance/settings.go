package balance

import (
	"strings"
	"time"

	"github.com/karstlog/karst/config"
)

// settings are the broker options that automatic balancing reads.
type settings struct {
	interval    time.Duration
	deadAfter   time.Duration // after which the replicas of a dead broker are replaced; negative: never
	deleteDelay time.Duration // for which a removed replica stays on its disk
	rate        int64         // bytes per second
}

// Enabled reports whether karst.balance is auto.
func Enabled(l config.Layers) bool {
	v, _ := l.BrokerValue("karst.balance")
	return strings.EqualFold(strings.TrimSpace(v.Value), "auto")
}

func settingsOf(l config.Layers) settings {
	return settings{
		interval:    l.BrokerDuration("karst.balance.interval.ms"),
		deadAfter:   l.BrokerDuration("karst.balance.dead.ms"),
		deleteDelay: l.BrokerDuration("log.segment.delete.delay.ms"),
		rate:        l.BrokerInt("karst.balance.throttle.bytes"),
	}
}
